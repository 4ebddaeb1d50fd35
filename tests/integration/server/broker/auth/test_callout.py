"""Only a known user who signs the server's nonce can log in, and only as themselves."""

import asyncio
import base64
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest

from tests.integration.server.broker.raw_headers import log_in
from tests.integration.server.broker.stage import (
    BUS,
    OTHER_ROOM,
    ROOM,
    WAIT,
    Member,
    Stage,
    can_connect,
    login_of,
    shake_hands,
    signed,
)
from unibus.crypto.encoding import b64u
from unibus.crypto.nats_login import certify
from unibus.errors import UnibusError
from unibus.server.broker.auth.authorizer import REAUTH_BURST

PONG, REFUSED = "PONG", "-ERR 'Authorization Violation'"


def _standard(member: Member, nonce: str) -> dict[str, str]:
    return {**signed(member, nonce), "sig": base64.b64encode(member.login.key.sign(nonce.encode())).decode()}


@pytest.mark.parametrize("login", [signed, _standard], ids=["url-safe without padding", "standard with padding"])
async def test_both_ways_to_write_a_signature_are_taken(
    stage: Stage, login: Callable[[Member, str], Mapping[str, str]]
) -> None:
    alice = stage.member(ROOM)
    assert await shake_hands(stage.plane.client_port, lambda nonce: login(alice, nonce)) == PONG


async def test_a_stranger_with_a_good_signature_is_refused(stage: Stage) -> None:
    stranger = Member()
    assert await shake_hands(stage.plane.client_port, login_of(stranger)) == REFUSED
    await stage.log.heard("login rejected", code="unknown-user", user=stranger.user)


def _attempts(alice: Member, mallory: Member) -> Mapping[str, Callable[[str], Mapping[str, object]]]:
    public = {"nkey": alice.login.key.public, "auth_token": alice.token()}

    def identity_key(nonce: str) -> dict[str, str]:
        return {"nkey": alice.user, "sig": b64u(alice.key.sign(nonce.encode()))}

    return {
        "the identity key": identity_key,
        "the identity key, certified": lambda nonce: {
            **identity_key(nonce),
            "auth_token": certify(alice.key, alice.user, BUS),
        },
        "no certificate": login_of(alice, auth_token=None),
        "another's certificate": login_of(mallory, auth_token=alice.token()),
        "certified by the login key": login_of(
            mallory, auth_token=certify(alice.login.key, mallory.login.key.public, BUS)
        ),
        "nothing": lambda _: {},
        "no signature": lambda _: public,
        "another's signature": lambda nonce: {**signed(mallory, nonce), **public},
        "old nonce": lambda _: signed(alice, "an older nonce"),
        "empty signature": lambda _: {**public, "sig": ""},
        "not base64": lambda _: {**public, "sig": "!!!!"},
        "short signature": lambda _: {**public, "sig": "AAAA"},
        "not an nkey": lambda nonce: {**signed(alice, nonce), "nkey": "U" * 56},
        "an account's nkey": lambda nonce: {**signed(alice, nonce), "nkey": "A" + alice.user[1:]},
        "user and password": lambda _: {"user": alice.user, "pass": "x"},
        "a bare token": lambda _: {"auth_token": alice.token()},
        "a foreign JWT": lambda nonce: {"jwt": "e30.e30.e30", "sig": signed(alice, nonce)["sig"]},
        "rooms that are none": lambda nonce: {**signed(alice, nonce), "auth_token": alice.token("rooms=*")},
        "a token of no known form": lambda nonce: {**signed(alice, nonce), "auth_token": alice.token("x")},
    }


@pytest.mark.parametrize("attempt", _attempts(Member(), Member()))
async def test_nobody_else_is_let_in(stage: Stage, attempt: str) -> None:
    alice, mallory = stage.member(ROOM), stage.member(OTHER_ROOM)
    assert await shake_hands(stage.plane.client_port, _attempts(alice, mallory)[attempt]) == REFUSED


async def test_the_daemons_own_logins_need_their_signature(stage: Stage, tmp_path: Path) -> None:
    """The public keys in the configuration are useless to an attacker."""
    config = (tmp_path / "run" / "nats-server.conf").read_text()
    logins = [word for word in config.replace('"', " ").split() if word.startswith("U") and len(word) == 56]
    assert len(set(logins)) == 4
    mallory = stage.member(ROOM)
    for login in set(logins):
        told = await shake_hands(stage.plane.client_port, login_of(mallory, nkey=login))
        assert told == REFUSED


async def test_a_policy_that_fails_lets_nobody_in_and_others_later(stage: Stage) -> None:
    alice = stage.member(ROOM)
    stage.policy.failure = RuntimeError("the store is on fire")
    assert not await can_connect(stage, alice)
    stage.policy.failure = UnibusError()
    assert not await can_connect(stage, alice)
    stage.policy.failure = None
    assert await can_connect(stage, alice)
    await stage.log.heard("login authorization failed")


async def test_a_policy_that_hangs_lets_nobody_in(stage: Stage) -> None:
    alice = stage.member(ROOM)
    stage.policy.gate.clear()
    assert await shake_hands(stage.plane.client_port, login_of(alice)) == REFUSED
    await stage.log.heard("login rejected", code="server-timeout")
    stage.policy.gate.set()
    assert await can_connect(stage, alice)


async def test_many_at_once_are_all_answered(stage: Stage) -> None:
    members = [stage.member(ROOM) for _ in range(25)]
    strangers = [Member() for _ in range(25)]
    told = await asyncio.gather(
        *(shake_hands(stage.plane.client_port, login_of(who)) for who in [*members, *strangers])
    )
    assert told == [PONG] * 25 + [REFUSED] * 25


async def test_a_connection_stays_who_it_was_with_its_rooms_whatever_it_says_later(stage: Stage) -> None:
    """Before 2.12.8, subscriptions survive a second CONNECT, so a removal must still find the connection."""
    mallory = stage.member(ROOM)
    reader, writer = await log_in(stage.plane.client_port, mallory)
    later = f'CONNECT {{"nkey": "{mallory.login.key.public}", "auth_token": "{mallory.token("rooms=")}"}}\r\nPING\r\n'
    writer.write(later.encode())
    while (line := await reader.readline()).startswith(b"INFO"):
        pass
    assert line.decode().strip() == PONG
    await stage.plane.withdraw(mallory.user, ROOM)
    async with asyncio.timeout(WAIT):
        assert not await reader.read()
    writer.close()


@pytest.mark.parametrize(
    ("later", "taken"), [("{}", REAUTH_BURST), ('{"sig": "AAAA"}', 0)], ids=["without end", "with another signature"]
)
async def test_who_logs_in_again_on_one_connection_is_kept_out(stage: Stage, later: str, taken: int) -> None:
    """Each CONNECT costs a callout, and nats-server does not report the traffic of a connection rejected this way."""
    mallory = stage.member(ROOM)
    reader, writer = await log_in(stage.plane.client_port, mallory)
    writer.write(f"CONNECT {later}\r\nPING\r\n".encode() * (taken + 1))
    async with asyncio.timeout(WAIT):
        told = [line.decode().strip() async for line in reader if not line.startswith(b"INFO")]
    assert told == [PONG] * taken + [REFUSED]
    writer.close()
    assert not await can_connect(stage, mallory)
