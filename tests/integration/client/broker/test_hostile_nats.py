"""A hostile or broken broker can neither obtain signatures nor make the client hang."""

import asyncio
import base64
import json
from collections.abc import AsyncIterator, Sequence

import pytest
from aiohttp import web

from tests.integration.client.hostile import DEADLINE, Server, always
from tests.support.builders import identity
from tests.support.internals import context_of
from unibus import connect
from unibus.client._sending.outbox import Outbox
from unibus.client._sending.sealer import Seal
from unibus.crypto.frames import MESSAGES, Purpose
from unibus.errors import BrokerUnavailableError, UnibusError, UnknownUserError, VerificationError

BOB = identity("bob")


class FakeNats:
    """Sends INFO with a chosen nonce, records CONNECT messages, and never replies."""

    def __init__(self) -> None:
        self.nonce = "an-honest-nonce"
        self.connects: asyncio.Queue[dict[str, object]] = asyncio.Queue()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        info = {
            "server_id": "N",
            "version": "2.15.1",
            "max_payload": 1048576,
            "headers": True,
            "auth_required": True,
            "nonce": self.nonce,
        }
        writer.write(f"INFO {json.dumps(info)}\r\n".encode())
        try:
            while line := await reader.readline():
                if line.startswith(b"CONNECT "):
                    self.connects.put_nowait(json.loads(line.removeprefix(b"CONNECT ")))
        except ConnectionError:
            pass
        finally:
            writer.close()


@pytest.fixture
async def fake(server: Server) -> AsyncIterator[FakeNats]:
    """A fake broker on the advertised NATS port."""
    fake = FakeNats()
    async with await asyncio.start_server(fake.serve, "127.0.0.1", 0) as listening:
        server.nats_port = listening.sockets[0].getsockname()[1]
        yield fake


def signing_input(payload: bytes) -> str:
    """Build a record's JWS signing input. A signature over it would allow impersonation."""
    header = {"alg": "EdDSA", "kid": BOB.user, "typ": "unibus-record+jws"}
    parts = (json.dumps(header).encode(), payload)
    return ".".join(base64.urlsafe_b64encode(part).rstrip(b"=").decode() for part in parts)


@pytest.mark.parametrize(
    "nonce",
    [
        signing_input(b'{"type":"user.revoke"}'),
        '"@method": POST\n"@target-uri": http://here/',
        "",
        "n" * 500,
        "nonce é",
    ],
    ids=["record", "request", "empty", "long", "foreign"],
)
async def test_nothing_but_a_nonce_is_signed_for_a_server(server: Server, fake: FakeNats, nonce: str) -> None:
    fake.nonce = nonce
    async with asyncio.timeout(10), connect(server.url, BOB) as bus:
        with pytest.raises(VerificationError, match="not a nonce"):
            await context_of(bus).link.connection()
    assert fake.connects.empty()


async def test_a_nonce_is_signed_and_the_seed_is_not_shown(server: Server, fake: FakeNats) -> None:
    async with asyncio.timeout(10), connect(server.url, BOB) as bus:
        context_of(bus).link.start()
        said = await fake.connects.get()
    assert said["nkey"] == BOB.nats_login(bus.id).key.public
    assert base64.b64decode(str(said["sig"])) == BOB.nats_login(bus.id).key.sign(b"an-honest-nonce")
    assert BOB.seed not in json.dumps(said)
    assert BOB.nats_login(bus.id).seed not in json.dumps(said)


def seal(
    messages: Sequence[bytes],
    purpose: Purpose = MESSAGES,
    *,
    reader: bytes | None = None,
    sent_at: int | None = None,
) -> bytes:
    told = messages, purpose, reader, sent_at
    raise AssertionError(f"nothing may be sealed without a connection: {told}")


async def prepare(_doubt: bool) -> Seal:
    return seal


async def test_a_message_fails_at_its_deadline_while_there_is_no_bus(server: Server) -> None:
    async with asyncio.timeout(10), connect(server.url, BOB) as bus:
        outbox = Outbox(context_of(bus).link, "a" * 26, BOB.user, prepare, lambda: None, deadline=0.3)
        try:
            sent = [outbox.post(b"one"), outbox.post(b"two")]
            for one in sent:
                with pytest.raises(BrokerUnavailableError, match=r"within 0\.3 s"):
                    await one
            with pytest.raises(BrokerUnavailableError):
                await outbox.drain()
            await outbox.drain()
            with pytest.raises(BrokerUnavailableError):
                await outbox.post(b"three")
        finally:
            await outbox.close()


async def test_each_message_has_a_deadline_of_its_own(server: Server) -> None:
    async with asyncio.timeout(20), connect(server.url, BOB) as bus:
        outbox = Outbox(context_of(bus).link, "a" * 26, BOB.user, prepare, lambda: None, deadline=2.0)
        try:
            first = asyncio.ensure_future(outbox.post(b"one"))
            await asyncio.sleep(1.5)  # stagger the two timeouts
            second = asyncio.ensure_future(outbox.post(b"two"))
            over, _ = await asyncio.wait({first, second}, return_when=asyncio.FIRST_COMPLETED)
            assert over == {first}
            for one in (first, second):
                with pytest.raises(BrokerUnavailableError, match=r"within 2 s"):
                    await one
        finally:
            await outbox.close()


async def test_what_was_not_sent_at_the_end_fails(server: Server, plans: str) -> None:
    async with asyncio.timeout(10), connect(server.url, BOB) as bus:
        room = await bus.room("plans")
        assert room.id == plans
        sent = room.send_nowait("too late")
    with pytest.raises(BrokerUnavailableError, match="closed"):
        await sent
    with pytest.raises(BrokerUnavailableError, match="closed"):
        room.send_nowait("even later")


@pytest.mark.parametrize(
    ("status", "code", "kind"),
    [(403, "unknown-user", UnknownUserError), (403, "wrong-bus", UnibusError)],
)
async def test_a_link_ends_with_why_it_may_not_come_back(
    server: Server, status: int, code: str, kind: type[UnibusError]
) -> None:
    async with asyncio.timeout(10), connect(server.url, BOB) as bus:
        body = f'{{"type":"urn:unibus:problem:{code}"}}'.encode()
        server.answers["/v1/directory/records"] = always(status, body)
        with pytest.raises(kind):
            await context_of(bus).link.connection()


async def test_a_link_outlives_a_clock_that_is_wrong_for_a_while(server: Server, fake: FakeNats) -> None:
    """A host without a clock battery has the wrong time until NTP corrects it."""
    there, server.nats_port = server.nats_port, 1
    async with asyncio.timeout(10), connect(server.url, BOB) as bus:
        asked = asyncio.Event()

        async def refuse(_request: web.Request) -> web.Response:
            asked.set()
            return web.Response(status=401, body=b'{"type":"urn:unibus:problem:signature-stale"}')

        server.answers["/v1/directory/records"] = refuse
        context_of(bus).link.start()
        await asked.wait()
        server.answers.clear()
        server.nats_port = there
        assert (await fake.connects.get())["nkey"] == BOB.nats_login(bus.id).key.public


async def test_a_link_ends_when_what_says_where_the_bus_is_makes_no_sense(server: Server) -> None:
    async with asyncio.timeout(10), connect(server.url, BOB) as bus:
        server.answers["/v1/bus"] = always(200, b"hello")
        with pytest.raises(VerificationError):
            await context_of(bus).link.connection()


@pytest.mark.parametrize("greeting", [b"INFO []\r\n", b"INFO " + bytes(200_000)], ids=lambda said: str(said[:9]))
async def test_a_link_outlives_a_greeting_that_is_none(server: Server, greeting: bytes) -> None:
    came: asyncio.Queue[None] = asyncio.Queue()

    async def greet(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        came.put_nowait(None)
        writer.write(greeting)
        writer.close()

    async with await asyncio.start_server(greet, "127.0.0.1", 0) as listening:
        server.nats_port = listening.sockets[0].getsockname()[1]
        async with asyncio.timeout(20), connect(server.url, BOB) as bus:
            context_of(bus).link.start()
            for _ in range(2):
                await came.get()


@pytest.mark.parametrize("status", [429, 500, 502, 503])
async def test_a_link_outlives_a_control_plane_that_stumbles(server: Server, fake: FakeNats, status: int) -> None:
    async with asyncio.timeout(20), connect(server.url, BOB, timeout=DEADLINE) as bus:
        asked: asyncio.Queue[str] = asyncio.Queue()

        async def stumble(request: web.Request) -> web.Response:
            asked.put_nowait(request.path)
            return web.Response(status=status)

        server.answers["/v1/bus"] = stumble
        context_of(bus).link.start()
        for _ in range(3):
            await asked.get()
        assert fake.connects.empty()
        server.answers.clear()
        assert (await fake.connects.get())["nkey"] == BOB.nats_login(bus.id).key.public


async def test_a_connection_that_ends_while_signals_are_subscribed_to_is_replaced_at_once(
    server: Server, plans: str
) -> None:
    cut = asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b'INFO {"server_id":"N","version":"2.15.1","max_payload":1048576,"headers":true,"nonce":"n"}\r\n')
        subscribed = False
        try:
            while line := await reader.readline():
                subscribed = subscribed or line.startswith(f"SUB room.{plans}.sig".encode())
                if line == b"PING\r\n" and subscribed and not cut.is_set():
                    cut.set()
                    break
                if line == b"PING\r\n":
                    writer.write(b"PONG\r\n")
        except ConnectionError:
            pass
        finally:
            writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as listening, connect(server.url, BOB) as bus:
        server.nats_port = listening.sockets[0].getsockname()[1]
        room = await bus.room(plans)
        async with asyncio.timeout(20):
            await room.listen()
        assert cut.is_set()
