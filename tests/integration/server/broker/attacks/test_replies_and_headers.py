"""Attacks by a member through reply subjects, headers and message tracing."""

import json
import secrets

import pytest

from tests.support.broker.harness import OTHER_ROOM, ROOM, BrokerHarness
from tests.support.broker.raw_client import (
    MALFORMED_HEADERS,
    MALFORMED_REPLIES,
    STREAM_HALTING_HEADER,
    headers,
    hostile_headers,
    raw_member,
)
from unibus.model import subjects

DELETE = f"$JS.API.STREAM.DELETE.{subjects.STREAM}"
PURGE = f"$JS.API.STREAM.PURGE.{subjects.STREAM}"


@pytest.mark.parametrize("target", [DELETE, PURGE, "$SYS.REQ.SERVER.PING.RELOAD"])
async def test_reply_subject_cannot_trigger_api_calls(harness: BrokerHarness, target: str) -> None:
    """nats-server does not check reply subjects against permissions; account isolation makes them harmless."""
    alice = harness.member(ROOM)
    async with harness.connect(alice) as alice_conn:
        delivery = await alice_conn.read()
        await alice_conn.publish(data=b"kept")
        for subject, data in [
            (alice.sender(), b""),
            (subjects.control(alice.user, "deliver"), b""),
            ("$JS.FC.ROOMS.x.y", b""),
            (f"$JS.FC.ROOMS.{delivery.token}.y", b"{}"),
        ]:
            await alice_conn.client.publish(subject, data, reply=target)
        assert (await alice_conn.publish(data=b"after"))["seq"] == 2
        assert await delivery.bodies(2) == [b"kept", b"after"]


async def test_reply_subject_cannot_forge_a_frame(harness: BrokerHarness) -> None:
    alice, bob = harness.member(ROOM), harness.member(ROOM, OTHER_ROOM)
    async with harness.connect(alice) as alice_conn, harness.connect(bob) as bob_conn:
        forged = await bob_conn.read(OTHER_ROOM)
        await alice_conn.client.publish(alice.sender(), b"x", reply=bob.sender(OTHER_ROOM))
        await alice_conn.client.publish(subjects.control(alice.user, "deliver"), b"{}", reply=bob.sender(OTHER_ROOM))
        assert (await alice_conn.publish())["seq"] == 1
        await bob_conn.publish(OTHER_ROOM, b"the only one")
        frame = await forged.next()
    assert frame.data == b"the only one"
    assert frame.reply.split(".")[5] == "2"


async def test_reply_subject_cannot_forge_a_request(harness: BrokerHarness) -> None:
    alice, bob = harness.member(ROOM), harness.member(OTHER_ROOM)
    async with harness.connect(alice) as alice_conn:
        await alice_conn.client.publish(alice.sender(), b"x", reply=subjects.control(bob.user, "deliver"))
        await alice_conn.publish()
        request = json.dumps({"room": ROOM, "token": "t" * 22, "after": 0}).encode()
        await alice_conn.client.publish(
            subjects.control(alice.user, "deliver"), request, reply=subjects.control(bob.user, "deliver")
        )
        assert "error" not in await alice_conn.request_delivery({"room": ROOM, "token": "u" * 22, "after": 0})
    assert bob.user not in {harness.policy.calls.get_nowait() for _ in range(harness.policy.calls.qsize())}


@pytest.mark.parametrize(
    "headers",
    [
        {"Nats_Rollup": "all"},
        {"Nats_Rollup": "sub"},
        {"Nats_TTL": "1s"},
        {"Nats_Incr": "5"},
        {"Nats_Schedule": "@every 1s", "Nats_Schedule_Target": f"room.{OTHER_ROOM}.msg.x"},
        {"Nats_Batch_Id": "x", "Nats_Batch_Sequence": "1"},
    ],
    ids=lambda headers: next(iter(headers)),
)
async def test_jetstream_headers_are_dropped(harness: BrokerHarness, headers: dict[str, str]) -> None:
    async with harness.connect(harness.member(ROOM)) as alice_conn:
        await alice_conn.publish(data=b"kept")
        assert (await alice_conn.publish(data=b"x", **headers))["seq"] == 2
        assert await (await alice_conn.read()).bodies(2) == [b"kept", b"x"]


async def test_no_header_halts_a_single_node(harness: BrokerHarness) -> None:
    mallory = harness.member(ROOM)
    async with harness.connect(harness.member(ROOM)) as honest:
        for name, block in {**hostile_headers(mallory), "stops a cluster": STREAM_HALTING_HEADER}.items():
            async with raw_member(harness.broker.client_port, mallory) as raw:
                for body in (b"", b"x"):
                    await raw.publish(block, body, f"{subjects.inbox_prefix(mallory.user)}.x")
            assert "error" not in await honest.publish(), name
    assert (harness.broker.status().restarts, harness.broker.status().reasons) == (0, [])


async def test_malformed_request_does_not_block_others(harness: BrokerHarness) -> None:
    """nats-server validates neither header blocks nor reply subjects."""
    mallory, valid_headers = harness.member(ROOM), headers(("X", "y"))
    control = subjects.control(mallory.user, "deliver")
    async with harness.connect(harness.member(ROOM)) as honest, raw_member(harness.broker.client_port, mallory) as raw:
        for block, reply in [
            *((block, b"") for block in MALFORMED_HEADERS.values()),
            *((valid_headers, reply) for reply in MALFORMED_REPLIES),
        ]:
            await raw.publish(block, b"{}", reply or f"{subjects.inbox_prefix(mallory.user)}.x", control)
            assert "error" not in await honest.request_delivery({"room": ROOM, "token": secrets.token_urlsafe(16)}), (
                block,
                reply,
            )
    assert (harness.broker.status().restarts, harness.broker.status().reasons) == (0, [])


async def test_the_daemon_does_not_echo_request_headers(harness: BrokerHarness) -> None:
    alice = harness.member(ROOM)
    async with harness.connect(alice) as alice_conn:
        reply = await alice_conn.client.request(subjects.control(alice.user, "deliver"), b"{}", 10, headers={"X": "y"})
        assert reply.headers is None


@pytest.mark.parametrize("extra_headers", [{}, {"Nats-Trace-Only": "true"}], ids=["trace", "trace only"])
async def test_trace_destination_needs_permission(harness: BrokerHarness, extra_headers: dict[str, str]) -> None:
    alice, bob = harness.member(ROOM), harness.member(ROOM)
    async with harness.connect(alice) as alice_conn:
        for target in (subjects.events(bob.user), subjects.delivery(bob.user, "t" * 22), DELETE):
            await alice_conn.client.publish(alice.sender(), b"x", headers={"Nats-Trace-Dest": target, **extra_headers})
            assert "permissions violation" in await alice_conn.next_error()


async def test_a_token_in_use_cannot_be_taken_over(harness: BrokerHarness) -> None:
    alice, mallory = harness.member(ROOM), harness.member(ROOM, OTHER_ROOM)
    async with harness.connect(alice) as alice_conn, harness.connect(mallory) as mallory_conn:
        delivery = await alice_conn.read()
        response = await mallory_conn.request_delivery({"room": OTHER_ROOM, "token": delivery.token, "after": 0})
        assert response["error"]["code"] == "invalid-input"  # type: ignore[index]  # JSON of a known form
        await alice_conn.publish(data=b"still mine")
        assert await delivery.bodies(1) == [b"still mine"]
