"""Forged and replayed callout responses, and self-issued JWTs, which nats-server must reject.

The tests hold the broker's keys, so they can respond in place of the daemon.
"""

import asyncio
import json
import os
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest
from nats.aio.msg import Msg

from tests.integration.server.broker.stage import (
    ROOM,
    WAIT,
    Connection,
    Member,
    can_connect,
    login_of,
    shake_hands,
    signed,
)
from tests.integration.server.broker.watched import Watched, watched
from unibus.crypto.nkeys import SigningKey
from unibus.model import subjects
from unibus.server.broker.auth import callout_protocol, nats_jwt
from unibus.server.broker.auth.permissions import Permissions
from unibus.server.broker.keys import BusKeys
from unibus.server.broker.process.config import AUTH_TIMEOUT, MEMBERS

NOW = 1_800_000_000
REFUSED = "-ERR 'Authorization Violation'"
DECIDE_WITHIN = AUTH_TIMEOUT * 0.75  # after this the daemon rejects a stalled login by itself
NOTHING: Mapping[str, object] = {"pub": {"allow": []}, "sub": {"allow": []}}


@pytest.fixture
async def bus(tmp_path: Path) -> AsyncIterator[Watched]:
    async with watched(tmp_path) as bus:
        yield bus


@dataclass
class Place:
    """Intercepts callout traffic in the AUTH account while the daemon's policy is blocked."""

    bus: Watched
    server: str
    asked: asyncio.Queue[Msg] = field(default_factory=asyncio.Queue)
    answers: asyncio.Queue[bytes] = field(default_factory=asyncio.Queue)

    async def hear(self, message: Msg) -> None:
        if message.subject == callout_protocol.SUBJECT:
            self.asked.put_nowait(message)
        elif message.data.startswith(b"xkv1"):
            self.answers.put_nowait(message.data)

    async def question(self) -> tuple[Msg, callout_protocol.Attempt]:
        """Return the next request and its decoded login attempt."""
        async with asyncio.timeout(WAIT):
            message = await self.asked.get()
        reply_to = (message.headers or {})[callout_protocol.XKEY_HEADER]
        return message, callout_protocol.read_request(message.data, reply_to, self.bus.keys, self.server, 0)

    def sealed(self, answer: str, attempt: callout_protocol.Attempt) -> bytes:
        """Encrypt a response as the daemon would."""
        return callout_protocol.seal(answer, attempt.reply_to, self.bus.keys.curve, os.urandom(24))


@asynccontextmanager
async def in_the_daemons_place(bus: Watched) -> AsyncIterator[Place]:
    async with bus.inside(bus.keys.auth) as client:
        place = Place(bus, await server_id(bus.stage.plane.client_port))
        await client.subscribe(">", cb=place.hear)
        await client.flush()
        yield place


async def server_id(port: int) -> str:
    """Read the server's id (`N…`) from its INFO."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    info = json.loads((await reader.readline()).removeprefix(b"INFO "))
    writer.close()
    await writer.wait_closed()
    return str(info["server_id"])


async def soon(entering: asyncio.Task[str]) -> str:
    """Await the verdict before the daemon's own timeout, so that it must stem from the injected response."""
    async with asyncio.timeout(DECIDE_WITHIN / 2):
        return await entering


Forge = Callable[[callout_protocol.Attempt, BusKeys], str]
ALL = Permissions((">",), (">",))
FORGERIES: Mapping[str, Forge] = {
    "another issuer": lambda attempt, _: callout_protocol.approval(attempt, ALL, BusKeys.generate(os.urandom), NOW),
    "another connection": lambda attempt, keys: callout_protocol.approval(
        replace(attempt, one_time=Member().user), ALL, keys, NOW
    ),
    "another server": lambda attempt, keys: callout_protocol.approval(
        replace(attempt, server=SigningKey.from_seed(os.urandom(32), "N").public), ALL, keys, NOW
    ),
    "a refusal": lambda attempt, keys: callout_protocol.refusal(attempt, "no", keys, NOW),
    "no token": lambda _attempt, _keys: "e30.e30.e30",
}


@pytest.mark.parametrize("forgery", FORGERIES)
async def test_an_answer_that_is_not_the_daemons_to_this_question_lets_nobody_in(bus: Watched, forgery: str) -> None:
    member = bus.stage.member(ROOM)
    bus.stage.policy.gate.clear()
    async with in_the_daemons_place(bus) as place:
        entering = asyncio.create_task(shake_hands(bus.stage.plane.client_port, login_of(member)))
        message, attempt = await place.question()
        await message.respond(place.sealed(FORGERIES[forgery](attempt, bus.keys), attempt))
        assert await soon(entering) == REFUSED
    bus.stage.policy.gate.set()


async def test_the_right_answer_from_the_daemons_place_is_taken(bus: Watched) -> None:
    """The control case for the forgeries."""
    bus.stage.policy.gate.clear()
    async with in_the_daemons_place(bus) as place:
        entering = asyncio.create_task(shake_hands(bus.stage.plane.client_port, login_of(bus.stage.member(ROOM))))
        message, attempt = await place.question()
        await message.respond(place.sealed(callout_protocol.approval(attempt, ALL, bus.keys, NOW), attempt))
        assert await soon(entering) == "PONG"
    bus.stage.policy.gate.set()


async def test_an_answer_that_was_given_before_lets_nobody_in(bus: Watched) -> None:
    alice, mallory = bus.stage.member(ROOM), bus.stage.member(ROOM)
    async with in_the_daemons_place(bus) as place:
        assert await can_connect(bus.stage, alice)
        await place.question()
        async with asyncio.timeout(WAIT):
            recorded = await place.answers.get()
        bus.stage.policy.gate.clear()
        for who in (mallory, alice):
            entering = asyncio.create_task(shake_hands(bus.stage.plane.client_port, login_of(who)))
            message, _ = await place.question()
            await message.respond(recorded)
            assert await soon(entering) == REFUSED
    bus.stage.policy.gate.set()


async def test_nothing_allowed_is_nothing_and_an_empty_list_would_be_everything(bus: Watched) -> None:
    assert await touch(bus, lambda attempt: callout_protocol.approval(attempt, Permissions((), ()), bus.keys, NOW)) == 2
    assert await touch(bus, lambda attempt: approval_with(attempt, NOTHING, bus.keys)) == 0


async def touch(bus: Watched, answer: Callable[[callout_protocol.Attempt], str]) -> int:
    """Log in with the given response, publish and subscribe once, and count the permission violations."""
    bus.stage.policy.gate.clear()
    connection = Connection(bus.stage.member())
    async with in_the_daemons_place(bus) as place:
        entering = asyncio.create_task(connection.open(bus.stage.plane.client_port, None))
        message, attempt = await place.question()
        await message.respond(place.sealed(answer(attempt), attempt))
        await entering
    try:
        await connection.client.publish("anything", b"")
        await connection.client.subscribe("anything.else")
        for _ in range(3):  # errors from one round trip are dispatched by the end of the next
            await connection.client.flush()
        return connection.complaints.qsize()
    finally:
        await connection.client.close()
        bus.stage.policy.gate.set()


def approval_with(attempt: callout_protocol.Attempt, permissions: Mapping[str, object], keys: BusKeys) -> str:
    """Build an approval with raw permission claims."""
    nats = {"type": "user", "version": 2, "subs": -1, "data": -1, "payload": -1, **permissions}
    user = {"iat": NOW, "sub": attempt.one_time, "aud": MEMBERS, "name": "x", "nats": nats}
    verdict = {"type": "authorization_response", "version": 2, "jwt": nats_jwt.sign(user, keys.issuer)}
    return nats_jwt.sign({"iat": NOW, "sub": attempt.one_time, "aud": attempt.server, "nats": verdict}, keys.issuer)


def own_token(member: Member, account: str, issuer: SigningKey, **claims: object) -> str:
    """Build a JWT that grants `member` everything in `account`."""
    nats = {"type": "user", "version": 2, "pub": {"allow": [">"]}, "sub": {"allow": [">"]}, "subs": -1, "data": -1}
    return nats_jwt.sign({"iat": NOW, "sub": member.user, "aud": account, "name": "me", "nats": nats, **claims}, issuer)


@pytest.mark.parametrize("account", ["BUS", "CORE", "AUTH", "SYS", "$SYS", "$G"])
@pytest.mark.parametrize("signed_by", ["an account of its own", "itself"])
async def test_a_token_of_ones_own_opens_no_account(bus: Watched, account: str, signed_by: str) -> None:
    for member in (Member(), bus.stage.member(ROOM)):
        own = SigningKey.from_seed(os.urandom(32), "A") if signed_by == "an account of its own" else member.key
        tokens = [
            own_token(member, account, own),
            own_token(member, account, own, issuer_account=bus.keys.issuer.public),
        ]
        for token in tokens:
            for extra in ({}, {"nkey": bus.keys.core.public}, {"user": "member"}):

                def login(nonce: str, token: str = token, extra: Mapping[str, str] = extra) -> Mapping[str, object]:
                    return {"jwt": token, "sig": signed(member, nonce)["sig"], **extra}  # noqa: B023 - used in this iteration

                assert await shake_hands(bus.stage.plane.client_port, login) == REFUSED


async def test_a_member_who_brings_a_token_besides_gets_what_a_member_gets(bus: Watched) -> None:
    alice, bob = bus.stage.member(ROOM), bus.stage.member(ROOM)
    token = own_token(alice, "CORE", SigningKey.from_seed(os.urandom(32), "A"))
    port = bus.stage.plane.client_port
    publish = f"PUB {bob.sender()} 1\r\nx\r\nPUB $JS.API.STREAM.DELETE.{subjects.STREAM} 0\r\n\r\nPING\r\n".encode()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        async with asyncio.timeout(WAIT):
            nonce = json.loads((await reader.readline()).removeprefix(b"INFO "))["nonce"]
            told = {"verbose": False, "pedantic": False, "lang": "x", "version": "1", "protocol": 1, "jwt": token}
            writer.write(b"CONNECT " + json.dumps({**told, **signed(alice, nonce)}).encode() + b"\r\n" + publish)
            said = [line async for line in until_pong(reader)]
    finally:
        writer.close()
        await writer.wait_closed()
    assert sum(b"Permissions Violation for Publish" in line for line in said) == 2
    async with bus.stage.connect(bob) as b:
        assert (await b.publish())["seq"] == 1


async def until_pong(reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
    while (line := await reader.readline()) != b"PONG\r\n":
        assert line, "the server closed the connection"
        yield line
