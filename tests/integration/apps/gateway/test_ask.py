"""Questions over HTTP."""

import asyncio
import json
import os
import secrets
from asyncio.subprocess import PIPE
from collections.abc import AsyncIterator
from contextlib import ExitStack, aclosing
from datetime import timedelta
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from yarl import URL

from tests.support.builders import user
from tests.support.gateway import AppBus, serve_gateway
from tests.support.paths import ROOT
from tests.support.questions import shift_asker_clock
from tests.support.site import Site
from unibus import Alert, Message, Profile, Room, connect
from unibus._util.tasks import cancel_tasks
from unibus.apps._sources.tokens import Token, TokenStore
from unibus.apps.gateway import access
from unibus.apps.gateway.routes import ask

pytestmark = pytest.mark.changes_bus

ASK = "/v1/ask/ops?from=ada"
LONG_NAME = "deploy" * 20


class Story:
    """A new room, which its tokens call ops."""

    def __init__(self, bus: AppBus, room: Room) -> None:
        self.room = room
        self.tokens = TokenStore(Path(f"{Profile('app', bus.url, bus.app.identity).state_path}.gateway-tokens"))
        self.messages = room.messages("start")
        self.token = self.add_token("deploy")

    def add_token(self, name: str, **fields: Any) -> str:
        return self.tokens.add(Token(name=name, **{"write": {"ops": self.room.id}} | fields))

    async def question(self) -> Message:
        while not (message := await anext(self.messages)).question:
            pass
        return message


@pytest.fixture
async def story(app_bus: AppBus) -> AsyncIterator[Story]:
    async with connect(app_bus.url, app_bus.ada) as ada:
        room = await ada.create_room(secrets.token_hex(4))
        await room.add("app")
        story = Story(app_bus, room)
        async with aclosing(story.messages):
            yield story


def post(
    http: aiohttp.ClientSession, path: str = ASK, text: str | bytes = "Deploy?", token: str = "", **headers: str
) -> asyncio.Task[tuple[int, str]]:
    async def send() -> tuple[int, str]:
        authorization = {"Authorization": f"Bearer {token}"} if token else {}
        async with http.post(path, data=text, headers=headers | authorization) as response:
            return response.status, await response.text()

    return asyncio.create_task(send())


async def test_outcomes(app_bus: AppBus, story: Story) -> None:
    async with serve_gateway(app_bus, story.token) as http:
        expiring = post(http, f"{ASK}&timeout=1")
        assert (await story.question()).source == "deploy"
        for answer, outcome in {"Approve.": (200, "approved"), "deny": (412, "refused")}.items():
            request = post(http)
            await (await story.question()).reply(answer)
            assert await request == outcome

        request = post(http, f"{ASK}&choice=now&choice=later", Accept="application/json")
        await (question := await story.question()).reply("Later")
        result = json.loads((await request)[1])
        assert result.pop("answered_at")
        assert result == {"id": question.id, "status": "refused", "question": "Deploy?", "answer": "later"} | {
            "handle": "ada",
            "sender": user("ada"),
            "reason": None,
        }
        assert await expiring == (410, "expired")


async def test_block_and_reason(app_bus: AppBus, story: Story) -> None:
    body = "Apply?\n" + "+line\n" * 200
    async with serve_gateway(app_bus, story.token) as http:
        request = post(http, f"{ASK}&block=diff", body, Accept="application/json")
        message = await story.question()
        assert message.question
        assert (message.question.block, message.question.text) == ("diff", "Apply?\n" + "\n    +line" * 200)
        await message.reply("Deny: not on Friday")
        assert json.loads((await request)[1])["reason"] == "not on Friday"

        resume = f"/v1/ask/ops/{message.id}?block=diff"
        assert await post(http, resume, body) == (412, "refused")
        assert "has another text" in (await post(http, resume, body + "+more"))[1]
        assert "invalid block" in (await post(http, f"{ASK}&block=table", body))[1]
        assert "block is empty" in (await post(http, f"{ASK}&block=code", "Run?"))[1]


async def test_invalid_requests_ask_nothing(app_bus: AppBus, story: Story) -> None:
    own = story.add_token("phone", user=user("ada"), handle="ada")
    reader = story.add_token("screen", write={}, read={"ops": story.room.id})
    async with serve_gateway(app_bus, story.token) as http:
        for query in (
            "choice=",
            "choice=a%FF&choice=b",
            "choice=yes",
            "from=app",
            "wait=0",
            "wait=nan",
            "timeout=nan",
            "timeout=soon",
        ):
            assert (await post(http, f"{ASK}&{query}"))[0] == 400, query
        for text in (b"", b"x" * 2000, b"Delete caf\xe9?"):
            assert (await post(http, text=text))[0] == 400
        assert (await post(http, text=b"Run: ls" + b" " * 400_000 + b"; rm -rf /data"))[0] == 413
        assert (await post(http, Title="Drop the database"))[0] == 400
        assert (await post(http, f"{ASK}&message=Drop"))[0] == 400
        assert (await post(http, "/v1/ask/ops"))[0] == 400
        assert (await post(http, token=reader))[0] == 403
        for name in ("ada", "@ada", "@@ada", user("ada")):
            assert (await post(http, f"/v1/ask/ops?from={name}", token=own))[0] in {403, 404}
    assert await story.room.history() == []


async def test_continuing_after_a_restart(app_bus: AppBus, story: Story) -> None:
    token, other = story.add_token(LONG_NAME + "1"), story.add_token(LONG_NAME + "2")
    key = {"Idempotency-Key": "run 7"}
    async with serve_gateway(app_bus, token) as http:
        async with http.post(f"{ASK}&wait=1", data="Deploy?", headers=key) as response:
            assert (response.status, await response.text()) == (409, "pending")
        question = await story.question()
        assert question.id == response.headers["Question-Id"]
    reply = await question.reply("approve")
    by_id = f"/v1/ask/ops/{question.id}"
    async with serve_gateway(app_bus, token) as http:
        assert (await post(http, by_id, token=other))[0] == 404
        assert (await story.room.history(1))[0].id == reply.id  # nobody was waiting, so it is not closed
        assert await post(http, **key) == await post(http, by_id) == (200, "approved")
        changes = (
            (ASK, "Drop it?", token),
            (f"{ASK}&choice=deny&choice=approve", "Deploy?", token),
            (ASK, "Deploy?", other),
        )
        for change in changes:
            request = post(http, *change, **key)
            assert (await story.question()).id != question.id
            await cancel_tasks(request)


async def test_approval_is_bound_to_its_question_and_token(
    app_bus: AppBus, story: Story, monkeypatch: pytest.MonkeyPatch
) -> None:
    text, key = "Deploy\u200b?\n", {"Idempotency-Key": "run 9"}
    async with serve_gateway(app_bus, story.token) as http:
        request = post(http, text=text, **key)
        question = await story.question()
        await question.reply("approve")
        assert await request == (200, "approved")
        by_id = f"/v1/ask/ops/{question.id}"
        for query, body in (("", ""), (f"?from={user('ada')}", ""), ("?from=@ada&choice=approve&choice=deny", text)):
            assert await post(http, by_id + query, body) == (200, "approved")
        for query, body in (("", "Drop it?"), ("?from=app", ""), ("?from=ada&from=x", ""), ("?choice=a&choice=b", "")):
            assert (await post(http, by_id + query, body))[0] == 422

        with monkeypatch.context() as patch:
            shift_asker_clock(patch, timedelta(minutes=62))
            assert await post(http, by_id, "") == await post(http, text=text, **key) == (410, "expired")

        story.tokens.revoke("deploy")
        successor = story.add_token("deploy")
        assert (await post(http, by_id, "", successor))[0] == 404
        assert await post(http, f"{ASK}&wait=1", text, successor, **key) == (409, "pending")


@pytest.mark.parametrize("noticed", [True, False], ids=["while waiting", "with the approval"])
async def test_revoked_token(app_bus: AppBus, story: Story, monkeypatch: pytest.MonkeyPatch, noticed: bool) -> None:
    monkeypatch.setattr(ask, "CHECK_INTERVAL", 0.05 if noticed else 600)
    async with serve_gateway(app_bus, story.token) as http:
        request = post(http)
        await (question := await story.question()).reply("hm")
        while "did not count" not in (await anext(story.messages)).text:  # so the request is waiting
            pass
        story.tokens.revoke("deploy")
        if not noticed:
            await question.reply("approve")
        assert (await request)[0] == 401


async def test_waits_have_their_own_limit(app_bus: AppBus, story: Story, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ask, "WAIT_LOAD", access.MAX_LOAD)
    async with serve_gateway(app_bus, story.token) as http:
        request = post(http)
        question = await story.question()
        assert (await post(http))[0] == 429
        assert (await post(http, "/ops"))[0] == 200
        await cancel_tasks(request)
        while (status := (await post(http, f"/v1/ask/ops/{'0' * 40}-0"))[0]) != 404:  # until it sees the disconnect
            assert status == 429
        await question.reply("approve")
        assert await post(http, f"/v1/ask/ops/{question.id}") == (200, "approved")


async def test_token_cannot_answer(app_bus: AppBus, story: Story) -> None:
    question = await story.room.send_question("Deploy?", ["app"], timeout=1)
    waiting = asyncio.create_task(story.room.wait_for_decision(question.id))
    fields = {"source": "", "reply_to": question.id}
    body = json.dumps({"topic": "ops", "message": "approve", "text": "approve"} | fields)
    requests = {"/ops": "approve", f"/ops/{question.id}": "approve", "/ops?filename=a": "approve"}
    requests |= dict.fromkeys(("/", "/message", "/ops/slack", "/ops?template=yes", "/ops/github"), body)
    async with serve_gateway(app_bus, story.token) as http:
        for path, text in requests.items():
            assert (await post(http, path, text, **fields))[0] == 200, path
    assert (await waiting).status == "expired"
    sent = [message for message in await story.room.history() if message.handle == "app"]
    assert [message.source for message in sent] == ["deploy"] * len(requests)
    assert (sent[0].text, sent[0].reply_to) == ("approve", question.id)


async def test_token_cannot_acknowledge_or_resolve(app_bus: AppBus, story: Story) -> None:
    alert = await story.room.send(Alert("full", sequence_id="disk", status="firing"))
    async with serve_gateway(app_bus, story.token) as http:
        for path, text in (("/ops", "ack"), ("/ops", "resolved"), ("/ops/disk?status=resolved", "resolved")):
            assert (await post(http, path, text, reply_to=alert.id))[0] == 200
    assert [message.reply_to for message in await story.room.history(3)] == [alert.id] * 3
    (state,) = (await story.room.open_items()).alerts.values()
    assert (state.message.id, state.acknowledgement, state.resolution) == (alert.id, None, None)


async def test_replies(app_bus: AppBus, story: Story) -> None:
    token, first = story.add_token("bot", read={"ops": story.room.id}), await story.room.send("hello")
    async with serve_gateway(app_bus, token) as http:
        body = json.dumps({"topic": "ops", "message": "hi", "reply_to": first.id})
        receipts = [
            json.loads((await post(http, "/ops", "hi", **{"Reply-To": first.id, "Idempotency-Key": "a"}))[1]),
            *[json.loads((await post(http, path, body))[1]) for path in ("/", "/ops")],
            json.loads((await post(http, f"/ops?reply_to={first.id}", "hi"))[1]),
        ]
        assert (await post(http, "/ops", "hi", **{"Idempotency-Key": "a"}))[0] == 422
        async with http.get("/ops/json?poll=1") as response:
            hello, *events = map(json.loads, (await response.text()).splitlines())
        assert (hello["id"], hello["message_id"], hello.keys() & {"bot", "source"}) == (str(first), first.id, set())
        for receipt, event, message in zip(receipts, events, await story.room.history(4), strict=True):
            fields = {"message": "hi", "message_id": message.id, "reply_to": first.id, "bot": True, "source": "bot"}
            assert fields.items() <= receipt.items()
            assert fields.items() <= event.items()
        receipt = json.loads((await post(http, "/ops?reply-to=17.0", "hi"))[1])
        assert (receipt["message"], "reply_to" in receipt) == ("hi\nignored reply_to (not a message_id): 17.0", False)


async def test_subscriber_that_answers_itself_is_cut_off(app_bus: AppBus, story: Story) -> None:
    await story.room.send("hello")
    token = story.add_token("bot", read={"ops": story.room.id})
    async with serve_gateway(app_bus, token) as http, http.get("/ops/json?since=all") as stream:
        await stream.content.readline()
        for status in (200, 200, 200, 200, 200, 422):
            event = json.loads(await stream.content.readline())
            assert (await post(http, "/ops", "hi", reply_to=event["message_id"]))[0] == status


@pytest.mark.root
async def test_javascript_bot_resumes(app_bus: AppBus, story: Story) -> None:
    token, connections = story.add_token("bot", read={"ops": story.room.id}), list[asyncio.StreamWriter]()
    replies = (message async for message in story.messages if message.reply_to)

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.append(writer)
        while data := await reader.read(2**16):
            writer.write(data)

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        upstream = await asyncio.open_connection(url.host, url.port)
        await asyncio.gather(copy(reader, upstream[1]), copy(upstream[0], writer), return_exceptions=True)

    await story.room.send("/echo too early")
    async with serve_gateway(app_bus, token) as http, await asyncio.start_server(relay, "127.0.0.1") as proxy:
        url = (await http.get("/v1/health")).url
        arguments = ROOT / "examples/bot.mjs", f"http://127.0.0.1:{proxy.sockets[0].getsockname()[1]}/ops"
        bot = await asyncio.create_subprocess_exec("node", *arguments, env=os.environ | {"TOKEN": token}, stdout=PIPE)
        try:
            assert bot.stdout is not None
            assert await bot.stdout.readline()
            for text in ("één", "while disconnected"):
                await story.room.send("/echo a bot", bot_depth=1)
                sent = await story.room.send(f"/Echo {text}")
                reply = await anext(replies)
                assert (reply.text, reply.reply_to) == (f"ada said: {text}", sent.id)
                for connection in connections:
                    connection.close()
        finally:
            bot.kill()
            await bot.wait()


@pytest.mark.root
@pytest.mark.parametrize("proxy", ["caddy", "nginx"])
async def test_behind_a_proxy(app_bus: AppBus, story: Story, tmp_path: Path, proxy: str) -> None:
    key = {"Idempotency-Key": "run 8"}
    with ExitStack() as stack:
        site = Site(tmp_path, stack)
        headers = {"Authorization": f"Bearer {story.token}"}
        connector = aiohttp.TCPConnector(ssl=False)
        async with aiohttp.ClientSession(URL(site.url).origin(), connector=connector, headers=headers) as public:
            async with serve_gateway(app_bus, story.token) as http:
                site.http_port = (await http.head("/v1/health")).url.port or 0
                site.caddy() if proxy == "caddy" else site.nginx(read_timeout=1)
                request = post(public, f"/bus{ASK}", **key)
                question = await story.question()
                if proxy == "nginx":
                    assert (await request)[0] == 504
                    request = post(public, f"/bus{ASK}", **key)
                await question.reply("approve")
                while (response := await request)[0] == 504 and proxy == "nginx":  # a slow machine needs over a second
                    request = post(public, f"/bus{ASK}", **key)
                assert response == (200, "approved")
                request = post(public, f"/bus{ASK}")
                await story.question()
            assert (await request)[0] in {502, 504}  # the gateway has stopped
