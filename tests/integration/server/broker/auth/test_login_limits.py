"""Per-address limits on logins and on their log lines."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Protocol

import nats.errors
import pytest
from nacl.public import Box, PrivateKey, PublicKey

from tests.integration.server.broker.stage import ROOM, Logbook, Member, TablePolicy, signed
from tests.integration.server.broker.watched import watched
from unibus.crypto.nkeys import SigningKey, decode_public, encode_public
from unibus.errors import UnibusError
from unibus.server.broker.auth import callout_protocol, nats_jwt
from unibus.server.broker.auth.authorizer import LOGIN_BURST, LOGIN_RATE, LoginAuthorizer
from unibus.server.broker.auth.callout import Callout, CalloutCodec
from unibus.server.broker.auth.login_log import LoginLog
from unibus.server.broker.connections.registry import Registry
from unibus.server.broker.connections.traffic import Pace
from unibus.server.broker.keys import BusKeys
from unibus.server.broker.options import BrokerOptions
from unibus.server.services.log_throttle import ACTOR_AT_ONCE, WITHIN

NOW, NONCE = 1_800_000_000, "the server's nonce"
SERVER, CURVE = SigningKey.from_seed(b"n" * 32, "N"), PrivateKey(b"x" * 32)
XKEY = {callout_protocol.XKEY_HEADER: encode_public("X", bytes(CURVE.public_key))}
STRANGER, OTHER, LOOPBACK = "203.0.113.7", "203.0.113.8", "127.0.0.1"


def question(keys: BusKeys, member: Member, cid: int, host: str) -> bytes:
    """Build the callout request for a client at `host`."""
    claims = {
        "aud": "nats-authorization-request",
        "sub": keys.issuer.public,
        "exp": NOW + 2,
        "nats": {
            "server_id": {"id": SERVER.public},
            "user_nkey": member.user,
            "client_info": {"id": cid, "host": host, "kind": "Client", "type": "nats", "nonce": NONCE},
            "connect_opts": dict(signed(member, NONCE)),
        },
    }
    box = Box(CURVE, PublicKey(decode_public(keys.curve_public, "X")))
    return b"xkv1" + box.encrypt(nats_jwt.sign(claims, SERVER).encode())


class Ask(Protocol):
    """Sends a callout request and returns its outcome: "ok" or an error code."""

    async def __call__(self, member: Member, cid: int, host: str = STRANGER, within: float = 5) -> str: ...


@asynccontextmanager
async def answering(
    data_dir: Path, policy: TablePolicy, monotonic: Callable[[], float], log: Logbook | None = None
) -> AsyncIterator[Ask]:
    """Run a callout service to which the test sends requests directly."""
    outcomes: list[str] = []

    def decided(_user: str, _host: str, error: UnibusError | None) -> None:
        outcomes.append(error.code if error else "ok")

    async with watched(data_dir) as bus, bus.inside(bus.keys.system) as client:

        async def ask(member: Member, cid: int, host: str = STRANGER, within: float = 5) -> str:
            await client.request(
                callout_protocol.SUBJECT, question(bus.keys, member, cid, host), headers=XKEY, timeout=within
            )
            return outcomes[-1]

        # Only the server may publish callout requests in AUTH, so this service runs in the system account.
        logins = LoginLog((log or Logbook()).logger, decided, monotonic)
        authorizer = LoginAuthorizer(
            BrokerOptions(data_dir),
            policy,
            Registry(),
            Pace(),
            logins,
            lambda _user: False,
            lambda _user: asyncio.sleep(0),
            monotonic,
        )
        callout = Callout(CalloutCodec(bus.keys, SERVER.public, clock=lambda: NOW), authorizer, logins, monotonic)
        await callout.start(client)
        try:
            yield ask
        finally:
            await callout.close()


async def test_logins_from_one_address_have_a_rate(tmp_path: Path) -> None:
    policy, alice, now = TablePolicy(), Member(), 100.0
    policy.rooms[alice.user] = {ROOM}
    async with answering(tmp_path, policy, lambda: now) as ask:
        assert await ask(alice, 1) == "ok"
        assert {await ask(Member(), 10 + cid) for cid in range(LOGIN_BURST - 1)} == {"unknown-user"}
        policy.asked = asyncio.Queue()
        assert await ask(alice, 5001) == "rate-limited"
        assert policy.asked.empty()
        assert await ask(alice, 1) == "ok"  # reauthentication is exempt
        assert await ask(alice, 5002, OTHER) == "ok"
        assert {await ask(alice, 6000 + cid, LOOPBACK) for cid in range(20)} == {"ok"}
        now += 1.0
        assert [await ask(alice, 7000 + cid) for cid in range(LOGIN_RATE + 1)] == ["ok"] * LOGIN_RATE + ["rate-limited"]


async def test_who_is_refused_often_hides_nobody_else_in_the_log(tmp_path: Path) -> None:
    log, now = Logbook(), 100.0

    def left_out(host: str) -> list[object]:
        return [entry["suppressed"] for entry in log.entries if entry.get("host") == host]

    async with answering(tmp_path, TablePolicy(), lambda: now, log) as ask:
        for cid in range(ACTOR_AT_ONCE + 30):
            await ask(Member(), cid)
        await ask(Member(), 1000, OTHER)
        assert (left_out(STRANGER), left_out(OTHER)) == ([0] * ACTOR_AT_ONCE, [0])
        now += WITHIN
        await ask(Member(), 1001)
        assert left_out(STRANGER)[-1] == 30


async def test_who_has_waited_too_long_is_passed_over_and_nobody_else_is(tmp_path: Path) -> None:
    policy, alice, bob, now = TablePolicy(), Member(), Member(), 100.0
    policy.rooms |= {alice.user: {ROOM}, bob.user: {ROOM}}

    def later() -> float:
        # Jump two seconds after the first login is queued.
        nonlocal now
        seen, now = now, max(now, 102.0)
        return seen

    async with answering(tmp_path, policy, later) as ask:
        with pytest.raises(nats.errors.TimeoutError):
            await ask(bob, 1, within=0.3)
        assert policy.asked.empty()
        assert await ask(alice, 2) == "ok"
