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

from tests.support.broker.harness import (
    ROOM,
    TIMEOUT,
    Member,
    MemberConnection,
    can_connect,
    connect_options,
    login_of,
    try_login,
)
from tests.support.broker.privileged import PrivilegedHarness, privileged_harness
from unibus.crypto.nkeys import SigningKey
from unibus.model import subjects
from unibus.server.broker.auth import callout_protocol, nats_jwt
from unibus.server.broker.auth.permissions import Permissions
from unibus.server.broker.process.config import AUTH_TIMEOUT, MEMBER_ACCOUNT
from unibus.server.broker.settings.keys import BrokerKeys

pytestmark = pytest.mark.deadlines("real")

NOW = 1_800_000_000
REJECTED = "-ERR 'Authorization Violation'"
DECISION_TIMEOUT = AUTH_TIMEOUT * 0.75  # after this the daemon rejects a stalled login by itself
EMPTY_ALLOW_LISTS: Mapping[str, object] = {"pub": {"allow": []}, "sub": {"allow": []}}


@pytest.fixture
async def bus(tmp_path: Path) -> AsyncIterator[PrivilegedHarness]:
    async with privileged_harness(tmp_path) as bus:
        yield bus


@dataclass
class CalloutInterceptor:
    """Intercepts callout traffic in the AUTH account while the daemon's policy is blocked."""

    bus: PrivilegedHarness
    server: str
    requests: asyncio.Queue[Msg] = field(default_factory=asyncio.Queue)
    responses: asyncio.Queue[bytes] = field(default_factory=asyncio.Queue)

    async def on_message(self, message: Msg) -> None:
        if message.subject == callout_protocol.SUBJECT:
            self.requests.put_nowait(message)
        elif message.data.startswith(b"xkv1"):
            self.responses.put_nowait(message.data)

    async def next_request(self) -> tuple[Msg, callout_protocol.LoginAttempt]:
        """Return the next request and its decoded login attempt, once the daemon has registered the login too.

        The daemon would disconnect a client that is admitted before that.
        """
        async with asyncio.timeout(TIMEOUT):
            message = await self.requests.get()
            await self.bus.harness.policy.calls.get()
        server_xkey = (message.headers or {})[callout_protocol.XKEY_HEADER]
        return message, callout_protocol.decode_request(message.data, server_xkey, self.bus.keys, self.server, 0)

    def encrypt(self, response: str, attempt: callout_protocol.LoginAttempt) -> bytes:
        """Encrypt a response as the daemon would."""
        return callout_protocol.encrypt_response(response, attempt.server_xkey, self.bus.keys.curve, os.urandom(24))


@asynccontextmanager
async def intercept_callouts(bus: PrivilegedHarness) -> AsyncIterator[CalloutInterceptor]:
    async with bus.connect_as(bus.keys.auth) as client:
        interceptor = CalloutInterceptor(bus, await server_id(bus.harness.broker.client_port))
        await client.subscribe(">", cb=interceptor.on_message)
        await client.flush()
        yield interceptor


async def server_id(port: int) -> str:
    """Read the server's id (`N…`) from its INFO."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    info = json.loads((await reader.readline()).removeprefix(b"INFO "))
    writer.close()
    await writer.wait_closed()
    return str(info["server_id"])


async def early_verdict(connecting: asyncio.Task[str]) -> str:
    """Await the verdict before the daemon's own timeout, so that it must stem from the injected response."""
    async with asyncio.timeout(DECISION_TIMEOUT / 2):
        return await connecting


Forge = Callable[[callout_protocol.LoginAttempt, BrokerKeys], str]
ALL = Permissions((">",), (">",))
FORGERIES: Mapping[str, Forge] = {
    "another issuer": lambda attempt, _: callout_protocol.build_approval(
        attempt, ALL, BrokerKeys.generate(os.urandom), NOW
    ),
    "another connection": lambda attempt, keys: callout_protocol.build_approval(
        replace(attempt, ephemeral_nkey=Member().user), ALL, keys, NOW
    ),
    "another server": lambda attempt, keys: callout_protocol.build_approval(
        replace(attempt, server_id=SigningKey.from_seed(os.urandom(32), "N").public), ALL, keys, NOW
    ),
    "a rejection": lambda attempt, keys: callout_protocol.build_rejection(attempt, "no", keys, NOW),
    "no token": lambda _attempt, _keys: "e30.e30.e30",
}


@pytest.mark.parametrize("forgery", FORGERIES)
async def test_forged_response_is_rejected(bus: PrivilegedHarness, forgery: str) -> None:
    member = bus.harness.member(ROOM)
    bus.harness.policy.gate.clear()
    async with intercept_callouts(bus) as interceptor:
        connecting = asyncio.create_task(try_login(bus.harness.broker.client_port, login_of(member)))
        message, attempt = await interceptor.next_request()
        await message.respond(interceptor.encrypt(FORGERIES[forgery](attempt, bus.keys), attempt))
        assert await early_verdict(connecting) == REJECTED
    bus.harness.policy.gate.set()


async def test_valid_injected_response_is_accepted(bus: PrivilegedHarness) -> None:
    """The control case for the forgeries."""
    bus.harness.policy.gate.clear()
    async with intercept_callouts(bus) as interceptor:
        connecting = asyncio.create_task(try_login(bus.harness.broker.client_port, login_of(bus.harness.member(ROOM))))
        message, attempt = await interceptor.next_request()
        await message.respond(
            interceptor.encrypt(callout_protocol.build_approval(attempt, ALL, bus.keys, NOW), attempt)
        )
        assert await early_verdict(connecting) == "PONG"
    bus.harness.policy.gate.set()


async def test_replayed_response_is_rejected(bus: PrivilegedHarness) -> None:
    alice, mallory = bus.harness.member(ROOM), bus.harness.member(ROOM)
    async with intercept_callouts(bus) as interceptor:
        assert await can_connect(bus.harness, alice)
        await interceptor.next_request()
        async with asyncio.timeout(TIMEOUT):
            recorded = await interceptor.responses.get()
        bus.harness.policy.gate.clear()
        for member in (mallory, alice):
            connecting = asyncio.create_task(try_login(bus.harness.broker.client_port, login_of(member)))
            message, _ = await interceptor.next_request()
            await message.respond(recorded)
            assert await early_verdict(connecting) == REJECTED
    bus.harness.policy.gate.set()


async def test_empty_allow_list_would_allow_everything(bus: PrivilegedHarness) -> None:
    assert (
        await count_violations(
            bus, lambda attempt: callout_protocol.build_approval(attempt, Permissions((), ()), bus.keys, NOW)
        )
        == 2
    )
    assert await count_violations(bus, lambda attempt: approval_with(attempt, EMPTY_ALLOW_LISTS, bus.keys)) == 0


async def count_violations(bus: PrivilegedHarness, response: Callable[[callout_protocol.LoginAttempt], str]) -> int:
    """Log in with the given response, publish and subscribe once, and count the permission violations."""
    bus.harness.policy.gate.clear()
    connection = MemberConnection(bus.harness.member())
    async with intercept_callouts(bus) as interceptor:
        connecting = asyncio.create_task(connection.open(bus.harness.broker.client_port, None))
        message, attempt = await interceptor.next_request()
        await message.respond(interceptor.encrypt(response(attempt), attempt))
        await connecting
    try:
        await connection.client.publish("anything", b"")
        await connection.client.subscribe("anything.else")
        for _ in range(3):  # errors from one round trip are dispatched by the end of the next
            await connection.client.flush()
        return connection.errors.qsize()
    finally:
        await connection.client.close()
        bus.harness.policy.gate.set()


def approval_with(attempt: callout_protocol.LoginAttempt, permissions: Mapping[str, object], keys: BrokerKeys) -> str:
    """Build an approval with raw permission claims."""
    nats = {"type": "user", "version": 2, "subs": -1, "data": -1, "payload": -1, **permissions}
    user = {"iat": NOW, "sub": attempt.ephemeral_nkey, "aud": MEMBER_ACCOUNT, "name": "x", "nats": nats}
    verdict = {"type": "authorization_response", "version": 2, "jwt": nats_jwt.sign(user, keys.issuer)}
    return nats_jwt.sign(
        {"iat": NOW, "sub": attempt.ephemeral_nkey, "aud": attempt.server_id, "nats": verdict}, keys.issuer
    )


def self_issued_jwt(member: Member, account: str, issuer: SigningKey, **claims: object) -> str:
    """Build a JWT that grants `member` everything in `account`."""
    nats = {"type": "user", "version": 2, "pub": {"allow": [">"]}, "sub": {"allow": [">"]}, "subs": -1, "data": -1}
    return nats_jwt.sign(
        {"iat": NOW, "sub": member.key.public, "aud": account, "name": "me", "nats": nats, **claims}, issuer
    )


@pytest.mark.parametrize("account", ["BUS", "CORE", "AUTH", "SYS", "$SYS", "$G"])
@pytest.mark.parametrize("signed_by", ["an account of its own", "itself"])
async def test_self_issued_jwt_is_rejected(bus: PrivilegedHarness, account: str, signed_by: str) -> None:
    for member in (Member(), bus.harness.member(ROOM)):
        issuer = SigningKey.from_seed(os.urandom(32), "A") if signed_by == "an account of its own" else member.key
        tokens = [
            self_issued_jwt(member, account, issuer),
            self_issued_jwt(member, account, issuer, issuer_account=bus.keys.issuer.public),
        ]
        for token in tokens:
            for extra in ({}, {"nkey": bus.keys.core.public}, {"user": "member"}):

                def login(nonce: str, token: str = token, extra: Mapping[str, str] = extra) -> Mapping[str, object]:
                    return {"jwt": token, "sig": connect_options(member, nonce)["sig"], **extra}  # noqa: B023 - used in this iteration

                assert await try_login(bus.harness.broker.client_port, login) == REJECTED


async def test_extra_jwt_grants_nothing(bus: PrivilegedHarness) -> None:
    alice, bob = bus.harness.member(ROOM), bus.harness.member(ROOM)
    token = self_issued_jwt(alice, "CORE", SigningKey.from_seed(os.urandom(32), "A"))
    port = bus.harness.broker.client_port
    publish = f"PUB {bob.sender()} 1\r\nx\r\nPUB $JS.API.STREAM.DELETE.{subjects.STREAM} 0\r\n\r\nPING\r\n".encode()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        async with asyncio.timeout(TIMEOUT):
            nonce = json.loads((await reader.readline()).removeprefix(b"INFO "))["nonce"]
            options = {"verbose": False, "pedantic": False, "lang": "x", "version": "1", "protocol": 1, "jwt": token}
            writer.write(
                b"CONNECT " + json.dumps({**options, **connect_options(alice, nonce)}).encode() + b"\r\n" + publish
            )
            lines = [line async for line in until_pong(reader)]
    finally:
        writer.close()
        await writer.wait_closed()
    assert sum(b"Permissions Violation for Publish" in line for line in lines) == 2
    async with bus.harness.connect(bob) as bob_conn:
        assert (await bob_conn.publish())["seq"] == 1


async def until_pong(reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
    while (line := await reader.readline()) != b"PONG\r\n":
        assert line, "the server closed the connection"
        yield line
