"""What docs/how-to/two-servers.md promises, and the restore of a cluster from such a server's backup."""

import asyncio
import json
import re
import secrets
import shutil
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from tests.support.cli import UNIBUS, CliUser
from tests.support.cli_devices import fail, succeed
from tests.support.paths import ROOT
from tests.support.phones import open_paired_page
from tests.support.server import send_request
from tests.support.ui import call
from tests.system.deploy.runbook import parse_commands
from tests.system.serve.two_servers import PagingServer, Site, kill_node, run_site
from unibus.apps.pager.self_test.verdict import NOT_DELIVERING
from unibus.deploy.ports import free_ports

pytestmark = pytest.mark.timeout(1200)


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    async with run_site(tmp_path) as running:
        yield running


def list_open(site: Site, title: str) -> list[Any]:
    return [item for item in site.laptop.run("--json", "pending").json if item.get("title") == title]


@pytest.mark.deadlines("long")
@pytest.mark.slow
async def test_both_servers_page_and_the_second_pages_alone(site: Site) -> None:
    assert await site.send("disk")
    await site.assert_buzzes("disk", "Both servers run")
    assert await site.send("disk", resolved=True)
    await site.wait_until(lambda: not list_open(site, "disk"))

    await site.servers[0].stop()
    assert await site.send("fan")
    await site.assert_buzzes("fan", "One server is down")


@asynccontextmanager
async def keep_sending(site: Site) -> AsyncIterator[None]:
    """Send alerts before, during and after the block. Then check that each accepted alert has reached the phone."""
    accepted: list[str] = []
    finished = asyncio.Event()

    async def send_alerts() -> None:
        while not finished.is_set():
            name = secrets.token_hex(8)
            if await site.send(name):
                accepted.append(name)
            await asyncio.sleep(0.2)

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(send_alerts())
        tasks.create_task(send_alerts())
        await site.wait_until(lambda: accepted)
        yield
        enough = len(accepted) + 5
        await site.wait_until(lambda: len(accepted) >= enough)
        finished.set()
    await site.wait_until(lambda: all(map(site.count_buzzes, accepted)))


async def lose_and_restart(site: Site, victim: PagingServer, survivor: PagingServer, handle: str) -> None:
    stopped = f"{handle} has stopped"
    survivor.pushes.clear()
    async with keep_sending(site):
        await victim.kill_machine()
    missed = f"without-{victim.name}"
    assert await site.send(missed)
    await site.assert_buzzes(missed, "One server is down")
    await site.wait_until(lambda: survivor.count_buzzes(stopped))
    await asyncio.to_thread(survivor.wait_healthy, "gateway")

    await victim.start()  # while its machine's node is still down, as after a boot
    await victim.node.start()
    await site.cluster.wait_healthy(120)
    await site.wait_until(lambda: victim.count_buzzes(missed))
    await site.wait_until(lambda: not list_open(site, "gateway is overdue"))
    assert not victim.count_buzzes(stopped)


@pytest.mark.slow
async def test_accepted_alerts_reach_the_phone_whichever_machine_dies(site: Site) -> None:
    one, two = site.servers
    await lose_and_restart(site, one, two, "gateway")
    await lose_and_restart(site, two, one, "gateway-2")
    async with keep_sending(site):
        await kill_node(site.cluster["n3"])
    assert await site.send("without-three")
    await site.assert_buzzes("without-three", "Both servers run")


@pytest.mark.slow
async def test_self_test_counts_only_its_own_gateways_heartbeat(site: Site) -> None:
    one, two = site.servers
    for server in site.servers:
        server.shell.write("page-early", "")
    await site.run("tail", "gateway-2-heartbeat", "--since=start", "--limit=1")
    await site.run("room", "remove", "gateway-2-heartbeat", "gateway-2")
    await site.wait_until(lambda: two.count_buzzes(NOT_DELIVERING.title))
    await site.wait_until(lambda: one.count_buzzes("gateway-2 has stopped"))
    assert (one.health()[0], two.health()[0]) == (200, 503)


@pytest.mark.slow
async def test_owner_is_paged_if_a_browser_revokes_the_other_gateway(site: Site) -> None:
    one = site.servers[0]
    await site.run("tail", "gateway-2-heartbeat", "--since=start", "--limit=1")
    (pairing,) = await asyncio.to_thread(one.shell.run_json, "ui", "pair", "stolen", "--admin")
    async with open_paired_page(one, pairing["code"]) as thief:
        await call(thief, "directory/revoke_user", handle="gateway-2")
    await site.wait_until(lambda: "revoked gateway-2" in str(one.pushes))
    await site.wait_until(lambda: one.count_buzzes("gateway-2 has stopped"))


@pytest.mark.slow
async def test_standby_trades_buzzes_for_a_delay(site: Site) -> None:
    one, two = site.servers
    room = next(room["room"] for room in await site.run("room", "list") if room["name"] == "ops")
    await call(two.page, f"rooms/{room}/notifications/set_level", level="backup", minutes=1)
    assert await site.send("disk")
    await site.assert_buzzes("disk", "The second server is a standby, and you acknowledge in time")
    for push in [push for push in one.pushes if push["title"] == "disk"]:
        *_, position, message = push["navigate"].split("/")
        async with one.page.post(f"/api/rooms/{room}/messages/{message}/acknowledge/{position}") as response:
            assert response.ok

    await one.kill_machine()
    assert await site.send("fan")
    await site.wait_until(lambda: two.count_buzzes("gateway has stopped"))
    await site.assert_buzzes("Not acknowledged: fan", "One server is down")
    assert not two.count_buzzes("fan")
    assert not [push for push in two.pushes if push["title"].endswith("disk")]


@asynccontextmanager
async def run_alertmanager(site: Site) -> AsyncIterator[int]:
    """Run the guide's configuration with shorter intervals, and yield the port."""
    home = site.laptop.home
    for server in site.servers:
        site.laptop.write(f"unibus-token-{server.name}", server.token)
    config = site.read_senders()[-1].replace("/etc/prometheus", str(home))
    config = config.replace("route:\n", "route:\n  group_wait: 0s\n  group_interval: 1s\n")
    (port,) = free_ports(1)
    process = await asyncio.create_subprocess_exec(
        "prometheus-alertmanager",
        f"--config.file={site.laptop.write('alertmanager.yml', config)}",
        f"--storage.path={home}",
        f"--web.listen-address=127.0.0.1:{port}",
        "--cluster.listen-address=",
    )
    try:
        yield port
    finally:
        process.kill()
        await process.wait()


def report(port: int, name: str, **members: str) -> bool:
    """Give Alertmanager an alert, as Prometheus does. Return False while it is starting."""
    alert = {"labels": {"alertname": name, "severity": "critical"}, **members}
    with suppress(ConnectionError):
        reply = send_request(port, "POST", "/api/v2/alerts", json.dumps([alert]), Content_Type="application/json")
        return reply.status == 200
    return False


@pytest.mark.slow
async def test_alertmanager_opens_and_resolves_through_both(site: Site) -> None:
    async def fire_and_resolve(name: str, situation: str) -> None:
        await site.wait_until(lambda: report(port, name))
        await site.assert_buzzes(name, situation)
        await site.wait_until(lambda: list_open(site, name))
        assert report(port, name, endsAt=datetime.now(UTC).isoformat())
        await site.wait_until(lambda: not list_open(site, name))

    async with run_alertmanager(site) as port:
        await fire_and_resolve("DiskFull", "Both servers run")
        await site.servers[0].kill_machine()
        await fire_and_resolve("FanFailed", "One server is down")


def convert_backup(site: Site) -> str:
    """Follow the runbook on the admin's machine, and return the checksum of `bus.backup`."""
    home = site.laptop.home
    shutil.copytree(site.servers[1].shell.home / "backups", home / "unibus-backups")
    latest = max(home.glob("unibus-backups/bus-*/bus-*.backup.age"))
    runbook = parse_commands((ROOT / "deploy/cluster/README.md").read_text())
    script = "\n".join(runbook["Convert a server's nightly backup"])
    script = script.replace("bus-ID/bus-TIME.backup.age", f"{latest.parent.name}/{latest.name}")
    environment = site.laptop.environment | {"PATH": f"{UNIBUS.parent}:/usr/bin:/bin"}
    output = subprocess.check_output(["/bin/sh", "-ec", script], cwd=home, env=environment, text=True)
    return str(re.findall(r"\b[0-9a-f]{64}\b", output)[-1])


@pytest.mark.slow
async def test_cluster_is_restored_from_a_servers_nightly_backup(site: Site, tmp_path: Path) -> None:
    assert await site.send("before")
    (invite,) = await site.run("user", "invite", "--handle", "bob")
    await asyncio.to_thread(succeed, site.servers[1].shell, "service", "nightly")
    assert await site.send("lost")
    await site.assert_buzzes("lost", "Both servers run")
    for node in site.cluster.nodes:
        await kill_node(node)
        node.wipe()

    checksum = await asyncio.to_thread(convert_backup, site)
    await site.cluster.start()
    importer = site.cluster["n3"]
    await importer.stop()
    importer.env["UNIBUS_IMPORT"] = str(site.laptop.home / "bus.backup")
    importer.env["UNIBUS_IMPORT_SHA256"] = checksum
    await importer.start()
    await site.wait_until(lambda: site.laptop.run("user", "list").status == 0)

    assert len(await asyncio.to_thread(list_open, site, "before")) == 2
    assert "invite" in await asyncio.to_thread(fail, CliUser(tmp_path / "bob"), "join", invite["token"])
    for server in site.servers:
        await asyncio.to_thread(server.wait_healthy, "gateway")
    assert await site.send("after")
    await site.assert_buzzes("after", "Both servers run")
