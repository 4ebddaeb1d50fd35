"""Per-address limits on logins and on their log lines."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Protocol

import nats.errors
import pytest
from nacl.public import Box, PrivateKey, PublicKey

from tests.support.broker.harness import ROOM, LogRecorder, Member, TablePolicy, connect_options
from tests.support.broker.privileged import privileged_harness
from unibus.crypto.nkeys import SigningKey, decode_public, encode_public
from unibus.errors import UnibusError
from unibus.server.broker.auth import callout_protocol, nats_jwt
from unibus.server.broker.auth.authorizer import LOGIN_BURST, LOGIN_RATE, LoginAuthorizer
from unibus.server.broker.auth.callout import CalloutCodec, CalloutService
from unibus.server.broker.auth.login_log import LoginLog
from unibus.server.broker.connections.registry import ConnectionRegistry
from unibus.server.broker.connections.traffic import TrafficLimiter
from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.services.limits.log_throttle import ACTOR_BURST, REFILL_INTERVAL

NOW, NONCE = 1_800_000_000, "the server's nonce"
SERVER, CURVE = SigningKey.from_seed(b"n" * 32, "N"), PrivateKey(b"x" * 32)
XKEY = {callout_protocol.XKEY_HEADER: encode_public("X", bytes(CURVE.public_key))}
REMOTE_HOST, OTHER_HOST, LOOPBACK = "203.0.113.7", "203.0.113.8", "127.0.0.1"


def callout_request(keys: BrokerKeys, member: Member, cid: int, host: str) -> bytes:
    """Build the callout request for a client at `host`."""
    claims = {
        "aud": "nats-authorization-request",
        "sub": keys.issuer.public,
        "exp": NOW + 2,
        "nats": {
            "server_id": {"id": SERVER.public},
            "user_nkey": member.user,
            "client_info": {"id": cid, "host": host, "kind": "Client", "type": "nats", "nonce": NONCE},
            "connect_opts": dict(connect_options(member, NONCE)),
        },
    }
    box = Box(CURVE, PublicKey(decode_public(keys.curve_public, "X")))
    return b"xkv1" + box.encrypt(nats_jwt.sign(claims, SERVER).encode())


class SendLogin(Protocol):
    """Sends a callout request and returns its outcome: "ok" or an error code."""

    async def __call__(self, member: Member, cid: int, host: str = REMOTE_HOST, timeout: float = 5) -> str: ...


@asynccontextmanager
async def callout_service(
    data_dir: Path, policy: TablePolicy, monotonic: Callable[[], float], log: LogRecorder | None = None
) -> AsyncIterator[SendLogin]:
    """Run a callout service to which the test sends requests directly."""
    outcomes: list[str] = []

    def on_login(_user: str, _host: str, error: UnibusError | None) -> None:
        outcomes.append(error.code if error else "ok")

    async with privileged_harness(data_dir) as bus, bus.connect_as(bus.keys.system) as client:

        async def login(member: Member, cid: int, host: str = REMOTE_HOST, timeout: float = 5) -> str:
            await client.request(
                callout_protocol.SUBJECT, callout_request(bus.keys, member, cid, host), headers=XKEY, timeout=timeout
            )
            return outcomes[-1]

        # Only the server may publish callout requests in AUTH, so this service runs in the system account.
        logins = LoginLog((log or LogRecorder()).logger, on_login, monotonic)
        authorizer = LoginAuthorizer(
            BrokerOptions(data_dir),
            policy,
            ConnectionRegistry(),
            TrafficLimiter(),
            logins,
            lambda _user: False,
            lambda _user: asyncio.sleep(0),
            monotonic,
        )
        callout = CalloutService(
            CalloutCodec(bus.keys, SERVER.public, clock=lambda: NOW), authorizer, logins, monotonic
        )
        await callout.start(client)
        try:
            yield login
        finally:
            await callout.close()


async def test_failed_logins_are_limited_per_address(tmp_path: Path) -> None:
    policy, alice, now = TablePolicy(), Member(), 100.0
    policy.rooms[alice.user] = {ROOM}
    async with callout_service(tmp_path, policy, lambda: now) as login:
        assert await login(alice, 1) == "ok"
        assert {await login(Member(), 10 + cid) for cid in range(LOGIN_BURST)} == {"unknown-user"}
        policy.calls = asyncio.Queue()
        assert await login(alice, 5001) == "rate-limited"
        assert policy.calls.empty()
        assert await login(alice, 1) == "ok"  # reauthentication is exempt
        assert await login(alice, 5002, OTHER_HOST) == "ok"
        assert {await login(alice, 6000 + cid, LOOPBACK) for cid in range(20)} == {"ok"}
        now += 1.0
        assert await login(alice, 5003) == "ok"
        outcomes = [await login(Member(), 7000 + cid) for cid in range(LOGIN_RATE + 1)]
        assert outcomes == ["unknown-user"] * LOGIN_RATE + ["rate-limited"]


async def test_valid_logins_count_against_their_address_only_beyond_their_users_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    burst = 3
    monkeypatch.setattr("unibus.server.broker.auth.authorizer.LOGIN_BURST", burst)
    policy, fleet = TablePolicy(), [Member() for _ in range(4 * burst)]
    policy.rooms.update({member.user: {ROOM} for member in fleet})
    async with callout_service(tmp_path, policy, lambda: 100.0) as login:
        assert {await login(member, cid) for cid, member in enumerate(fleet, 1)} == {"ok"}

        stolen = fleet[0]
        outcomes = [await login(stolen, 100 + cid, OTHER_HOST) for cid in range(2 * burst)]
        assert outcomes == ["ok"] * (2 * burst - 1) + ["rate-limited"]
        assert await login(stolen, 200) == "ok"  # the owner, at another address


async def test_log_throttle_is_per_address(tmp_path: Path) -> None:
    log, now = LogRecorder(), 100.0

    def suppressed_counts(host: str) -> list[object]:
        return [entry["suppressed"] for entry in log.entries if entry.get("host") == host]

    async with callout_service(tmp_path, TablePolicy(), lambda: now, log) as login:
        for cid in range(ACTOR_BURST + 30):
            await login(Member(), cid)
        await login(Member(), 1000, OTHER_HOST)
        assert (suppressed_counts(REMOTE_HOST), suppressed_counts(OTHER_HOST)) == ([0] * ACTOR_BURST, [0])
        now += REFILL_INTERVAL
        await login(Member(), 1001)
        assert suppressed_counts(REMOTE_HOST)[-1] == 30


@pytest.mark.deadlines("real")
async def test_expired_login_gets_no_response(tmp_path: Path) -> None:
    policy, alice, bob, now = TablePolicy(), Member(), Member(), 100.0
    policy.rooms |= {alice.user: {ROOM}, bob.user: {ROOM}}

    def jumping_clock() -> float:
        # Jump two seconds after the first login is queued.
        nonlocal now
        previous, now = now, max(now, 102.0)
        return previous

    async with callout_service(tmp_path, policy, jumping_clock) as login:
        with pytest.raises(nats.errors.TimeoutError):
            await login(bob, 1, timeout=0.3)
        assert policy.calls.empty()
        assert await login(alice, 2) == "ok"
