"""The CA of a node without TLS settings, and the setups that remote clients refuse."""

import errno
import shutil
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus
from tests.support.impostor import NODE_HOST, REMOTE_HOST
from unibus import connect
from unibus._errors import StartupError, TlsDowngradedError
from unibus.server.daemon.tls import auto
from unibus.server.store.node_ca import CA_DIR


async def send_remotely(bus: RunningBus) -> None:
    async with connect(f"http://{REMOTE_HOST}:{bus.ports[0]}", identity("ada")) as ada:
        await (await ada.create_room("ops")).send("hello")


async def test_node_on_loopback_has_no_ca(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", users=["ada"]) as bus:
        with pytest.raises(TlsDowngradedError, match=r"offers no encryption: .* set UNIBUS_ALLOW_PLAINTEXT=1"):
            await send_remotely(bus)
        assert not (bus.data_dir / CA_DIR).exists()


async def test_node_without_a_relay_names_the_flag(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", users=["ada"], http_host=NODE_HOST, nats_relay=False) as bus:
        with pytest.raises(TlsDowngradedError, match="--nats-relay on"):
            await send_remotely(bus)


async def test_token_names_the_current_ca(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", http_host=NODE_HOST) as bus:
        first_token = bus.token
        await bus.stop()
        shutil.rmtree(bus.data_dir / CA_DIR)
        await bus.start()
        assert bus.token != first_token
        await bus.bootstrap()
        await send_remotely(bus)


async def test_node_with_a_new_name_starts_on_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, "full")

    async with run_bus(tmp_path / "data", users=["ada"], http_host=NODE_HOST):
        pass
    monkeypatch.setattr(auto, "replace", fail)
    async with run_bus(tmp_path / "data", http_host=NODE_HOST, public_url="http://new.example:8470") as bus:
        await send_remotely(bus)


async def test_lost_key_is_not_replaced_silently(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", http_host=NODE_HOST) as bus:
        await bus.stop()
        (bus.data_dir / CA_DIR / "ca.key").unlink()
        with pytest.raises(StartupError, match=r"ca\.key is missing"):
            await bus.start()
