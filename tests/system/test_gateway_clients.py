"""The gateway with real clients: curl, Apprise and Alertmanager."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.gateway import AppBus, run_bus, run_gateway
from unibus.deploy.ports import free_ports

CURL = ("curl", "--silent", "--fail-with-body")


@dataclass(frozen=True)
class Gateway:
    bus: AppBus
    url: str
    token: str


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    with run_bus(tmp_path_factory.mktemp("gateway")) as bus, run_gateway(bus.app, "--timeout", "60") as url:
        yield Gateway(bus, url, bus.add_token("test", "--write", "ops"))


async def run(gateway: Gateway, *command: str | Path) -> str:
    process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE, env=gateway.bus.app.environment)
    output, _ = await process.communicate()
    assert process.returncode == 0, output
    return output.decode()


async def test_curl(gateway: Gateway) -> None:
    publish = (*CURL, "-H", f"Authorization: Bearer {gateway.token}", f"{gateway.url}/ops")
    receipt = json.loads(await run(gateway, *publish, "-d", "disk 100% full & more"))
    await run(gateway, *publish, "-T", gateway.bus.app.write("core", bytes(2_000_000)), "-H", "Filename: core")
    webhook = f"{gateway.url}/ops/slack?token={gateway.token}"
    assert await run(gateway, *CURL, webhook, "--data-urlencode", 'payload={"text": "*built*"}') == "ok"
    async with gateway.bus.room() as room:
        text, file, slack = await room.history(3)
    assert (str(text.position), text.text, slack.text) == (receipt["id"], "disk 100% full & more", "**built**")
    assert file.attachment is not None
    assert (file.attachment.name, file.attachment.size) == ("core", 2_000_000)


async def test_apprise(gateway: Gateway) -> None:
    url = gateway.url.replace("http://", f"ntfy://{gateway.token}@") + "/ops?priority=high&xtags=disk&rto=60"
    apprise = (Path(sys.executable).with_name("apprise"), "-v", "-t", "Backup", "-b", "failed", url)
    await run(gateway, *apprise)
    await run(gateway, *apprise, "--attach", gateway.bus.app.write("backup.log", "no space"))
    async with gateway.bus.room() as room:
        text, file = await room.history(2)
    for message in (text, file):
        assert (message.text, message.headers) == ("failed", {"title": "Backup", "priority": "4", "tags": "disk"})
    assert file.attachment is not None
    assert (file.attachment.name, file.attachment.size) == ("backup.log", 8)


async def test_alertmanager(gateway: Gateway, tmp_path: Path) -> None:
    webhook = {
        "url": f"{gateway.url}/ops/alertmanager",
        "http_config": {"authorization": {"credentials": gateway.token}},
    }
    config = {
        "route": {"receiver": "unibus", "group_wait": "0s", "group_interval": "1s"},
        "receivers": [{"name": "unibus", "webhook_configs": [webhook]}],
    }
    (port,) = free_ports(1)
    process = await asyncio.create_subprocess_exec(
        "prometheus-alertmanager",
        f"--config.file={gateway.bus.app.write('alertmanager.yml', json.dumps(config))}",
        f"--storage.path={tmp_path}",
        f"--web.listen-address=127.0.0.1:{port}",
        "--cluster.listen-address=",
    )
    post = (*CURL, "--retry", "60", "--retry-delay", "1", "--retry-connrefused", f"127.0.0.1:{port}/api/v2/alerts")
    alert = {"labels": {"alertname": "DiskFull", "severity": "critical"}, "annotations": {"summary": "/var is full"}}
    try:
        async with gateway.bus.room() as room, aclosing(room.messages(await room.send("start"))) as messages:
            await run(gateway, *post, "--json", json.dumps([alert]))
            firing = await anext(messages)
            await run(gateway, *post, "--json", json.dumps([{**alert, "endsAt": firing.sent_at.isoformat()}]))
            resolved = await anext(messages)
    finally:
        process.kill()
        await process.wait()
    assert firing.text == "firing: /var is full (severity=critical)"
    assert firing.headers == {"title": "[FIRING:1] DiskFull", "priority": "5", "tags": "firing"}
    assert resolved.headers == {"title": "[RESOLVED] DiskFull", "priority": "2", "tags": "resolved"}
