"""The settings that `gateway token add --kind` prints, with the real curl, Alertmanager and Apprise."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.gateway import AppBus, run_app_bus, run_gateway
from tests.support.polling import eventually
from unibus import Message, Profile
from unibus.apps._sources.management import LocalGateway
from unibus.deploy.ports import free_ports


@pytest.fixture(scope="module")
def bus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AppBus]:
    with run_app_bus(tmp_path_factory.mktemp("pings")) as bus, run_gateway(bus.app, "--timeout", "60"):
        yield bus


def add_source(bus: AppBus, kind: str) -> str:
    """Return the only setting of a new source in the room "ops"."""
    (created,) = bus.app.run_json("gateway", "token", "add", kind, "--write=ops", f"--kind={kind}", "--expect=1h")
    (setting,) = created["settings"].values()
    return str(setting)


async def run_shell(bus: AppBus, script: str) -> None:
    process = await asyncio.create_subprocess_shell(script, stderr=subprocess.PIPE, env=bus.app.environment)
    _, errors = await process.communicate()
    assert (process.returncode, errors) == (0, b"")


async def test_cron_job(bus: AppBus) -> None:
    async def list_failures() -> list[Message]:
        alerts = (await room.open_items()).alerts.values()
        return [state.message for state in alerts if state.is_open and state.message.source == "cron"]

    command = add_source(bus, "cron")
    async with bus.room() as room:
        await run_shell(bus, f"(exit 3); {command}")
        (failure,) = await list_failures()
        assert (failure.headers["title"], failure.text) == ("cron failed", "Exit status 3")
        assert [row["state"] for row in bus.app.run_json("gateway", "token", "list") if row["kind"] == "cron"] == [
            "failed"
        ]
        await run_shell(bus, f"true; {command}")
        assert await list_failures() == []


async def test_watchdog(bus: AppBus, tmp_path: Path) -> None:
    config = add_source(bus, "watchdog").replace("route:\n", "route:\n  receiver: unibus-ping\n  group_wait: 0s\n")
    (port,) = free_ports(1)
    process = await asyncio.create_subprocess_exec(
        "prometheus-alertmanager",
        f"--config.file={bus.app.write('alertmanager.yml', config)}",
        f"--storage.path={tmp_path}",
        f"--web.listen-address=127.0.0.1:{port}",
        "--cluster.listen-address=",
    )
    alerts = json.dumps([{"labels": {"alertname": "Watchdog"}}])
    post = f"curl -fs --retry 60 --retry-delay 1 --retry-connrefused --json '{alerts}' 127.0.0.1:{port}/api/v2/alerts"
    try:
        await run_shell(bus, post)
        gateway = LocalGateway(Profile("app", bus.url, bus.app.identity))
        await eventually(lambda: gateway.report(gateway.tokens.get("watchdog")).state == "ok")
    finally:
        process.kill()
        await process.wait()
    async with bus.room() as room:
        assert "watchdog" not in [message.source for message in await room.history(100)]


async def test_requests_of_runitor(bus: AppBus) -> None:
    """Debian and conda-forge lack runitor. It sends these for a job that fails, and then succeeds."""
    variables = add_source(bus, "runitor").removesuffix(" runitor --")
    post = 'curl -fsS -o /dev/null -H "Content-Type: text/plain"'
    url = "$HC_API_URL/$CHECK_UUID"
    run_id = "rid=5bf66975-d4c7-4bf5-bcc8-b8d8a82ea278"
    async with bus.room() as room:
        await run_shell(bus, f'{variables}; {post} -d "" {url}/start?{run_id} && {post} -d "no space" {url}/1?{run_id}')
        await run_shell(bus, f'{variables}; {post} -d "" {url}/start?{run_id} && {post} -d "done" {url}?{run_id}')
        failure, recovery = await room.history(2)
    assert (failure.text, recovery.text) == ("no space\n\nExit status 1", "Ping received.")
    history = bus.app.run_json("gateway", "token", "history", "runitor")
    assert [result["outcome"] for result in history] == ["start", "failure", "start", "success"]


@pytest.mark.slow
async def test_settings_for_curl_and_apprise(bus: AppBus) -> None:
    apprise = Path(sys.executable).with_name("apprise")
    await run_shell(bus, add_source(bus, "curl") + " >/dev/null")
    await run_shell(bus, f"{apprise} -n failure -t Backup -b 'no space' '{add_source(bus, 'apprise')}&rto=60'")
    async with bus.room() as room:
        sent = await room.history(2)
    assert [(message.source, message.text) for message in sent] == [("curl", "disk full"), ("apprise", "no space")]
