"""A node refuses to start a real nats-server of an older series, and warns about a series that is untested."""

import asyncio
from pathlib import Path

import pytest

from tests.support.broker.external import external_harness
from tests.support.builders import identity
from tests.support.bus import run_bus
from tests.support.cli import DAEMON, CliUser
from tests.support.nats_server import OLDER_NATS_SERVER
from unibus.client._config.identity_file import save_identity
from unibus.client.setup.doctor import check_broker
from unibus.deploy.ports import free_ports
from unibus.server.broker.process import binary

WARNING = "nats-server should be replaced"


def test_own_nats_server_of_an_older_series_is_refused(tmp_path: Path) -> None:
    http, nats = free_ports(2)
    flags = [f"--http-bind=127.0.0.1:{http}", f"--nats-bind=127.0.0.1:{nats}", f"--nats-server={OLDER_NATS_SERVER}"]
    result = CliUser(tmp_path, program=DAEMON).run("--data-dir=data", *flags)
    assert result.status == 1
    assert "is nats-server 2.14.2, but 2.15 or newer is needed" in result.err


async def test_own_nats_server_of_a_newer_series_is_only_a_warning(tmp_path: Path) -> None:
    newer = tmp_path / "nats-server"
    newer.write_bytes(binary.find(None).read_bytes().replace(b"2.15.", b"2.99."))
    newer.chmod(0o700)
    async with run_bus(tmp_path / "data", f"--nats-server={newer}", users=["ada"], process=True) as bus:
        entry = await bus.daemon.wait_for_log(WARNING)
        assert entry["level"] == "warning"
        assert "is not of the tested series" in str(entry["reason"])

        ada = CliUser(tmp_path / "ada", bus.url)
        save_identity(identity("ada"), ada.identity)
        (check,) = [check for check in await asyncio.to_thread(ada.run_json, "doctor") if check["check"] == "broker"]
        assert check["status"] == "warn"
        assert str(entry["reason"]) in check["detail"]
        await asyncio.to_thread(ada.run_ok, "health")


async def test_external_nats_server_gets_a_warning_only_for_its_advisories(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(binary, "find", lambda _: OLDER_NATS_SERVER)
    async with external_harness(tmp_path) as (harness, _):
        check = check_broker(harness.broker.status())
        assert check.status == "warn"
        assert "2026-27" in check.detail
        assert "tested series" not in check.detail
        await harness.log.wait_for(WARNING, reason=check.detail)
