"""The gateway with real clients: curl, Apprise, Alertmanager, and ntfy and aiontfy from tests/install-clients."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import aclosing
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from yarl import URL

from tests.support.gateway import AppBus, run_app_bus, run_gateway
from tests.support.paths import ROOT
from unibus._util.tasks import cancel_tasks
from unibus.deploy.ports import free_ports

CLIENTS = ROOT / "build" / "clients"
CURL = ("curl", "--silent", "--fail-with-body")


@dataclass(frozen=True)
class Gateway:
    bus: AppBus
    url: str
    token: str


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    with run_app_bus(tmp_path_factory.mktemp("gateway")) as bus, run_gateway(bus.app, "--timeout", "60") as url:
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
    url = gateway.url.replace("http://", f"ntfy://{gateway.token}@") + "/ops?priority=high&xtags=disk&rto=60&image=no"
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
            series = (await room.open_items()).alerts.values()
    finally:
        process.kill()
        await process.wait()
    assert firing.text.startswith("firing: /var is full (severity=critical)\n\nexternalURL: http://")
    key = {"sequence-id": firing.headers["sequence-id"]}
    assert firing.headers == {"title": "[FIRING:1] DiskFull", "priority": "5", "tags": "firing"} | key
    assert resolved.headers == {"title": "[RESOLVED] DiskFull", "priority": "2", "tags": "resolved"} | key
    assert [(state.first.id, state.resolution and state.resolution.id) for state in series] == [
        (firing.id, resolved.id)
    ]


async def test_apprise_as_gotify(gateway: Gateway) -> None:
    url = gateway.url.replace("http://", "gotify://") + f"/{gateway.token}?priority=emergency&format=markdown&rto=60"
    await run(gateway, Path(sys.executable).with_name("apprise"), "-t", "Backup", "-b", "**failed**", url)
    async with gateway.bus.room() as room:
        (message,) = await room.history(1)
    assert (message.headers, message.content_type) == ({"title": "Backup", "priority": "5"}, "text/markdown")


async def test_ntfy(gateway: Gateway) -> None:
    token, topic = gateway.bus.add_token("ntfy", "--read=ops", "--read=private", "--write=ops"), f"{gateway.url}/ops"
    publish, subscribe = ((CLIENTS / "ntfy/bin/ntfy", verb, "--token", token) for verb in ("publish", "subscribe"))
    start = json.loads(await run(gateway, *publish, topic, "start"))["id"]
    options = ("--title=Größe", "--priority=high", "--tags=a,b", "--actions=view, Open, https://a.example")
    await run(gateway, *publish, *options, topic, "disk full")
    await run(gateway, *publish, topic, "x" * 65_000)
    await run(gateway, *publish, "--file", gateway.bus.app.write("core.log", "dump"), topic)
    alert, long, file = map(
        json.loads, (await run(gateway, *subscribe, "--poll", "--since", start, topic)).splitlines()
    )
    assert (alert["title"], alert["message"], alert["priority"], alert["tags"]) == ("Größe", "disk full", 4, ["a", "b"])
    assert alert["actions"][0]["url"] == "https://a.example"
    assert await run(gateway, *CURL, "-u", f":{token}", long["message"].split()[-1]) == "x" * 65_000
    assert await run(gateway, *CURL, "-u", f":{token}", file["attachment"]["url"]) == "dump"

    follow = (*subscribe, "--since", long["id"], f"{topic},private")
    process = await asyncio.create_subprocess_exec(*follow, stdout=subprocess.PIPE, env=gateway.bus.app.environment)
    assert process.stdout is not None
    try:
        assert json.loads(await process.stdout.readline()) == file
        async with gateway.bus.room("private") as room:
            await room.send("live")
        assert json.loads(await process.stdout.readline())["topic"] == "private"
    finally:
        process.kill()
        await process.communicate()


async def test_aiontfy(gateway: Gateway, monkeypatch: pytest.MonkeyPatch) -> None:
    """The calls of Home Assistant's set-up, notify service and event entity."""
    monkeypatch.syspath_prepend(CLIENTS / "python")
    aiontfy, errors = import_module("aiontfy"), import_module("aiontfy.exceptions")
    password = gateway.bus.add_token("home", "--read=ops", "--write=ops")
    async with aiohttp.ClientSession() as session:
        with pytest.raises(errors.NtfyUnauthorizedAuthenticationError):
            await aiontfy.Ntfy(gateway.url, session).account()
        ntfy = aiontfy.Ntfy(gateway.url, session, token=password)
        assert (await ntfy.account()).username == "home"
        assert (await ntfy.generate_token("Home Assistant")).token == password
        with pytest.raises(errors.NtfyNotFoundPageError, match="not supported"):
            await ntfy.version()
        with pytest.raises(errors.NtfyForbiddenAccessError):
            await ntfy.can_subscribe(["private"])
        received: asyncio.Queue[Any] = asyncio.Queue()
        subscriber = asyncio.create_task(ntfy.subscribe(["ops"], received.put_nowait, priority=[5]))
        assert (await received.get()).event == "open"
        action = aiontfy.ViewAction(label="Door's camera", url=URL("https://a.example"))
        message = aiontfy.Message(topic="ops", message="door open", priority=5, actions=[action])
        await ntfy.publish(aiontfy.Message(topic="ops", message="filtered"))
        await ntfy.publish(message)
        await ntfy.publish(message, attachment=b"\xff")
        events = [await received.get(), await received.get()]
        await cancel_tasks(subscriber)
        assert (await ntfy.clear("ops", "door")).event == "message_clear"
        assert (await ntfy.delete("ops", "door")).event == "message_delete"
    assert [(event.message, event.actions) for event in events] == [("door open", [action])] * 2
    assert events[1].attachment.size == 1
