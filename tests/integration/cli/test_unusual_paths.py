"""Commands and the daemon accept any valid path."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

from tests.integration.cli.commands import UNIBUS, Person, Town
from unibus.cli.cluster.local_nodes import local_nodes
from unibus.deploy.local import LocalNode, authority, data_dir
from unibus.deploy.ports import free_ports
from unibus.model.health import BrokerStatus, StoreStatus
from unibus.server.http.routes.health import health

NAME = "file:josé 🚌'\"$HOME?a=b#%41%s\\u0041[*,\n\t\b\x01" + os.fsdecode(b"\xff\xc3")


def test_a_bus_is_created_backed_up_and_restored(tmp_path: Path) -> None:
    home = tmp_path / NAME
    ada = Person(home)
    town = Town(home, "--data-dir", NAME)
    try:
        ada.environment |= {"UNIBUS_URL": town.url, "TMPDIR": str(home)}
        suggested = town.greeting[-1].partition("YOUR-HANDLE")[2]
        subprocess.run(
            ["/bin/bash", "-c", f'"$0" init ada {suggested}', UNIBUS], cwd=home, env=ada.environment, check=True
        )
        ada.does("room", "create", "ops")
        ada.does("send", "ops", "hello")
        ada.write(f"{NAME}.in", "content")
        ada.does("blob", "put", "ops", f"{NAME}.in", "--name", "plan")
        ada.does("blob", "get", "ops", "plan", f"{NAME}.out")
        assert (home / f"{NAME}.out").read_text() == "content"
        assert ada.values("backup", f"{NAME}.backup")[0]["path"] == f"{NAME}.backup"
        ada.does("health")
    finally:
        town.end()
    assert {"unibus.sqlite3", "nats"} <= {path.name for path in (home / NAME).iterdir() if path.stat().st_size}
    ada.does("verify", f"{NAME}.backup")
    (restored,) = ada.values("restore", f"{NAME}.backup", "--data-dir", f"{NAME}.new/bus")
    assert (restored["messages"], restored["blobs"]) == (1, 1)
    assert list((home / f"{NAME}.new/bus").rglob("*.blk"))


def test_a_health_reason_that_names_the_path_can_be_serialized() -> None:
    report = health(
        node="n1",
        version="1",
        uptime=0,
        founded=True,
        store=StoreStatus(engine="sqlite", reasons=[NAME]),
        broker=BrokerStatus(auth="enforce", reason=NAME),
    )
    assert "josé" in report.model_dump_json()


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_a_restored_bus_migrates_to_a_local_cluster_with_its_positions(tmp_path: Path) -> None:
    ada = Person(tmp_path / NAME)
    town = Town(ada.home)
    try:
        ada.environment["UNIBUS_URL"] = town.url
        for command in ("init ada", "room create ops", "send ops kept", "backup saved", "send ops lost"):
            ada.does(*command.split())
    finally:
        town.end()
    ada.does("restore", "saved", "--data-dir", NAME)
    ports = iter(free_ports(9))
    nodes = [LocalNode(name, next(ports), next(ports), next(ports)) for name in ("n1", "n2", "n3")]
    base = ada.home / "cluster"
    base.mkdir()
    async with local_nodes(base, nodes) as cluster:
        for node in nodes:
            await cluster.start(node)
        await cluster.well()
        ada.environment |= {"UNIBUS_URL": cluster.url, "UNIBUS_CA": str(authority(base))}
        token = str(data_dir(base, nodes[0]) / "bootstrap-token")
        migrated = ada.run("migrate-to-kv", "--from", NAME, nodes[0].url, "--token-file", token)
        assert migrated.status == 0, migrated
        await asyncio.sleep(5)  # the restore cooldown can outlast the timeout of `wait_healthy`
        await cluster.well()
        (sent,) = ada.values("send", "ops", "new")
        result = ada.run("--json", "tail", "ops", "--since", "2.0", "--no-follow")
        assert [line["position"] for line in result.json] == [sent["position"]]
        assert "restored from a backup" in result.err
        ada.does("verify")
