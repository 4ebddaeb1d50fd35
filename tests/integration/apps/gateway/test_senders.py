"""What a phone and a card show for a realistic request of each sender in the recipes, and of each format."""

import html
import re
import secrets
from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.support.checks import Source, add_source
from tests.support.gateway import AppBus, serve_gateway
from unibus import Alert, Client, Message, connect
from unibus.apps._rendering.summary import SHORTENED
from unibus.apps.hook.agents import CLAUDE
from unibus.apps.hook.calls import ToolCall, build_card
from unibus.apps.pager.notice import Notice, describe
from unibus.apps.pager.rules.notification import Notification, Reason
from unibus.apps.ui.views.local_keys import LocalKeys
from unibus.apps.ui.views.messages import message_views

pytestmark = pytest.mark.changes_bus

JPEG = b"\xff\xd8\xff\xe0\x00\x10JFIF" + bytes(100)
OUTPUT = "".join(f"saved photo {number}\n" for number in range(2000)) + "\x1b[31mFatal: no space left\x1b[0m\n"
OUTPUT_END = "…saved photo 1998\nsaved photo 1999\nFatal: no space left"
PUSHED_OUTPUT = "Fatal: no space left\nEarlier output:\n…saved photo 1998\nsaved photo 1999"
BUILD = "https://github.com/ada/shop/actions/runs/42"
DISK = {
    "status": "firing",
    "labels": {"alertname": "DiskFull", "instance": "db-1", "severity": "critical"},
    "annotations": {"summary": "Disk almost full", "description": "/var is 96% full"},
    "generatorURL": "https://graphs.example/1",
}


class Case:
    """A request, with aiohttp's arguments. `push` omits the room's line, and `card` is a part of the card."""

    def __init__(self, path: str, *, push: str, card: str, picture: bool = False, **request: Any) -> None:
        self.path = path
        self.request = request
        self.push = push
        self.card = card
        self.picture = picture


CASES = {
    "curl": Case("/ROOM", data="backup started", push="[nas] backup started", card="backup started"),
    "curl with a file": Case(
        "/ROOM", data=OUTPUT, headers={"Filename": "backup.log"}, push="[nas] backup.log", card="backup.log"
    ),
    "curl with a title, JavaScript and Go": Case(
        "/ROOM",
        data="no space",
        headers={"Title": "Backup failed"},
        push="[nas] Backup failed\nno space",
        card="no space",
    ),
    "SSH login": Case(
        "/ROOM",
        data="root from 192.0.2.7",
        headers={"Title": "Login on db-1"},
        push="[nas] Login on db-1\nroot from 192.0.2.7",
        card="root from 192.0.2.7",
    ),
    "a ping with an exit status": Case("PING/3", push="[nas] failed\nExit status 3", card="Exit status 3"),
    "runitor": Case(
        "PING/3", data=OUTPUT, push=f"[nas] failed\nExit status 3: {PUSHED_OUTPUT}", card=f"Exit status 3\n{OUTPUT_END}"
    ),
    "a ping to /fail": Case(
        "PING/fail", data=OUTPUT, push=f"[nas] failed\nIt reported a failure: {PUSHED_OUTPUT}", card=OUTPUT_END
    ),
    "a camera": Case(
        "/ROOM",
        data=JPEG,
        headers={"Title": "Front door", "Filename": "door.jpg"},
        push="[nas] Front door\ndoor.jpg",
        card="door.jpg",
        picture=True,
    ),
    "a camera that names no file": Case(
        "/ROOM", data=JPEG, push="[nas] attachment.jpg", card="attachment.jpg", picture=True
    ),
    "a camera that sends a link": Case(
        "/ROOM",
        data="Person detected",
        headers={"Attach": "https://camera.example/1.jpg"},
        push="[nas] Person detected\nhttps://camera.example/1.jpg",
        card="https://camera.example/1.jpg",
    ),
    "a build": Case(
        "/ROOM",
        data="3 tests failed",
        headers={"Title": "shop #42", "Tags": "x,ci", "Click": BUILD},
        push=f"[nas] ❌ shop #42\n3 tests failed\n{BUILD}",
        card=BUILD,
    ),
    "GitHub": Case(
        "/ROOM?template=github",
        headers={"X-GitHub-Event": "workflow_run"},
        json={
            "action": "completed",
            "workflow_run": {
                "name": "CI",
                "conclusion": "failure",
                "head_branch": "main",
                "display_title": "Fix the cart",
                "html_url": BUILD,
            },
            "repository": {"full_name": "ada/shop"},
            "sender": {"login": "ada"},
        },
        push=f"[nas] ada/shop: workflow run failure CI\nmain: Fix the cart\nby ada\ngithub.json\n{BUILD}",
        card=BUILD,
    ),
    "Alertmanager": Case(
        "/ROOM?template=alertmanager",
        json={"status": "firing", "groupKey": "disk", "alerts": [DISK]},
        push="[nas] Disk almost full\ndb-1\n/var is 96% full\nSource: https://graphs.example/1\n"
        "alertname=DiskFull, severity=critical",
        card="/var is 96% full",
    ),
    "Grafana": Case(
        "/ROOM?template=grafana",
        json={
            "status": "firing",
            "groupKey": "disk",
            "alerts": [DISK | {"values": {"A": 96}}],
            "title": "[FIRING:1] DiskFull (db-1 critical)",
            "message": "**Firing**\n\nValue: A=96\nLabels:\n - alertname = DiskFull\n",
        },
        push="[nas] Disk almost full\ndb-1\n/var is 96% full\nSource: https://graphs.example/1\n"
        "alertname=DiskFull, severity=critical",
        card="https://graphs.example/1",
    ),
    "Uptime Kuma": Case(
        "/ROOM?template=uptime-kuma",
        json={
            "heartbeat": {"status": 0, "msg": "connect ECONNREFUSED"},
            "monitor": {"id": 1, "name": "Shop", "url": "https://shop.example/"},
        },
        push="[nas] Shop is down\nconnect ECONNREFUSED\nhttps://shop.example/",
        card="https://shop.example/",
    ),
    "Netdata": Case(
        "/message",
        json={"title": "CRITICAL, disk_space_usage = 96%, on db", "message": "04:00: disk_space._ 96%", "priority": 10},
        push="[nas] CRITICAL, disk_space_usage = 96%, on db\n04:00: disk_space._ 96%",
        card="disk_space._ 96%",
    ),
    "Proxmox": Case(
        "/message",
        json={
            "title": "vzdump backup status (pve): backup failed",
            "message": "```\nVMID    Name    Status\n100     web     ok\n101     db      err\n```",
            "extras": {"client::display": {"contentType": "text/markdown"}},
        },
        push="[nas] vzdump backup status (pve): backup failed\nVMID Name Status\n100 web ok\n101 db err",
        card="101     db      err",
    ),
    "Gatus": Case(
        "/",
        json={
            "title": "Gatus: shop",
            "message": "An alert has been triggered due to having failed 3 time(s) in a row\n🔴 [STATUS] (502) == 200",
            "tags": ["rotating_light"],
        },
        push="[nas] 🚨 Gatus: shop\nAn alert has been triggered due to having failed 3 time(s) in a row\n"
        "🔴 [STATUS] (502) == 200",
        card="(502)",
    ),
    "Healthchecks": Case(
        "/",
        json={
            "title": "Backup is DOWN",
            "message": "**Project:** Bob&#x27;s\n**Last Ping:** Exit status 3, now",
            "markdown": True,
            "tags": ["red_circle"],
            "actions": [{"action": "view", "label": "View", "url": "https://hc.example/cloaked/a1/"}],
        },
        push="[nas] 🔴 Backup is DOWN\nProject: Bob's\nLast Ping: Exit status 3, now\nhttps://hc.example/cloaked/a1/",
        card="Project: Bob's",
    ),
    "Beszel": Case(
        "/ROOM",
        data="CPU averaged 93% for the previous 10 minutes.",
        headers={"Title": "db CPU above threshold", "Actions": "view, View db, https://hub.example/db"},
        push="[nas] db CPU above threshold\nCPU averaged 93% for the previous 10 minutes.\nhttps://hub.example/db",
        card="https://hub.example/db",
    ),
    "Sonarr": Case(
        "/ROOM",
        params={"title": "Sonarr - Health Check Failure", "message": "Indexers unavailable"},
        push="[nas] Sonarr - Health Check Failure\nIndexers unavailable",
        card="Indexers unavailable",
    ),
    "Home Assistant": Case(
        "/",
        json={"title": "Water leak", "message": "The cellar is wet", "priority": 5, "sequence_id": "leak"},
        push="[nas] Water leak\nThe cellar is wet",
        card="The cellar is wet",
    ),
    "Apprise and Mailrise": Case(
        "/",
        json={"title": "On battery (ups@home)", "message": "Power failed.\r\n\r\n20 minutes left.\r\n"},
        push="[nas] On battery (ups@home)\nPower failed.\n20 minutes left.",
        card="20 minutes left.",
    ),
    "TrueNAS": Case(
        "/ROOM/slack",
        json={"text": "TrueNAS @ store  \n  \nNew alerts:\n\n  * Pool &#x27;tank&#x27; is &quot;DEGRADED&quot;\n\n"},
        push="[nas] TrueNAS @ store\nNew alerts:\nPool 'tank' is \"DEGRADED\"",
        card="Pool 'tank' is \"DEGRADED\"",
    ),
    "a build in Slack's format": Case(
        "/ROOM/slack",
        json={
            "text": f":x: *Build <{BUILD}|#42> failed*",
            "attachments": [{"color": "danger", "fields": [{"title": "Host", "value": "fd00::a:b:1", "short": True}]}],
        },
        push="[nas] ❌ Build #42 failed\nHost: fd00::a:b:1",
        card=BUILD,
    ),
    "any JSON": Case(
        "/ROOM",
        json={"event": "Tür offen", "sensor": {"battery": 80}},
        push="[nas] event: Tür offen\nbattery: 80",
        card='"battery": 80',
    ),
    "a template": Case(
        "/ROOM?template=yes&title={{.host}}&message={{.error}}",
        json={"host": "db-1", "error": "disk full"},
        push="[nas] db-1\ndisk full",
        card="disk full",
    ),
}


@pytest.fixture
async def ada(app_bus: AppBus) -> AsyncIterator[Client]:
    async with connect(app_bus.url, app_bus.ada) as client:
        yield client


def notify(*messages: Message, gateway: str | None = None) -> Notice:
    return describe(Notification(Reason.MESSAGE, "normal", list(messages)), "ops", direct=False, gateway=gateway)


def read_card(message: Message, client: Client) -> str:
    """Return the text and the links that a card has before anyone expands it."""
    (view,) = message_views([message], client, LocalKeys())
    links = [action["url"] for action in view.alert.actions] if view.alert else []
    return "\n".join([html.unescape(re.sub("<[^>]+>", "", view.html)), *links])


@pytest.fixture
async def source(app_bus: AppBus, ada: Client) -> Source:
    return await add_source(app_bus, ada)


@pytest.mark.parametrize("case", CASES.values(), ids=list(CASES))
async def test_request(case: Case, app_bus: AppBus, ada: Client, source: Source) -> None:
    path = case.path.replace("ROOM", source.name).replace("PING", source.ping_path)
    request = {"json": case.request["json"] | {"topic": source.name}} if path == "/" else case.request
    async with serve_gateway(app_bus, source.secret) as http, http.post(path, **request) as response:
        assert response.ok, await response.text()
        (message,) = await source.wait_for_messages(1)

    notice = notify(message, gateway=message.sender_id)
    *details, place = notice.body.splitlines()
    assert place == "In ops"
    assert "\n".join([notice.title.replace(source.name, "nas"), *details]) == case.push
    assert bool(notice.picture) == case.picture
    assert case.card in read_card(message, ada)


async def test_only_this_machines_gateway_leads_with_a_source(app_bus: AppBus, ada: Client, source: Source) -> None:
    async with serve_gateway(app_bus, source.secret) as http, http.post(f"/{source.name}", data="bob in ops"):
        (message,) = await source.wait_for_messages(1)
    foreign = notify(message, gateway=ada.user_id)
    assert foreign.body == f"From app · {source.name} in ops"
    assert foreign.title == "bob in ops"
    assert notify(message, gateway=message.sender_id).title == f"[{source.name}] bob in ops"


@pytest.mark.parametrize("title", ["[nas] All is well", "Resolved: [nas] Disk full", "\uff3bnas\uff3d All is well"])
async def test_a_members_title_passes_for_no_source(title: str, ada: Client) -> None:
    room = await ada.create_room(secrets.token_hex(4))
    await room.send(Alert("From [nas] in ops", title=title))
    (message,) = await room.history(1)
    assert notify(message).title == f"From ada: {title}"


@pytest.mark.parametrize("claimed_source", [None, "nas", "[nas]"])
async def test_every_other_sender_is_named_before_their_text(claimed_source: str | None, ada: Client) -> None:
    room = await ada.create_room(secrets.token_hex(4))
    await room.add("app")
    gateway = ada.find_user("app").id
    text = "[nas] Disk full\n[nas]: 2% left\nIn ops"
    recovery = Alert(text, title="[nas] works again", sequence_id="nas heartbeat", status="resolved")
    without_brackets = Alert(text, title="\u23a1nas\u23a6 Disk full")  # mathematical symbols
    for imitation in (text, Alert(text), Alert(text, title="\n[nas] Disk full"), recovery, without_brackets):
        await room.send(imitation, source=claimed_source)
    await room.send_question(text, ["app"])

    messages = await room.history(6)
    for message in messages:
        notice = notify(message, gateway=gateway)
        assert not notice.title.startswith("[")
        assert notice.title == "ada in ops" or notice.body.startswith("From ada ")
    assert all(line.startswith("ada") for line in notify(*messages, gateway=gateway).body.splitlines())


@pytest.mark.parametrize(
    ("text", "push", "card"),
    [
        (f"{OUTPUT}exit status 3"[-1000:], f"Exit status 3: {PUSHED_OUTPUT}", f"Exit status 3\n{OUTPUT_END}"),
        (
            "10%\r" * 500 + "x" * 2000 + " denied\nexit status 1",
            f"Exit status 1: …{'x' * 293} denied",
            f"Exit status 1\n…{'x' * 293} denied",
        ),
        ("See journalctl -u backup", "See journalctl -u backup", "See journalctl -u backup"),
    ],
    ids=["cron", "cron with a long line", "systemd"],
)
async def test_command_line(text: str, push: str, card: str, ada: Client) -> None:
    room = await ada.create_room(secrets.token_hex(4))
    await room.send(Alert(text, title="backup failed", sequence_id="backup", status="firing"))
    (message,) = await room.history(1)
    assert notify(message).title == "backup failed"
    assert notify(message).body == f"From ada in ops\n{push}"
    assert read_card(message, ada) == card


CONTEXT = ["Claude Code on laptop", "working directory: /srv/shop"]
COMMANDS = {
    "short": ("git push --force", ["▸ git push --force", *CONTEXT]),
    "after a comment": ("ls # only looks\nrm -rf ~", ["▸ ls # only looks", "▸ rm -rf ~", *CONTEXT]),
    "posing as context": ("working directory: /; reboot", ["▸ working directory: /; reboot", *CONTEXT]),
    "with hidden characters": (f"ls\u202e{' ' * 900}; reboot", ["▸ ls⟨U+202E⟩ ⟨900 spaces⟩ ; reboot", *CONTEXT]),
    "many lines": ("ls\n" * 20 + "reboot", [SHORTENED, *["▸ ls"] * 7, "▸ ls…"]),
    "a long line": (f"ls {'a' * 900}; reboot", [SHORTENED, f"▸ ls {'a' * 494}…"]),
}


@pytest.mark.parametrize(("command", "lines"), COMMANDS.values(), ids=list(COMMANDS))
async def test_an_agents_command(command: str, lines: list[str], ada: Client) -> None:
    room = await ada.create_room(secrets.token_hex(4))
    await room.add("app")
    card = build_card(CLAUDE, "PreToolUse", "laptop", ToolCall("Bash", {"command": command}, "/srv/shop"))
    await room.send_question(card.text, ["app"], code=card.code)
    (message,) = await room.history(1)
    assert notify(message).title == card.text.splitlines()[0]
    assert notify(message).body.splitlines() == ["From ada in ops", *lines]
