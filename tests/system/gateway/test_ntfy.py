"""Sends the requests of ntfy's documented API to a real ntfy and to the gateway, and compares the results.

The cases follow https://docs.ntfy.sh/publish/ and https://docs.ntfy.sh/subscribe/api/. Each difference must be a row of
the guide's table, and each row must occur.
"""

import asyncio
import base64
import json
import os
import re
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import aiohttp
import pytest
from yarl import URL

from tests.support.gateway import AppBus, run_app_bus, serve_gateway
from tests.support.paths import ROOT
from unibus.deploy.ports import free_ports

pytestmark = pytest.mark.slow

NTFY = ROOT / "build/clients/ntfy/bin/ntfy"
GUIDE = ROOT / "docs/reference/gateway.md"
LINK = "https://a.example/b.jpg"


@dataclass(frozen=True)
class Case:
    target: str = "/ops"
    body: str | bytes = "text"
    headers: Mapping[str, str] = field(default_factory=dict)
    method: str = "POST"


def options(names: str, *values: str, body: str = "text") -> list[Case]:
    """Send each value in the X- header, and the first under every name, as a header and in the query."""
    aliases = names.split()
    return [
        *(Case("/ops", body, {f"X-{aliases[0]}": value}) for value in values),
        *(Case("/ops", body, {name: values[0]}) for name in aliases),
        *(Case(str(URL("/ops").with_query({name: values[0]})), body) for name in aliases),
    ]


def as_json(**fields: object) -> Case:
    return Case("/", json.dumps({"topic": "ops", **fields}))


def get(target: str, headers: Mapping[str, str] | None = None) -> Case:
    return Case(target, "", headers or {}, "GET")


ALERTS = json.dumps({"title": "Disk", "message": "full", "status": "firing", "alerts": [{"status": "firing"}]})
VIEW = {"action": "view", "label": "Open", "url": LINK}
PUBLISH = [
    Case(body=b"\x89PNG\r\n\x1a\n" + bytes(20), headers={"Message": "a"}),
    *(Case(body=body) for body in ("text", "", "two\nlines", "Größe 🎉", '{"a": 1}', "a=b&c", "x" * 3000)),
    Case(method="PUT"),
    *(get(f"/ops/{verb}{query}") for verb in ("publish", "send", "trigger") for query in ("", "?message=a+b&p=4")),
    *options("title t", "Disk", "Größe", "=?UTF-8?B?8J+HqfCfh6o=?=", "=?UTF-8?Q?=C3=84pfel?=", ""),
    *options("message m", "from a header", "two\\nlines", body=""),
    *options("priority prio p", "5", "1", "2", "3", "4", "min", "low", "default", "high", "max", "URGENT"),
    Case(headers={"Priority": "u=3, i"}),
    *options("tags tag ta", "warning,skull", "a, b", "a,,b", "=?UTF-8?B?w4RwZmVs?=,b"),
    *options("markdown md", "yes", "1", "true", "no"),
    *(Case(headers={"Content-Type": kind}) for kind in ("text/markdown", "text/plain")),
    *options("click", LINK, "mailto:a@a.example", "geo:0,0?q=1600"),
    *options("icon", LINK),
    *options("attach a", LINK, "https://a.example/"),
    Case(headers={"Attach": LINK, "Filename": "c.jpg"}),
    Case(body=b"\xff\x00", headers={"Filename": "core", "Message": "see the file"}),
    *(Case(body=b"\xff\x00", headers={name: "core", "m": "a"}) for name in ("X-Filename", "File", "f")),
    *options(
        "actions action",
        f"view, Open, {LINK}",
        f"view, Open, {LINK}, clear=true; broadcast, Photo, extras.cmd=pic",
        f"action=view, label=Open, url={LINK}",
        f'http, Close, {LINK}, method=PUT, headers.Authorization=Bearer a, body=\'{{"a": 1, "b": 2}}\'',
        f"http, Close, {LINK}, method=put",
        f'view, "Yes, really", {LINK}',
        "broadcast, Photo, intent=a.b.C",
        "copy, Copy, 123456",
        json.dumps([VIEW | {"clear": True}]),
    ),
    *options("sequence-id sid", "job-1"),
    Case("/ops/job-2"),
    *(Case(f"/ops/job-2/{verb}", "", method="PUT") for verb in ("clear", "read")),
    Case("/ops/job-2", "", method="DELETE"),
    *options("cache", "yes"),
    *options("firebase", "no"),
    *options("email", "a@a.example"),  # neither can send these
    *options("call", "+12223334444"),
    Case("/ops?tpl=yes&t={{.host}}&m={{.error.text}}+{{.absent}}", '{"host": "db", "error": {"text": "full"}}'),
    Case("/ops?template=yes&m={{.a}}&p={{.p}}", '{"a": 1.5, "p": 5}'),
    Case("/ops?template=yes&m={{.a}}", "no JSON"),
    Case("/ops?template=absent", "{}"),
    as_json(),
    as_json(message="a", title="b", tags=["c", "d"], priority=4, click=LINK, icon=LINK, markdown=True),
    as_json(message="a", attach=LINK, filename="c.jpg", actions=[VIEW], sequence_id="job-3"),
    as_json(message="a", priority=0, markdown=False, tags=[]),
    Case("/", "no JSON"),
    Case("/", '{"message": "no topic"}'),
]
# The room "private" gets more than a hundred messages. FIRST stands for the id of its first.
HISTORY = [
    Case("/private", "first", {"Title": "Disk", "Priority": "5", "Tags": "a,b", "Actions": f"view, Open, {LINK}"}),
    Case("/private", "two\nlines", {"Priority": "low", "Tags": "a", "Click": LINK}),
    Case("/private/job/clear", "", method="PUT"),
    Case("/private/job", "", method="DELETE"),
    *(Case("/private", str(number)) for number in range(149)),
]
SINCE = ("all", "latest", "none", "10m", "1h30m", "0", "1700000000", "4000000000", "FIRST", "hwQ2YpKdmg7x", "soon", "")
FILTERS = ["id=FIRST", "message=7", "m=7", "title=Disk", "t=Disk", "priority=high,urgent", "p=3", "prio=2", "p=loud"]
FILTERS += ["tags=a", "tag=a,b", "ta=c", "scheduled=1", "sched=1"]
SUBSCRIBE = [
    *(get(f"/private/{kind}?poll=1") for kind in ("json", "sse", "raw", "ws")),
    *(get(f"/private/json?poll=1&since={since}") for since in SINCE),
    *(get(f"/private/json?poll=1&{query}") for query in FILTERS),
    get("/private/json?po=1&si=latest"),
    get("/private/json", {"X-Poll": "yes", "X-Since": "FIRST", "X-Tags": "a"}),
    get("/private,ops/json?poll=1&tags=a,b&p=5"),
    *(get(f"/private/{kind}?since=latest") for kind in ("json", "sse", "raw", "ws")),
    get("/private/auth"),
    get("/v1/health"),
    get("/private/xml"),
]
# By the first cell of the guide's row: the gateway's status, and requests whose results differ.
DIFFERENCES = {
    "white space around the text": (200, [Case(body=" padded \n")]),
    "no text": (200, [Case(body="", headers=headers) for headers in ({"Attach": LINK}, {"Title": "a"})]),
    "text in several places": (200, [Case(headers={"Message": "more"}), as_json(message="a", host="db")]),
    "text over 4 KiB": (200, [Case(body="x" * 5000)]),
    "`Content-Type: application/json`": (200, [Case(body="{}", headers={"Content-Type": "application/json"})]),
    "a file's type": (200, [Case(body=b"%PDF-1.7\n\xff" + bytes(20), headers={"Message": "a"})]),
    "a file without text": (200, options("filename", "notes.txt")),
    "other spellings": (
        200,
        [Case(headers={"X-T": "a"}), as_json(message="a", priority="high"), get("/private/json?poll=1&since=2d")],
    ),
    "an unusable priority, icon, link, action or sequence id": (
        200,
        [
            *(Case(headers={name: "not valid"}) for name in ("Icon", "Attach", "Sequence-ID")),
            Case(headers={"Actions": f"http, Close, {LINK}, method=GET, body=x"}),
            *options("priority", "6", "0", "loud"),
            *options("actions", "view, Open", "dance, Now", f"view, Open, {LINK};" * 4),
            as_json(message="a", priority=9),
        ],
    ),
    "`template=grafana`, `alertmanager`, `github`": (200, [Case("/ops?template=grafana", ALERTS)]),
    "templates with functions or conditions": (400, [Case("/ops?template=yes&m={{if .a}}b{{end}}", '{"a": 1}')]),
    "`cache: no`": (400, options("cache", "no")),
    "`delay`": (400, [*options("delay at in", "30m"), as_json(message="a", delay="30m")]),
    "UnifiedPush": (400, options("unifiedpush up", "1")),
    "ntfy's JSON at `/ROOM`": (200, [Case(body='{"topic": "ops", "message": "a"}')]),
    "`status`": (200, [Case("/ops/job-1?status=resolved")]),
    "the web app and `/v1/stats`": (404, [get("/private"), get("/v1/stats")]),
}


@asynccontextmanager
async def run_ntfy(directory: Path) -> AsyncIterator[aiohttp.ClientSession]:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    process = await asyncio.create_subprocess_exec(
        *(NTFY, "serve", f"--config={os.devnull}", f"--listen-http={address}", f"--base-url=http://{address}"),
        *(f"--attachment-cache-dir={directory}", "--visitor-request-limit-exempt-hosts=127.0.0.1", "--log-level=error"),
    )
    try:
        async with aiohttp.ClientSession(f"http://{address}") as session:
            while process.returncode is None:
                with suppress(aiohttp.ClientConnectorError):
                    (await session.get("/v1/health")).close()
                    break
                await asyncio.sleep(0.05)
            yield session
    finally:
        process.kill()
        await process.wait()


@dataclass
class Server:
    """Normalizes results, and records in `seen` the differences that apply to every message."""

    http: aiohttp.ClientSession
    seen: set[str] = field(default_factory=set)
    first_id: str = ""

    async def send(self, case: Case) -> tuple[int, list[object]]:
        """Return the status, and the lines of a success. A stream is read up to its first message."""
        target = case.target.replace("FIRST", self.first_id)
        headers = {name: value.replace("FIRST", self.first_id) for name, value in case.headers.items()}
        limit = 2 if target.endswith("?since=latest") else None
        lines: list[str] = []
        if "/ws?" in target:
            async with self.http.ws_connect(target) as socket:
                while len(lines) != limit and (frame := await socket.receive()).type is aiohttp.WSMsgType.TEXT:
                    lines.append(frame.data)
            return 200, [await self.normalize(line) for line in lines]
        async with self.http.request(
            case.method, target, data=case.body or None, headers=headers, skip_auto_headers=["Content-Type"]
        ) as response:
            if not response.ok:
                return response.status, []
            while len(lines) != limit and (line := (await response.content.readline()).decode()):
                if "/sse" not in target or line.startswith("data: "):
                    lines.append(line.removeprefix("data: "))
        return response.status, [response.content_type, *[await self.normalize(line) for line in lines]]

    async def normalize(self, line: str) -> object:
        if not line.startswith("{"):
            return line
        event = json.loads(line)
        if event.get("topic") == "private":
            self.first_id = self.first_id or event["id"]
        attachment = event.get("attachment", {})
        if "/file/" in attachment.get("url", ""):
            async with self.http.get(URL(attachment["url"]).path, raise_for_status=True) as response:
                attachment["url"] = base64.b64encode(await response.read())
        self.seen |= {name for name in ("expires", "handle", "sender", "message_id", "source") if event.pop(name, None)}
        self.seen |= {f"attachment.{name}" for name in ("expires", "id") if attachment.pop(name, None)}
        if event.get("sequence_id", "") == event.get("id") and event.pop("sequence_id"):
            self.seen.add("sequence_id")
        if re.fullmatch(r"\d+\.\d+", event.get("id", "")):
            self.seen.add("id")
        for item in (event, *event.get("actions", ())):
            item |= {name: type(item[name]) for name in ("id", "time") if name in item}
        return event


@pytest.fixture
def bus(tmp_path: Path) -> Iterator[AppBus]:
    with run_app_bus(tmp_path) as bus:
        yield bus


async def test_differences_from_ntfy_are_those_in_the_guide(bus: AppBus, tmp_path: Path) -> None:
    table = GUIDE.read_text().partition("## Differences from ntfy")[2].partition("\n## ")[0]
    cells = re.findall(r"^\| (.+?) \|.+\|.+\|$", table, re.MULTILINE)[2:]
    cases: list[tuple[Case, int | None]] = [(case, None) for case in (*PUBLISH, *HISTORY, *SUBSCRIBE)]
    cases += [(case, status) for status, requests in DIFFERENCES.values() for case in requests]
    wrong = []
    token = bus.add_token("all", "--read=ops", "--read=private", "--write=ops", "--write=private")
    async with run_ntfy(tmp_path / "files") as theirs, serve_gateway(bus, token) as ours:
        ntfy, gateway = Server(theirs), Server(ours)
        for case, status in cases:
            expected, actual = await asyncio.gather(ntfy.send(case), gateway.send(case))
            if status != (None if actual == expected else actual[0]):
                wrong.append(f"{case!s:.200}\n  ntfy:    {expected!s:.400}\n  gateway: {actual!s:.400}")
    assert not wrong, "\n".join(wrong)
    fields = {f"`{name}`" for name in ntfy.seen ^ gateway.seen}
    assert set(cells) == fields | DIFFERENCES.keys()
