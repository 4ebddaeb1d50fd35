"""Commands and the daemon accept any valid path."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

from tests.support.bus import run_bus_sync
from tests.support.cli import UNIBUS, CliUser
from tests.support.cluster import open_cluster
from unibus.model.api.health import BrokerStatus, HealthReason, StoreStatus
from unibus.server.daemon.health_report import build_health

NAME = "file:josé 🚌'\"$HOME?a=b#%41%s\\u0041[*,\n\t\b\x01" + os.fsdecode(b"\xff\xc3")


@pytest.mark.slow
def test_create_backup_and_restore(tmp_path: Path) -> None:
    home = tmp_path / NAME
    ada = CliUser(home)
    with run_bus_sync(home, "--data-dir", NAME) as daemon:
        ada.environment |= {"UNIBUS_URL": daemon.url, "TMPDIR": str(home)}
        suggested = daemon.banner[-1].partition("YOUR-HANDLE")[2]
        subprocess.run(
            ["/bin/bash", "-c", f'"$0" init ada {suggested}', UNIBUS], cwd=home, env=ada.environment, check=True
        )
        ada.run_ok("room", "create", "ops")
        ada.run_ok("send", "ops", "hello")
        ada.write(f"{NAME}.in", "content")
        ada.run_ok("blob", "put", "ops", f"{NAME}.in", "--name", "plan")
        ada.run_ok("blob", "get", "ops", "plan", f"{NAME}.out")
        assert (home / f"{NAME}.out").read_text() == "content"
        assert ada.run_json("backup", f"{NAME}.backup")[0]["path"] == f"{NAME}.backup"
        ada.run_ok("health")
    assert {"unibus.sqlite3", "nats"} <= {path.name for path in (home / NAME).iterdir() if path.stat().st_size}
    ada.run_ok("verify", f"{NAME}.backup")
    (restored,) = ada.run_json("restore", f"{NAME}.backup", "--data-dir", f"{NAME}.new/bus")
    assert (restored["messages"], restored["blobs"]) == (1, 1)
    assert list((home / f"{NAME}.new/bus").rglob("*.blk"))


def test_health_reason_with_path_is_serializable() -> None:
    report = build_health(
        node="n1",
        version="1",
        uptime=0,
        initialized=True,
        store=StoreStatus(engine="sqlite", reasons=[HealthReason(NAME)]),
        broker=BrokerStatus(auth="enforce", reason=NAME),
    )
    assert "josé" in report.model_dump_json()


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_migration_of_restored_bus_keeps_positions(tmp_path: Path) -> None:
    ada = CliUser(tmp_path / NAME)
    with run_bus_sync(ada.home) as daemon:
        ada.environment["UNIBUS_URL"] = daemon.url
        for command in ("init ada", "room create ops", "send ops kept", "backup saved", "send ops lost"):
            ada.run_ok(*command.split())
    ada.run_ok("restore", "saved", "--data-dir", NAME)
    (exported,) = ada.run_json("migrate-to-kv", "--from", NAME, "--export", f"{NAME}.export")
    async with open_cluster(ada.home / "cluster") as nodes:
        nodes["n1"].env |= {
            "UNIBUS_IMPORT": str(ada.home / f"{NAME}.export"),
            "UNIBUS_IMPORT_SHA256": exported["sha256"],
        }
        await asyncio.gather(*(node.start() for node in nodes.nodes))
        await nodes.wait_for(lambda health: health["status"] == "ok" and health["initialized"], timeout=120)
        ada.environment |= {"UNIBUS_URL": nodes.urls(), "UNIBUS_CA": str(nodes.ca)}
        (sent,) = ada.run_json("send", "ops", "new")
        result = ada.run("--json", "tail", "ops", "--since", "2.0", "--no-follow")
        assert [line["position"] for line in result.json] == [sent["position"]]
        assert "restored from a backup" in result.err
        ada.run_ok("verify")
