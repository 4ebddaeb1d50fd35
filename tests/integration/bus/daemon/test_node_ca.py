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
from unibus.client.setup.bootstrap import create_bus
from unibus.client.setup.join import redeem_token
from unibus.errors import UnavailableError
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


@pytest.mark.parametrize("old_node", ["another bus", "no bus", "a copy without the key"])
async def test_address_that_leads_to_another_node_is_skipped(tmp_path: Path, old_node: str) -> None:
    state = tmp_path / "state"
    async with run_bus(tmp_path / "new", users=["ada"], http_host=NODE_HOST) as new:
        async with connect(new.url, identity("ada"), state=state):
            pass
        if old_node == "a copy without the key":
            await new.stop()
            shutil.copytree(new.data_dir, tmp_path / "old", ignore=shutil.ignore_patterns(CA_DIR))
            await new.start()
        async with run_bus(tmp_path / "old", http_host=NODE_HOST) as old:
            if old_node == "another bus":
                await create_bus(old.url, identity("eve"), old.token, "eve")
            urls = ",".join(f"http://{REMOTE_HOST}:{bus.ports[0]}" for bus in (old, new))
            async with connect(urls, identity("ada"), state=state, timeout=15) as ada:
                await (await ada.create_room("ops")).send("hello")
                invite = await ada.admin.invite_user(handle="bob")
            if old_node != "a copy without the key":
                await redeem_token(invite, identity("bob"), None, timeout=15)


async def test_clock_before_the_certificates_start_is_not_blamed_on_an_impostor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ensure_certificate = auto.ensure_certificate
    monkeypatch.setattr(auto, "ensure_certificate", lambda path, hosts, now: ensure_certificate(path, hosts, now + 1e6))
    async with run_bus(tmp_path / "data", users=["ada"], http_host=NODE_HOST) as bus:
        with pytest.raises(UnavailableError, match=r"not yet valid.*: correct the clock") as failure:
            async with connect(f"http://{REMOTE_HOST}:{bus.ports[0]}", identity("ada"), timeout=3):
                pass
        assert "impersonating" not in failure.value.message
