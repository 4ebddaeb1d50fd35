"""The ingest service against real servers: attacks by members, error replies and recovery."""

import asyncio
import json
import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.integration.server.broker.cluster_stage import trio
from tests.integration.server.broker.conftest import StartStage
from tests.integration.server.broker.external_stage import external_stage
from tests.integration.server.broker.raw_headers import ODD, STOPS, log_in, raw_member, rows
from tests.integration.server.broker.stage import OTHER_ROOM, ROOM, WAIT, Connection, Stage, answered, can_connect
from tests.integration.server.broker.watched import kick, watched
from unibus.errors import StorageUnavailableError
from unibus.model import subjects
from unibus.server.broker.ingest.admission import FLOOD_BURST, HEADER_BYTES
from unibus.server.broker.ingest.connections import MAX_CONNECTIONS
from unibus.server.broker.ingest.fair_queue import USER_PENDING
from unibus.server.broker.options import BusAuth
from unibus.server.broker.process.config import MAX_PENDING

NO_HEADERS = b"NATS/1.0\r\n\r\n"


@pytest.fixture(params=["embedded", "external", pytest.param("cluster", marks=pytest.mark.system)])
async def nodes(request: pytest.FixtureRequest, tmp_path: Path, start_stage: StartStage) -> AsyncIterator[list[Stage]]:
    if request.param == "embedded":
        yield [await start_stage(BusAuth.ENFORCE)]
    elif request.param == "external":
        async with external_stage(tmp_path) as (stage, _):
            yield [stage]
    else:
        async with trio(tmp_path) as cluster:
            yield list(cluster.stages.values())


async def rejection(connection: Connection, data: bytes = b"x") -> tuple[int, str]:
    error = (await connection.publish(data=data))["error"]
    assert isinstance(error, dict)
    return error["code"], error["type"]


async def check_wildcard_replies(stage: Stage) -> None:
    """With a service import, a wildcard reply subject discards everybody's pending acknowledgements."""
    mallory, bob = stage.member(ROOM), stage.member(OTHER_ROOM)
    replies = [">", "*.*.*", f"{subjects.inbox_prefix(bob.user)}.>", f"{subjects.inbox_prefix(mallory.user)}.>"]
    async with stage.connect(mallory) as attacker, stage.connect(bob) as victim:

        async def attack() -> None:
            for reply in replies:
                for subject in (mallory.sender(), subjects.control(mallory.user, "deliver"), "$JS.FC.ROOMS.a.b"):
                    await attacker.client.publish(subject, os.urandom(8), reply=reply)

        first = int(str((await victim.publish(OTHER_ROOM))["seq"]))
        for offset in range(1, 50):
            _, ack, _ = await asyncio.gather(attack(), victim.publish(OTHER_ROOM), attack())
            assert ack == {"stream": subjects.STREAM, "seq": first + offset}


async def check_foreign_room_probe(stage: Stage) -> None:
    """JetStream would reject this frame with the sequence of the foreign room's last message."""
    async with stage.connect(stage.member(ROOM)) as attacker:
        ack = await attacker.publish(
            Nats_Expected_Last_Subject_Sequence="9999",
            Nats_Expected_Last_Subject_Sequence_Subject=subjects.room_messages(OTHER_ROOM),
        )
    assert ack.keys() == {"stream", "seq"}


async def check_headers_are_dropped(stage: Stage, other: Stage) -> None:
    """`STREAM_HALTING_HEADER` would halt a replicated stream permanently."""
    mallory = stage.member(ROOM)
    async with other.connect(other.member(ROOM)) as reader, raw_member(stage.plane.client_port, mallory) as raw:
        reading = await reader.read(after=None)
        for name, block in {"halts the stream": STOPS, "empty": b"", **ODD, **rows(mallory)}.items():
            if b"Nats-Trace" not in block:  # nats-server handles these itself; see the attack tests
                await raw.publish(block, name.encode())
                frame = await reading.next()
                assert (frame.data, list(frame.headers or {})) == (name.encode(), ["Nats-Msg-Id"])
        assert "error" not in await reader.publish()


async def check_deduplication(stage: Stage, other: Stage) -> None:
    alice = stage.member(ROOM)
    async with stage.connect(alice) as first, other.connect(alice) as retry, stage.connect(stage.member(ROOM)) as thief:
        await thief.publish(data=b"same", Nats_Msg_Id="1")
        ack = await first.publish(data=b"same", Nats_Msg_Id="1")
        assert ack.keys() == {"stream", "seq"}
        assert await retry.publish(data=b"same", Nats_Msg_Id="2") == {**ack, "duplicate": True}


async def test_reply_subjects_and_headers_have_no_effect(nodes: list[Stage]) -> None:
    await check_wildcard_replies(nodes[0])
    await check_foreign_room_probe(nodes[0])
    await check_headers_are_dropped(nodes[0], nodes[-1])
    await check_deduplication(nodes[0], nodes[-1])
    assert not [entry for node in nodes for entry in node.log.entries if entry["level"] == "error"]


@pytest.mark.system
async def test_breaking_the_members_route_does_not_affect_stored_messages(tmp_path: Path) -> None:
    """Nothing here retries, so one frame, acknowledgement or delivery lost with the route fails the test."""
    async with trio(tmp_path) as cluster:
        one, two, three = nodes = list(cluster.stages.values())
        mallory, bob = one.member(ROOM), one.member(ROOM)
        targets = [
            subjects.room_signals(ROOM, mallory.user),
            mallory.sender(),
            subjects.control(mallory.user, "deliver"),
        ]
        async with (
            raw_member(one.plane.client_port, mallory) as raw,
            one.connect(bob) as first,
            two.connect(bob) as second,
            three.connect(bob) as third,
        ):
            senders = (first, second, third)
            for sender in (second, third):  # their interest draws the signals onto the routes
                await sender.client.subscribe(subjects.room_signals(ROOM))
            readings = [await sender.read() for sender in senders]
            for sequence, sender in enumerate(senders * 12, 1):
                body = os.urandom(100_000)
                sending = asyncio.create_task(sender.publish(data=body))
                for subject in targets:
                    await raw.publish(NO_HEADERS, reply=b"x\ra\rb", subject=subject)
                assert await sending == {"stream": subjects.STREAM, "seq": sequence}
                for reading in readings:
                    assert await reading.bodies(1) == [body]
            assert all(reading.flow_answers for reading in readings)

            await first.client.publish(f"{bob.sender()}.two", b"addressed to another node's daemon")
            assert "permissions violation" in await first.refused()
        lines = [str(entry.get("line")) for node in nodes for entry in node.log.entries]
        assert any("Router connection closed: Protocol Violation" in line for line in lines), "the route never broke"


async def test_full_queue_names_its_limit_and_others_overtake_it(stage: Stage) -> None:
    alice = stage.member(ROOM)
    loaded = stage.policy.loading[ROOM] = asyncio.Event()
    async with stage.connect(alice) as sender, stage.connect(stage.member(OTHER_ROOM)) as other:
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


async def test_errors_are_reported_and_store_nothing(stage: Stage) -> None:
    alice = stage.member(ROOM, OTHER_ROOM)
    async with stage.connect(alice) as sender:
        assert await rejection(sender, bytes((1 << 20) - HEADER_BYTES + 1)) == (413, "too-large")
        stage.policy.failure = StorageUnavailableError()
        assert await rejection(sender) == (503, "broker-unavailable")
        stage.policy.failure = None
        stage.policy.rooms[alice.user].remove(ROOM)  # the connection still has the NATS permission
        assert await rejection(sender) == (403, "forbidden")
        assert (await sender.publish(OTHER_ROOM))["seq"] == 1


async def test_unauthenticated_client_cannot_store_under_a_wildcard(start_stage: StartStage) -> None:
    stage = await start_stage(BusAuth.OFF)
    async with stage.connect(stage.member()) as sender:
        await sender.client.publish(subjects.room_messages(ROOM, "*"), b"x")
        reply = await sender.client.request(sender.member.sender("*"), b"x", timeout=WAIT)
        assert json.loads(reply.data)["error"]["code"] == 400
        assert (await sender.publish())["seq"] == 1


async def flood_until_banned(stage: Stage, reply: bytes) -> None:
    mallory = stage.member(ROOM)
    async with raw_member(stage.plane.client_port, mallory) as raw:
        raw.write(b"PUB %b %b 0\r\n\r\n" % (mallory.sender().encode(), reply) * 2 * FLOOD_BURST)
        await stage.log.heard("user temporarily banned", user=mallory.user)
    assert not await can_connect(stage, mallory)


@pytest.mark.parametrize("reply", [b">", b"\xff"])
async def test_flood_of_invalid_frames_disconnects_the_sender(stage: Stage, reply: bytes) -> None:
    await flood_until_banned(stage, reply)


async def test_service_reconnects_without_restarting_the_server(tmp_path: Path) -> None:
    async with watched(tmp_path) as bus, bus.inside(bus.keys.system) as system:
        alice = bus.stage.member(ROOM)
        assert await can_connect(bus.stage, alice)
        await kick(system, "BUS")
        async with bus.stage.connect(alice) as sender:
            await answered(sender)
            assert (await sender.publish())["seq"] == 1
        assert system.is_connected


async def test_flood_does_not_displace_other_users_frames(stage: Stage) -> None:
    """The sockets block, so the daemon reads nothing until the flood has overflowed nats-server's buffer."""
    mallory, bob = stage.member(ROOM), stage.member(OTHER_ROOM)
    flood = b"PUB %b > 1000000\r\n%b\r\n" % (mallory.sender().encode(), bytes(1_000_000)) * (MAX_PENDING // 900_000)
    frame = b"PUB %b 5\r\nhello\r\n" % bob.sender(OTHER_ROOM).encode()
    streams = [await log_in(stage.plane.client_port, member) for member in (mallory, bob)]
    for (_, writer), data in zip(streams, (flood, frame), strict=True):
        with writer.get_extra_info("socket").dup() as raw:
            writer.transport.abort()
            raw.settimeout(WAIT)
            raw.sendall(data + b"PING\r\n")
            while (received := raw.recv(4096)) and b"PONG" not in received:
                pass
    async with stage.connect(bob) as reader:
        assert await (await reader.read(OTHER_ROOM)).bodies(1) == [b"hello"]


async def test_banning_a_user_keeps_a_shared_connection_open(stage: Stage) -> None:
    async with AsyncExitStack() as stack:
        senders = [await stack.enter_async_context(stage.connect(stage.member(ROOM))) for _ in range(MAX_CONNECTIONS)]
        await flood_until_banned(stage, b">")
        for sequence, sender in enumerate(senders, 1):
            assert (await sender.publish())["seq"] == sequence
