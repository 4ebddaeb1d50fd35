"""Only a known user who signs the server's nonce can log in, and only as themselves."""

import asyncio
import base64
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest

from tests.support.broker.harness import (
    BUS,
    OTHER_ROOM,
    ROOM,
    TIMEOUT,
    BrokerHarness,
    Member,
    can_connect,
    connect_options,
    login_of,
    try_login,
)
from tests.support.broker.raw_client import log_in
from unibus.crypto.encoding import b64u
from unibus.crypto.nats_login import certify
from unibus.errors import UnibusError
from unibus.server.broker.auth.authorizer import REAUTH_BURST

PONG, REJECTED = "PONG", "-ERR 'Authorization Violation'"


def _standard_base64_options(member: Member, nonce: str) -> dict[str, str]:
    return {**connect_options(member, nonce), "sig": base64.b64encode(member.login.key.sign(nonce.encode())).decode()}


@pytest.mark.parametrize(
    "login", [connect_options, _standard_base64_options], ids=["url-safe without padding", "standard with padding"]
)
async def test_both_base64_alphabets_are_accepted(
    harness: BrokerHarness, login: Callable[[Member, str], Mapping[str, str]]
) -> None:
    alice = harness.member(ROOM)
    assert await try_login(harness.broker.client_port, lambda nonce: login(alice, nonce)) == PONG


async def test_unknown_user_is_rejected(harness: BrokerHarness) -> None:
    unknown_user = Member()
    assert await try_login(harness.broker.client_port, login_of(unknown_user)) == REJECTED
    await harness.log.wait_for("login rejected", code="unknown-user", device=unknown_user.key.public)


def _attempts(alice: Member, mallory: Member) -> Mapping[str, Callable[[str], Mapping[str, object]]]:
    public = {"nkey": alice.login.key.public, "auth_token": alice.token()}

    def identity_key(nonce: str) -> dict[str, str]:
        return {"nkey": alice.key.public, "sig": b64u(alice.key.sign(nonce.encode()))}

    return {
        "the identity key": identity_key,
        "the identity key, certified": lambda nonce: {
            **identity_key(nonce),
            "auth_token": certify(alice.key, alice.key.public, BUS),
        },
        "no certificate": login_of(alice, auth_token=None),
        "another's certificate": login_of(mallory, auth_token=alice.token()),
        "certified by the login key": login_of(
            mallory, auth_token=certify(alice.login.key, mallory.login.key.public, BUS)
        ),
        "nothing": lambda _: {},
        "no signature": lambda _: public,
        "another's signature": lambda nonce: {**connect_options(mallory, nonce), **public},
        "old nonce": lambda _: connect_options(alice, "an older nonce"),
        "empty signature": lambda _: {**public, "sig": ""},
        "not base64": lambda _: {**public, "sig": "!!!!"},
        "short signature": lambda _: {**public, "sig": "AAAA"},
        "not an nkey": lambda nonce: {**connect_options(alice, nonce), "nkey": "U" * 56},
        "an account's nkey": lambda nonce: {**connect_options(alice, nonce), "nkey": "A" + alice.user[1:]},
        "user and password": lambda _: {"user": alice.user, "pass": "x"},
        "a bare token": lambda _: {"auth_token": alice.token()},
        "a foreign JWT": lambda nonce: {"jwt": "e30.e30.e30", "sig": connect_options(alice, nonce)["sig"]},
        "rooms that are none": lambda nonce: {**connect_options(alice, nonce), "auth_token": alice.token("rooms=*")},
        "a token of no known form": lambda nonce: {**connect_options(alice, nonce), "auth_token": alice.token("x")},
    }


@pytest.mark.parametrize("attempt", _attempts(Member(), Member()))
async def test_invalid_credentials_are_rejected(harness: BrokerHarness, attempt: str) -> None:
    alice, mallory = harness.member(ROOM), harness.member(OTHER_ROOM)
    assert await try_login(harness.broker.client_port, _attempts(alice, mallory)[attempt]) == REJECTED


async def test_daemon_logins_require_a_signature(harness: BrokerHarness, tmp_path: Path) -> None:
    """The public keys in the configuration are useless to an attacker."""
    config = (tmp_path / "run" / "nats-server.conf").read_text()
    logins = [word for word in config.replace('"', " ").split() if word.startswith("U") and len(word) == 56]
    assert len(set(logins)) == 4
    mallory = harness.member(ROOM)
    for login in set(logins):
        result = await try_login(harness.broker.client_port, login_of(mallory, nkey=login))
        assert result == REJECTED


async def test_policy_error_rejects_login(harness: BrokerHarness) -> None:
    alice = harness.member(ROOM)
    harness.policy.failure = RuntimeError("the store is on fire")
    assert not await can_connect(harness, alice)
    harness.policy.failure = UnibusError()
    assert not await can_connect(harness, alice)
    harness.policy.failure = None
    assert await can_connect(harness, alice)
    await harness.log.wait_for("login authorization failed")


@pytest.mark.deadlines("real")
async def test_policy_timeout_rejects_login(harness: BrokerHarness) -> None:
    alice = harness.member(ROOM)
    harness.policy.gate.clear()
    assert await try_login(harness.broker.client_port, login_of(alice)) == REJECTED
    await harness.log.wait_for("login rejected", code="server-timeout")
    harness.policy.gate.set()
    assert await can_connect(harness, alice)


async def test_concurrent_logins(harness: BrokerHarness) -> None:
    members = [harness.member(ROOM) for _ in range(25)]
    unknown_users = [Member() for _ in range(25)]
    result = await asyncio.gather(
        *(try_login(harness.broker.client_port, login_of(member)) for member in [*members, *unknown_users])
    )
    assert result == [PONG] * 25 + [REJECTED] * 25


async def test_second_connect_keeps_original_rooms(harness: BrokerHarness) -> None:
    """Before 2.12.8, subscriptions survive a second CONNECT, so a removal must still find the connection."""
    mallory = harness.member(ROOM)
    reader, writer = await log_in(harness.broker.client_port, mallory)
    second_connect = (
        f'CONNECT {{"nkey": "{mallory.login.key.public}", "auth_token": "{mallory.token("rooms=")}"}}\r\nPING\r\n'
    )
    writer.write(second_connect.encode())
    while (line := await reader.readline()).startswith(b"INFO"):
        pass
    assert line.decode().strip() == PONG
    await harness.broker.revoke_room(mallory.user, ROOM)
    async with asyncio.timeout(TIMEOUT):
        assert not await reader.read()
    writer.close()


@pytest.mark.parametrize(
    ("second_connect", "accepted_count"),
    [("{}", REAUTH_BURST), ('{"sig": "AAAA"}', 0)],
    ids=["without end", "with another signature"],
)
async def test_repeated_connect_bans_user(harness: BrokerHarness, second_connect: str, accepted_count: int) -> None:
    """Each CONNECT costs a callout, and nats-server does not report the traffic of a connection rejected this way."""
    mallory = harness.member(ROOM)
    reader, writer = await log_in(harness.broker.client_port, mallory)
    writer.write(f"CONNECT {second_connect}\r\nPING\r\n".encode() * (accepted_count + 1))
    async with asyncio.timeout(TIMEOUT):
        result = [line.decode().strip() async for line in reader if not line.startswith(b"INFO")]
    assert result == [PONG] * accepted_count + [REJECTED]
    writer.close()
    assert not await can_connect(harness, mallory)
