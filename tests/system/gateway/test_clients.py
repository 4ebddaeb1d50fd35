"""The gateway with real clients: curl, Apprise, Alertmanager, aiontfy, and ntfy from tests/install-clients.

The recipes that need other programs are in recipes/.
"""

import asyncio
import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import aclosing
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import aiohttp
import aiontfy
import pytest
from yarl import URL

from tests.support.builders import first_identity, identity
from tests.support.bus import run_bus_sync
from tests.support.cli import CliUser
from tests.support.gateway import AppBus, run_app_bus, run_gateway
from tests.support.paths import ROOT
from tests.support.questions import wait_for_text
from tests.support.recipes import read_blocks
from tests.support.users import add_moved_user
from unibus import AlertState, connect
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


async def run_recipe(gateway: Gateway, title: str, **variables: str) -> tuple[int | None, str]:
    """Run a recipe's shell commands without `set -e`, and return their exit status and output."""
    user, (script,) = gateway.bus.app, read_blocks(title, gateway.url)
    path = f"{Path(sys.executable).parent}:{user.environment['PATH']}"
    environment = user.environment | {"PATH": path, "TOKEN": gateway.token} | variables
    process = await asyncio.create_subprocess_shell(script, stdout=subprocess.PIPE, env=environment, cwd=user.home)
    output, _ = await process.communicate()
    return process.returncode, output.decode()


async def test_curl_recipe(gateway: Gateway) -> None:
    gateway.bus.app.write("backup.log", "no space")
    assert (await run_recipe(gateway, "curl", TOKEN=gateway.token[:-1]))[0] != 0
    assert (await run_recipe(gateway, "curl"))[0] == 0
    async with gateway.bus.room() as room:
        text, file, firing, resolved = await room.history(4)
        (state,) = (state for state in (await room.open_items()).alerts.values() if state.first.id == firing.id)
    assert (text.text, file.attachment and file.attachment.size) == ("backup started", 8)
    assert firing.headers == {"title": "Backup failed", "priority": "5", "sequence-id": "backup"}
    assert (state.resolution and state.resolution.id) == resolved.id


def test_camera_recipe(tmp_path: Path) -> None:
    with run_bus_sync(tmp_path) as bus:
        alice = CliUser(tmp_path / "alice", bus.url)
        alice.run_ok("init", "alice", "--token-file", str(bus.data_dir / "bootstrap-token"))
        alice.run_ok("gateway", "init", "--room", "ops")
        alice.write("door.jpg", bytes(100_000))
        with run_gateway(alice) as url:
            (script,) = read_blocks("A camera", url)
            path = f"{Path(sys.executable).parent}:{alice.environment['PATH']}"
            subprocess.run(
                ["/bin/sh", "-ec", script], env=alice.environment | {"PATH": path}, cwd=alice.home, check=True
            )
        largest = alice.run_json("room", "list", "--all")[0]
    assert (largest["name"], largest["retention"]["seconds"]) == ("camera", 14 * 86_400)
    assert largest["blob_bytes"] > 100_000


async def test_approval_recipe(gateway: Gateway) -> None:
    gateway.bus.app.write("deploy.sh", "echo deployed", 0o700)
    title, names = "An approval in CI", ("alice", "bob")
    async with connect(gateway.bus.url, gateway.bus.ada) as ada:
        for name in names:
            await add_moved_user(ada, name, first_identity(name), identity(name))
            await (await ada.room("ops")).add(name)
    async with connect(gateway.bus.url, identity("bob")) as bob:
        room = await bob.room("ops")
        for answer, expected in (("approve", (0, "deployed\n")), ("deny", (1, "not approved: refused\n"))):
            step = asyncio.create_task(run_recipe(gateway, title, VERSION=answer))
            await (await wait_for_text(room, f"Deploy {answer}?")).reply(answer)
            assert await step == expected
    for status, output in (
        await run_recipe(gateway, title, TOKEN=gateway.token[:-1]),
        await run_recipe(replace(gateway, url=f"http://127.0.0.1:{free_ports(1)[0]}"), title),
    ):
        assert (status, output.startswith("not approved")) == (1, True)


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
    assert (await run_recipe(gateway, "Apprise"))[0] == 0
    await run(gateway, *apprise)
    await run(gateway, *apprise, "--attach", gateway.bus.app.write("backup.log", "no space"))
    async with gateway.bus.room() as room:
        failure, success, text, file = await room.history(4)
        (state,) = (state for state in (await room.open_items()).alerts.values() if state.first.id == failure.id)
    assert (failure.headers["priority"], state.resolution and state.resolution.id) == ("5", success.id)
    for message in (text, file):
        assert (message.text, message.headers) == ("failed", {"title": "Backup", "priority": "4", "tags": "disk"})
    assert file.attachment is not None
    assert (file.attachment.name, file.attachment.size) == ("backup.log", 8)


async def test_alertmanager(gateway: Gateway, tmp_path: Path) -> None:
    (config,) = read_blocks("Alertmanager", gateway.url)
    token = gateway.bus.add_token("am", "--write", "ops")
    config = config.replace("/etc/prometheus/unibus-token", str(gateway.bus.app.write("token", f"{token}\n")))
    config = config.replace("route:\n", "route:\n  group_wait: 0s\n  group_interval: 1s\n  repeat_interval: 2s\n")
    (port,) = free_ports(1)
    process = await asyncio.create_subprocess_exec(
        "prometheus-alertmanager",
        f"--config.file={gateway.bus.app.write('alertmanager.yml', config)}",
        f"--storage.path={tmp_path}",
        f"--web.listen-address=127.0.0.1:{port}",
        "--cluster.listen-address=",
    )
    api = f"127.0.0.1:{port}/api/v2"
    curl = (*CURL, "--retry", "60", "--retry-delay", "1", "--retry-connrefused")

    async def report(*hosts: str, used: str = "96.1", ended: bool = False) -> None:
        labels = {"alertname": "DiskFull", "severity": "critical"}
        members = {"annotations": {"summary": f"/var is {used}% full"}}
        times = {"endsAt": datetime.now(UTC).isoformat()} if ended else {}
        alerts = [{"labels": labels | {"instance": host}} | members | times for host in hosts]
        await run(gateway, *curl, f"{api}/alerts", "--json", json.dumps(alerts))

    async def wait_for(condition: Callable[[AlertState], object]) -> AlertState:
        while True:
            await anext(messages)
            for state in (await room.open_items(start)).alerts.values():
                if state.first.source == "am" and condition(state):
                    return state

    try:
        async with gateway.bus.room() as room, aclosing(room.messages(await room.send("start"))) as messages:
            start = (await room.open_items()).save(datetime.now(UTC))
            await report("db-1", "db-2", "db-3")
            state = await wait_for(lambda state: state.message.headers["title"] == "/var is 96.1% full (3 firing)")
            firing = state.changed
            assert firing.headers["priority"] == "5"
            assert firing.text.startswith("db-1\ndb-2\ndb-3\n\nalertname=DiskFull, severity=critical\n")
            await firing.reply("ack")

            await report("db-1", "db-2", "db-3", used="96.2")
            await report("db-3", used="96.2", ended=True)
            state = await wait_for(lambda state: state.message.headers["title"] == "/var is 96.2% full (2 firing)")
            assert (state.changed.id, state.acknowledgement is not None) == (firing.id, True)

            silence_id = json.loads(await run(gateway, *curl, f"{api}/silences", "--json", silence()))["silenceID"]
            await report("db-1", "db-2", ended=True)
            await asyncio.sleep(2)  # for two group intervals, in which it drops the group without a word
            await report("db-1", "db-2", used="96.2")
            await run(gateway, *curl, "-X", "DELETE", f"{api}/silence/{silence_id}")
            again = await wait_for(lambda state: state.acknowledgement is None)
            assert (again.first.id, again.changed.id != firing.id) == (state.first.id, True)  # it was never resolved

            await report("db-1", "db-2", ended=True)
            resolution = (await wait_for(lambda state: state.resolution)).resolution
            assert resolution is not None
            assert (resolution.headers["priority"], resolution.text[:14]) == ("2", "Resolved: db-1")
    finally:
        process.kill()
        await process.wait()


def silence() -> str:
    matchers = [{"name": "alertname", "value": "DiskFull", "isRegex": False}]
    now = datetime.now(UTC)
    times = {"startsAt": now.isoformat(), "endsAt": (now + timedelta(hours=1)).isoformat()}
    return json.dumps({"matchers": matchers, "createdBy": "ada", "comment": "repairing"} | times)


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


async def test_aiontfy(gateway: Gateway) -> None:
    """The calls of Home Assistant's set-up, notify service and event entity."""
    password = gateway.bus.add_token("home", "--read=ops", "--write=ops")
    async with aiohttp.ClientSession() as session:
        with pytest.raises(aiontfy.exceptions.NtfyUnauthorizedAuthenticationError):
            await aiontfy.Ntfy(gateway.url, session).account()
        ntfy = aiontfy.Ntfy(gateway.url, session, token=password)
        assert (await ntfy.account()).username == "home"
        assert (await ntfy.generate_token("Home Assistant")).token == password
        with pytest.raises(aiontfy.exceptions.NtfyNotFoundPageError, match="not supported"):
            await ntfy.version()
        with pytest.raises(aiontfy.exceptions.NtfyForbiddenAccessError):
            await ntfy.can_subscribe(["private"])
        received: asyncio.Queue[Any] = asyncio.Queue()
        subscriber = asyncio.create_task(ntfy.subscribe(["ops"], received.put_nowait, priority=[5]))
        assert (await received.get()).event == "open"
        action = aiontfy.ViewAction(label="Door's camera", url=URL("https://a.example"))
        message = aiontfy.Message(topic="ops", message="door open", priority=5, actions=[action])
        await ntfy.publish(aiontfy.Message(topic="ops", message="filtered"))
        await ntfy.publish(message)
        await ntfy.publish(message, attachment=b"\xff\x00")
        events = [await received.get(), await received.get()]
        await cancel_tasks(subscriber)
        assert (await ntfy.clear("ops", "door")).event == "message_clear"
        assert (await ntfy.delete("ops", "door")).event == "message_delete"
    assert [(event.message, event.actions) for event in events] == [("door open", [action])] * 2
    assert events[1].attachment.size == 2
