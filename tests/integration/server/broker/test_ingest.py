"""The ingest service against real servers: attacks by members, error replies and recovery."""

import asyncio
import json
import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.integration.server.broker.conftest import StartHarness
from tests.support.broker.cluster import three_brokers
from tests.support.broker.external import external_harness
from tests.support.broker.harness import (
    OTHER_ROOM,
    ROOM,
    TIMEOUT,
    BrokerHarness,
    MemberConnection,
    can_connect,
    request_with_retry,
)
from tests.support.broker.privileged import kick_account, privileged_harness
from tests.support.broker.raw_client import (
    MALFORMED_HEADERS,
    STREAM_HALTING_HEADER,
    hostile_headers,
    log_in,
    raw_member,
)
from unibus._errors import StorageUnavailableError
from unibus.model import subjects
from unibus.server.broker.ingest.admission import FLOOD_BURST, HEADER_BYTES
from unibus.server.broker.ingest.connections import MAX_CONNECTIONS
from unibus.server.broker.ingest.fair_queue import USER_PENDING
from unibus.server.broker.process.config import MAX_PENDING
from unibus.server.broker.settings.options import BusAuth

NO_HEADERS = b"NATS/1.0\r\n\r\n"


@pytest.fixture(params=["embedded", "external", "cluster"])
async def nodes(
    request: pytest.FixtureRequest, tmp_path: Path, start_harness: StartHarness
) -> AsyncIterator[list[BrokerHarness]]:
    if request.param == "embedded":
        yield [await start_harness(BusAuth.ENFORCE)]
    elif request.param == "external":
        async with external_harness(tmp_path) as (harness, _):
            yield [harness]
    else:
        async with three_brokers(tmp_path) as cluster:
            yield list(cluster.nodes.values())


async def rejection(connection: MemberConnection, data: bytes = b"x") -> tuple[int, str]:
    error = (await connection.publish(data=data))["error"]
    assert isinstance(error, dict)
    return error["code"], error["type"]


async def check_wildcard_replies(harness: BrokerHarness) -> None:
    """With a service import, a wildcard reply subject discards everybody's pending acknowledgements."""
    mallory, bob = harness.member(ROOM), harness.member(OTHER_ROOM)
    replies = [">", "*.*.*", f"{subjects.inbox_prefix(bob.user)}.>", f"{subjects.inbox_prefix(mallory.user)}.>"]
    async with harness.connect(mallory) as attacker, harness.connect(bob) as victim:

        async def attack() -> None:
            for reply in replies:
                for subject in (mallory.sender(), subjects.control(mallory.user, "deliver"), "$JS.FC.ROOMS.a.b"):
                    await attacker.client.publish(subject, os.urandom(8), reply=reply)

        first = int(str((await victim.publish(OTHER_ROOM))["seq"]))
        for offset in range(1, 50):
            _, ack, _ = await asyncio.gather(attack(), victim.publish(OTHER_ROOM), attack())
            assert ack == {"stream": subjects.STREAM, "seq": first + offset}


async def check_foreign_room_probe(harness: BrokerHarness) -> None:
    """JetStream would reject this frame with the sequence of the foreign room's last message."""
    async with harness.connect(harness.member(ROOM)) as attacker:
        ack = await attacker.publish(
            Nats_Expected_Last_Subject_Sequence="9999",
            Nats_Expected_Last_Subject_Sequence_Subject=subjects.room_messages(OTHER_ROOM),
        )
    assert ack.keys() == {"stream", "seq"}


async def check_headers_are_dropped(harness: BrokerHarness, other: BrokerHarness) -> None:
    """`STREAM_HALTING_HEADER` would halt a replicated stream permanently."""
    mallory = harness.member(ROOM)
    async with other.connect(other.member(ROOM)) as reader, raw_member(harness.broker.client_port, mallory) as raw:
        delivery = await reader.read(after=None)
        for name, block in {
            "halts the stream": STREAM_HALTING_HEADER,
            "empty": b"",
            **MALFORMED_HEADERS,
            **hostile_headers(mallory),
        }.items():
            if b"Nats-Trace" not in block:  # nats-server handles these itself; see the attack tests
                await raw.publish(block, name.encode())
                frame = await delivery.next()
                assert (frame.data, list(frame.headers or {})) == (name.encode(), ["Nats-Msg-Id"])
        assert "error" not in await reader.publish()


async def check_deduplication(harness: BrokerHarness, other: BrokerHarness) -> None:
    alice = harness.member(ROOM)
    async with (
        harness.connect(alice) as first,
        other.connect(alice) as retry,
        harness.connect(harness.member(ROOM)) as thief,
    ):
        await thief.publish(data=b"same", Nats_Msg_Id="1")
        ack = await first.publish(data=b"same", Nats_Msg_Id="1")
        assert ack.keys() == {"stream", "seq"}
        assert await retry.publish(data=b"same", Nats_Msg_Id="2") == {**ack, "duplicate": True}


async def test_reply_subjects_and_headers_have_no_effect(nodes: list[BrokerHarness]) -> None:
    await check_wildcard_replies(nodes[0])
    await check_foreign_room_probe(nodes[0])
    await check_headers_are_dropped(nodes[0], nodes[-1])
    await check_deduplication(nodes[0], nodes[-1])
    assert not [entry for node in nodes for entry in node.log.entries if entry["level"] == "error"]


async def test_breaking_the_members_route_does_not_affect_stored_messages(tmp_path: Path) -> None:
    """Nothing here retries, so one frame, acknowledgement or delivery lost with the route fails the test."""
    async with three_brokers(tmp_path) as cluster:
        one, two, three = nodes = list(cluster.nodes.values())
        mallory, bob = one.member(ROOM), one.member(ROOM)
        targets = [
            subjects.room_signals(ROOM, mallory.user),
            mallory.sender(),
            subjects.control(mallory.user, "deliver"),
        ]
        async with (
            raw_member(one.broker.client_port, mallory) as raw,
            one.connect(bob) as first,
            two.connect(bob) as second,
            three.connect(bob) as third,
        ):
            senders = (first, second, third)
            for sender in (second, third):  # their interest draws the signals onto the routes
                await sender.client.subscribe(subjects.room_signals(ROOM))
            deliveries = [await sender.read() for sender in senders]
            for sequence, sender in enumerate(senders * 12, 1):
                body = os.urandom(100_000)
                sending = asyncio.create_task(sender.publish(data=body))
                for subject in targets:
                    await raw.publish(NO_HEADERS, reply=b"x\ra\rb", subject=subject)
                assert await sending == {"stream": subjects.STREAM, "seq": sequence}
                for delivery in deliveries:
                    assert await delivery.bodies(1) == [body]
            assert all(delivery.flow_responses for delivery in deliveries)

            await first.client.publish(f"{bob.sender()}.two", b"addressed to another node's daemon")
            assert "permissions violation" in await first.next_error()
        lines = [str(entry.get("line")) for node in nodes for entry in node.log.entries]
        assert any("Router connection closed: Protocol Violation" in line for line in lines), "the route never broke"


async def test_full_queue_names_its_limit_and_others_overtake_it(harness: BrokerHarness) -> None:
    alice = harness.member(ROOM)
    loaded = harness.policy.loading[ROOM] = asyncio.Event()
    async with harness.connect(alice) as sender, harness.connect(harness.member(OTHER_ROOM)) as other:
        for number in range(USER_PENDING.frames):
            await sender.client.publish(alice.sender(), b"%d" % number)
        assert (await sender.publish())["error"] == {
            "code": 429,
            "type": "rate-limited",
            "description": "rate limit exceeded: 1024 frames or 32 MiB unacknowledged per user",
            "retry_after": 0.25,
        }
        assert (await other.publish(OTHER_ROOM))["seq"] == 1
        loaded.set()
        assert await (await sender.read()).bodies(50) == [b"%d" % number for number in range(50)]


async def test_errors_are_reported_and_store_nothing(harness: BrokerHarness) -> None:
    alice = harness.member(ROOM, OTHER_ROOM)
    async with harness.connect(alice) as sender:
        assert await rejection(sender, bytes((1 << 20) - HEADER_BYTES + 1)) == (413, "too-large")
        harness.policy.failure = StorageUnavailableError()
        assert await rejection(sender) == (503, "broker-unavailable")
        harness.policy.failure = None
        harness.policy.rooms[alice.user].remove(ROOM)  # the connection still has the NATS permission
        assert await rejection(sender) == (403, "forbidden")
        assert (await sender.publish(OTHER_ROOM))["seq"] == 1


async def test_unauthenticated_client_cannot_store_under_a_wildcard(start_harness: StartHarness) -> None:
    harness = await start_harness(BusAuth.OFF)
    async with harness.connect(harness.member()) as sender:
        await sender.client.publish(subjects.room_messages(ROOM, "*"), b"x")
        reply = await sender.client.request(sender.member.sender("*"), b"x", timeout=TIMEOUT)
        assert json.loads(reply.data)["error"]["code"] == 400
        assert (await sender.publish())["seq"] == 1


async def flood_until_banned(harness: BrokerHarness, reply: bytes) -> None:
    mallory = harness.member(ROOM)
    async with raw_member(harness.broker.client_port, mallory) as raw:
        raw.write(b"PUB %b %b 0\r\n\r\n" % (mallory.sender().encode(), reply) * 2 * FLOOD_BURST)
        await harness.log.wait_for("user temporarily banned", user=mallory.user)
    assert not await can_connect(harness, mallory)


@pytest.mark.parametrize("reply", [b">", b"\xff"])
async def test_flood_of_invalid_frames_disconnects_the_sender(harness: BrokerHarness, reply: bytes) -> None:
    await flood_until_banned(harness, reply)


async def test_service_reconnects_without_restarting_the_server(tmp_path: Path) -> None:
    async with privileged_harness(tmp_path) as bus, bus.connect_as(bus.keys.system) as system:
        alice = bus.harness.member(ROOM)
        assert await can_connect(bus.harness, alice)
        await kick_account(system, "BUS")
        async with bus.harness.connect(alice) as sender:
            await request_with_retry(sender)
            assert (await sender.publish())["seq"] == 1
        assert system.is_connected


async def test_flood_does_not_displace_other_users_frames(harness: BrokerHarness) -> None:
    """The sockets block, so the daemon reads nothing until the flood has overflowed nats-server's buffer."""
    mallory, bob = harness.member(ROOM), harness.member(OTHER_ROOM)
    flood = b"PUB %b > 1000000\r\n%b\r\n" % (mallory.sender().encode(), bytes(1_000_000)) * (MAX_PENDING // 900_000)
    frame = b"PUB %b 5\r\nhello\r\n" % bob.sender(OTHER_ROOM).encode()
    streams = [await log_in(harness.broker.client_port, member) for member in (mallory, bob)]
    for (_, writer), data in zip(streams, (flood, frame), strict=True):
        with writer.get_extra_info("socket").dup() as raw:
            writer.transport.abort()
            raw.settimeout(TIMEOUT)
            raw.sendall(data + b"PING\r\n")
            while (received := raw.recv(4096)) and b"PONG" not in received:
                pass
    async with harness.connect(bob) as reader:
        assert await (await reader.read(OTHER_ROOM)).bodies(1) == [b"hello"]


async def test_banning_a_user_keeps_a_shared_connection_open(harness: BrokerHarness) -> None:
    async with AsyncExitStack() as stack:
        senders = [
            await stack.enter_async_context(harness.connect(harness.member(ROOM))) for _ in range(MAX_CONNECTIONS)
        ]
        await flood_until_banned(harness, b">")
        for sequence, sender in enumerate(senders, 1):
            assert (await sender.publish())["seq"] == sequence
