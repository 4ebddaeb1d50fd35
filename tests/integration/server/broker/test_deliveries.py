"""Deliveries: authorization, start position, limits and flow control."""

import asyncio
import json
import secrets
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from nats.aio.msg import Msg

from tests.support.broker.harness import OTHER_ROOM, ROOM, TIMEOUT, BrokerHarness, MemberConnection, can_connect
from tests.support.polling import eventually
from tests.support.processes import frozen_nats_server
from unibus._errors import BrokerUnavailableError
from unibus.crypto.encoding import dump_json
from unibus.model.subjects import STREAM
from unibus.server.broker import lost_replies, system_connections
from unibus.server.broker.consumers import deleter, last_frame
from unibus.server.broker.consumers.listing import list_consumer_names
from unibus.server.broker.consumers.manager import MAX_CONCURRENT_REQUESTS, MAX_USER_REQUESTS, OPEN_BURST
from unibus.server.broker.consumers.registry import MAX_DELIVERIES_PER_USER
from unibus.server.broker.process.config import MAX_PENDING


def _code(response: dict[str, object]) -> object:
    error = response["error"]
    assert isinstance(error, dict)
    return error["code"]


async def test_starts_after_requested_sequence(harness: BrokerHarness) -> None:
    async with harness.connect(harness.member(ROOM)) as alice_conn:
        for body in (b"one", b"two", b"three"):
            await alice_conn.publish(data=body)
        delivery = await alice_conn.read(after=1)
        assert delivery.response == {"after": 1}
        assert await delivery.bodies(2) == [b"two", b"three"]


async def test_rewind_counts_only_its_room_and_needs_access(harness: BrokerHarness) -> None:
    async with (
        harness.connect(harness.member(ROOM)) as alice_conn,
        harness.connect(harness.member(OTHER_ROOM)) as bob_conn,
    ):
        for number in range(5):
            await alice_conn.publish(data=b"%d" % number)
            await bob_conn.publish(OTHER_ROOM, data=b"%d" % number)
        request = {"room": ROOM, "token": TOKEN, "rewind": {"frames": 2, "bytes": 10**6}}
        assert _code(await bob_conn.request_delivery(request)) == "not-found"
        assert await alice_conn.request_delivery(request) == {"after": 5, "last": 9}


async def test_rewind_stops_at_the_first_limit_in_busy_and_quiet_stretches(harness: BrokerHarness) -> None:
    async with harness.connect(harness.member(ROOM, OTHER_ROOM)) as connection:
        for room in [ROOM] * 2 + [OTHER_ROOM] * 4 + [ROOM] * 4:  # ours are 1, 2 and 7 to 10
            await connection.publish(room, data=secrets.token_bytes(1000))
        for end, frames, size, start in (
            (10, 3, 10**6, 7),
            (10, 4, 1500, 8),
            (10, 5, 10**6, 1),
            (10, 6, 4500, 1),
            (10, 50, 10**6, 0),
            (10, 5000, 10**6, 0),
            (8, 2, 10**6, 6),
            (6, 1, 10**6, 1),
        ):
            rewind = {"frames": frames, "bytes": size}
            request = {"room": ROOM, "token": secrets.token_urlsafe(16), "after": end, "rewind": rewind}
            assert await connection.request_delivery(request) == {"after": start, "last": 10}, request


async def test_starts_at_end_by_default(harness: BrokerHarness) -> None:
    async with harness.connect(harness.member(ROOM)) as alice_conn:
        await alice_conn.publish(data=b"before")
        delivery = await alice_conn.read(after=None)
        assert delivery.response == {"after": 1}
        await alice_conn.publish(data=b"later")
        assert await delivery.bodies(1) == [b"later"]


async def test_start_is_clamped_to_end(harness: BrokerHarness) -> None:
    """After a rollback, readers must not wait silently for a sequence that they saw before."""
    async with harness.connect(harness.member(ROOM)) as alice_conn:
        await alice_conn.publish(data=b"before")
        delivery = await alice_conn.read(after=1_000_000)
        assert delivery.response == {"after": 1}
        await alice_conn.publish(data=b"later")
        assert await delivery.bodies(1) == [b"later"]


async def test_a_delivery_carries_one_room_only(harness: BrokerHarness) -> None:
    async with harness.connect(harness.member(ROOM, OTHER_ROOM)) as alice_conn:
        delivery = await alice_conn.read(ROOM)
        await alice_conn.publish(OTHER_ROOM, b"elsewhere")
        await alice_conn.publish(ROOM, b"here")
        assert await delivery.bodies(1) == [b"here"]


async def test_own_delivery_has_only_the_users_frames_and_reports_the_last(harness: BrokerHarness) -> None:
    async with harness.connect(harness.member(ROOM)) as alice_conn, harness.connect(harness.member(ROOM)) as bob_conn:
        delivery = await alice_conn.read(own=True)
        lookup = {"last_of": delivery.token}
        assert await alice_conn.request_delivery(lookup) == {"seq": 0}
        for connection, body in ((bob_conn, b"one"), (alice_conn, b"two"), (bob_conn, b"three")):
            await connection.publish(data=body)
        assert await delivery.bodies(1) == [b"two"]
        assert await alice_conn.request_delivery(lookup) == {"seq": 2}

        whole_room = await bob_conn.read()
        for token in (delivery.token, whole_room.token, "unknown"):
            assert _code(await bob_conn.request_delivery({"last_of": token})) == "broker-unavailable"


async def test_lookups_of_old_frames_are_limited(harness: BrokerHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(last_frame, "BLOCK_CACHE_SECONDS", -1)
    monkeypatch.setattr(last_frame, "BLOCK_READ_COST", last_frame.LOOKUP_BURST)
    monkeypatch.setattr(last_frame, "time", SimpleNamespace(time=time.time, monotonic=lambda: 0.0))
    async with harness.connect(harness.member(ROOM)) as connection:
        await connection.publish()
        lookup = {"last_of": (await connection.read(own=True)).token}
        assert await connection.request_delivery(lookup) == {"seq": 1}
        assert _code(await connection.request_delivery(lookup)) == "broker-unavailable"
        assert (await connection.read()).response == {"after": 0}


async def test_a_reader_without_write_gets_a_delivery(harness: BrokerHarness) -> None:
    alice, reader = harness.member(ROOM), harness.member()
    harness.policy.readers[reader.user] = {ROOM}
    async with harness.connect(alice) as alice_conn, harness.connect(reader) as reader_conn:
        delivery = await reader_conn.read()
        await alice_conn.publish(data=b"for all")
        assert await delivery.bodies(1) == [b"for all"]


async def test_foreign_room_is_rejected(harness: BrokerHarness) -> None:
    alice, mallory = harness.member(ROOM), harness.member(OTHER_ROOM)
    async with harness.connect(alice) as alice_conn, harness.connect(mallory) as mallory_conn:
        delivery = await mallory_conn.read(ROOM)
        assert _code(delivery.response) == "not-found"
        await alice_conn.publish()
        own_delivery = await mallory_conn.read(OTHER_ROOM)
        await mallory_conn.publish(OTHER_ROOM, b"own")
        await own_delivery.next()
        assert delivery.pending == 0


TOKEN = "t" * 22


@pytest.mark.parametrize(
    "request_",
    [
        b"",
        b"not JSON",
        b"[]",
        b"{}",
        b"{" * 10_000,
        {"room": ROOM},
        {"room": ROOM, "token": "short", "after": 0},
        {"room": ROOM, "token": "t" * 44, "after": 0},
        {"room": ROOM, "token": "t" * 21 + ".", "after": 0},
        {"room": ROOM, "token": "t" * 21 + "*", "after": 0},
        {"room": "*", "token": TOKEN, "after": 0},
        {"room": ">", "token": TOKEN, "after": 0},
        {"room": f"{ROOM}.msg", "token": TOKEN, "after": 0},
        {"room": ROOM, "token": TOKEN, "after": -1},
        {"room": ROOM, "token": TOKEN, "after": 2**53},
        {"room": ROOM, "token": TOKEN, "after": "1"},
        {"room": ROOM, "token": TOKEN, "after": True},
        {"room": ROOM, "token": TOKEN, "after": 0, "deliver_subject": "ev.x"},
        {"room": None, "token": TOKEN, "after": 0},
    ],
    ids=lambda request: str(request)[:60],
)
async def test_malformed_request_is_rejected(harness: BrokerHarness, request_: object) -> None:
    async with harness.connect(harness.member(ROOM)) as alice_conn:
        assert _code(await alice_conn.request_delivery(request_)) == "invalid-input"


async def test_delivery_limit_is_per_user(harness: BrokerHarness) -> None:
    alice, bob = harness.member(ROOM), harness.member(ROOM)
    async with harness.connect(alice) as alice_conn, harness.connect(bob) as bob_conn:
        for _ in range(MAX_DELIVERIES_PER_USER // 50):
            responses = await asyncio.gather(*(_open(alice_conn) for _ in range(50)))
            assert all(response == {"after": 0} for response in responses)
        assert _code(await _open(alice_conn)) == "limit-reached"
        assert await _open(bob_conn) == {"after": 0}
        assert harness.broker.status().consumers == MAX_DELIVERIES_PER_USER + 1
        await harness.broker.revoke_room(alice.user, ROOM)
        assert harness.broker.status().consumers == 1


async def test_delivery_replaces_previous_one(harness: BrokerHarness) -> None:
    alice, bob = harness.member(ROOM), harness.member(ROOM)
    async with harness.connect(alice) as alice_conn, harness.connect(bob) as bob_conn:
        first = await alice_conn.read()
        second = {"room": ROOM, "token": secrets.token_urlsafe(16), "after": 0, "replaces": first.token}
        assert await bob_conn.request_delivery({**second, "token": secrets.token_urlsafe(16)}) == {"after": 0}
        assert harness.broker.status().consumers == 2  # users cannot replace each other's deliveries
        assert await alice_conn.request_delivery(second) == {"after": 0}
        assert harness.broker.status().consumers == 2
        assert await alice_conn.request_delivery({**second, "token": secrets.token_urlsafe(16)}) == {
            "after": 0
        }  # it is gone already
        assert harness.broker.status().consumers == 3


async def test_concurrency_limit_is_retryable(harness: BrokerHarness) -> None:
    """After an outage all readers send requests at once. One user alone cannot exhaust the limit."""
    members = [harness.member(ROOM) for _ in range(3)]
    async with (
        harness.connect(members[0]) as alice_conn,
        harness.connect(members[1]) as bob_conn,
        harness.connect(members[2]) as connection,
    ):
        while not harness.policy.calls.empty():
            harness.policy.calls.get_nowait()
        harness.policy.gate.clear()
        pending = []
        for greedy in (alice_conn, bob_conn):
            pending += [asyncio.create_task(_open(greedy)) for _ in range(MAX_USER_REQUESTS)]
            for _ in range(MAX_USER_REQUESTS):
                assert await harness.policy.calls.get() == greedy.member.user
            assert _code(await _open(greedy)) == BrokerUnavailableError.code
        assert _code(await _open(connection)) == BrokerUnavailableError.code
        harness.policy.gate.set()
        assert await asyncio.gather(*pending) == [{"after": 0}] * MAX_CONCURRENT_REQUESTS
        assert await _open(connection) == {"after": 0}


async def test_rate_limit_is_retryable(harness: BrokerHarness) -> None:
    async with harness.connect(harness.member(ROOM)) as mallory, harness.connect(harness.member(ROOM)) as bob_conn:
        handled = 0
        while True:
            codes = [
                _code(response)
                for response in await asyncio.gather(*(mallory.request_delivery({}) for _ in range(MAX_USER_REQUESTS)))
            ]
            handled += codes.count("invalid-input")
            if BrokerUnavailableError.code in codes:
                break
        assert handled >= OPEN_BURST
        assert await _open(bob_conn) == {"after": 0}


async def _open(connection: MemberConnection) -> dict[str, object]:
    return await connection.request_delivery({"room": ROOM, "token": secrets.token_urlsafe(16), "after": 0})


async def test_a_slow_reader_gets_everything_in_order(harness: BrokerHarness) -> None:
    """The backlog exceeds `MAX_PENDING`, so flow control has to work across accounts."""
    count, batch_size = 360, 20
    padding = b"x" * 200_000
    assert count * len(padding) > MAX_PENDING
    async with harness.connect(harness.member(ROOM)) as alice_conn, harness.connect(harness.member(ROOM)) as bob_conn:
        # Publish first: nats-server delivers nothing from a stream while it has frames to store.
        for first in range(0, count, batch_size):
            bodies = [b"%06d" % number + padding for number in range(first, first + batch_size)]
            await asyncio.gather(*(bob_conn.publish(data=body) for body in bodies))
        delivery = await alice_conn.read()
        for number in range(count):
            frame = await delivery.next()
            assert frame.data[:6] == b"%06d" % number
            assert frame.reply.split(".")[5] == str(number + 1)
        assert delivery.flow_responses > 0


async def test_revoked_delivery_is_unregistered(harness: BrokerHarness) -> None:
    alice = harness.member(ROOM)
    async with harness.connect(alice) as alice_conn:
        await alice_conn.read()
        assert harness.broker.status().consumers == 1
        await harness.broker.revoke_room(alice.user, ROOM)
        await eventually(lambda: harness.broker.status().consumers == 0)


async def test_stale_deletion_advisory_deletes_consumer(harness: BrokerHarness) -> None:
    """A late advisory about an earlier consumer with the same token must not leave an untracked one."""
    async with harness.connect(harness.member(ROOM)) as alice_conn:
        delivery = await alice_conn.read()
        daemon = await harness.broker.supervisor.connect()
        await daemon.publish(f"$JS.EVENT.ADVISORY.CONSUMER.DELETED.{STREAM}.{delivery.token}", b"{}")
        await daemon.flush()
        await daemon.close()
        await eventually(lambda: harness.broker.status().consumers == 0)
        async with harness.connect(harness.member(ROOM)) as bob_conn:
            await bob_conn.publish(data=b"too late")
            assert await (await bob_conn.read()).bodies(1) == [b"too late"]
        assert delivery.pending == 0


async def test_revoked_deliveries_leak_no_memory(harness: BrokerHarness) -> None:
    reader = harness.member()
    harness.policy.readers[reader.user] = {ROOM}
    session = harness.broker.supervisor.running()
    deliveries = session.consumers
    async with harness.connect(reader) as reader_conn:
        for _ in range(5):
            await reader_conn.read()
        await harness.broker.revoke_room(reader.user, ROOM)
        await reader_conn.closed.wait()
    attributes = vars(deliveries) | vars(vars(deliveries)["_deleter"])
    assert [name for name, value in attributes.items() if isinstance(value, set | dict) and value] == []


async def test_advisory_after_shutdown_leaves_no_task(harness: BrokerHarness) -> None:
    session = harness.broker.supervisor.running()
    async with harness.connect(harness.member(ROOM)) as alice_conn:
        delivery = await alice_conn.read()
    await harness.broker.stop()
    session.consumers.on_deleted(delivery.token)
    await eventually(lambda: "consumer deletion retry" not in {task.get_name() for task in asyncio.all_tasks()})


@pytest.mark.parametrize("is_removed", [False, True])
async def test_delivery_that_is_replaced_while_it_opens_blocks_logins_only_after_a_removal(
    harness: BrokerHarness, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_removed: bool
) -> None:
    """A reader replaces a delivery that a starved nats-server is too slow to open, or to delete."""
    monkeypatch.setattr(system_connections, "JETSTREAM_TIMEOUT", 0.5)
    monkeypatch.setattr(deleter, "DELETE_TIMEOUT", 0.1)
    consumers = harness.broker.supervisor.running().consumers
    user = harness.member(ROOM).user
    replies: asyncio.Queue[bytes] = asyncio.Queue()
    with frozen_nats_server(tmp_path):
        for request in ({"token": TOKEN}, {"token": secrets.token_urlsafe(16), "replaces": TOKEN}):
            await consumers.request(user, dump_json({"room": ROOM, **request}), replies.put)
            await harness.policy.calls.get()
        if is_removed:
            await consumers.revoke(user, ROOM)
        await eventually(lambda: replies.qsize() == 2)
        assert consumers.has_pending_revocation(user) == is_removed


def stall_consumer_creation(
    harness: BrokerHarness, monkeypatch: pytest.MonkeyPatch, stall_ended: asyncio.Event
) -> asyncio.Queue[asyncio.Task[Msg]]:
    """Delay the creation of the consumer `TOKEN` until `stall_ended`, and return a queue of the delayed requests."""
    connection = harness.broker.supervisor.running().conns.core
    send_request = connection.request
    creations: asyncio.Queue[asyncio.Task[Msg]] = asyncio.Queue()

    async def create_late(subject: str, payload: bytes) -> Msg:
        await stall_ended.wait()
        return await send_request(subject, payload, timeout=TIMEOUT)

    async def stall_creation(subject: str, payload: bytes = b"", **options: Any) -> Msg:
        if ".CONSUMER.CREATE." not in subject or TOKEN not in subject:
            return await send_request(subject, payload, **options)
        creation = asyncio.create_task(create_late(subject, payload))
        creations.put_nowait(creation)
        return await asyncio.shield(creation)

    monkeypatch.setattr(connection, "request", stall_creation)
    return creations


@pytest.mark.parametrize("is_removed_during_stall", [False, True])
async def test_consumer_that_is_created_late_does_not_survive_a_removal(
    harness: BrokerHarness, monkeypatch: pytest.MonkeyPatch, is_removed_during_stall: bool
) -> None:
    """After a stall, nats-server can answer a consumer's deletion before it creates that consumer."""
    session = harness.broker.supervisor.running()
    stall_ended = asyncio.Event()
    creations = stall_consumer_creation(harness, monkeypatch, stall_ended)
    user = harness.member(ROOM).user
    replies: asyncio.Queue[bytes] = asyncio.Queue()
    await session.consumers.request(user, dump_json({"room": ROOM, "token": TOKEN}), replies.put)
    creation = await creations.get()
    await asyncio.sleep(system_connections.JETSTREAM_TIMEOUT + 0.5)
    if is_removed_during_stall:
        await session.consumers.revoke(user, ROOM)
    stall_ended.set()
    await creation
    await replies.get()
    if not is_removed_during_stall:
        await session.consumers.revoke(user, ROOM)
    assert TOKEN not in await list_consumer_names(session.conns)


async def test_removed_member_has_no_connection_while_a_late_consumer_exists(
    harness: BrokerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A consumer delivers until it is deleted, and any connection of its user can subscribe to it."""
    session = harness.broker.supervisor.running()
    stall_ended = asyncio.Event()
    creations = stall_consumer_creation(harness, monkeypatch, stall_ended)
    member = harness.member(ROOM, OTHER_ROOM)
    replies: asyncio.Queue[bytes] = asyncio.Queue()
    async with harness.connect(member, f"rooms={OTHER_ROOM}") as other_connection:
        await session.consumers.request(member.user, dump_json({"room": ROOM, "token": TOKEN}), replies.put)
        await creations.get()
        await harness.broker.revoke_room(member.user, ROOM)
        assert not await can_connect(harness, member)
        await eventually(other_connection.closed.is_set)
    stall_ended.set()
    await replies.get()
    assert TOKEN not in await list_consumer_names(session.conns)
    assert await can_connect(harness, member)


def drop_creation_replies(harness: BrokerHarness, monkeypatch: pytest.MonkeyPatch, count: int) -> asyncio.Event:
    """Lose the replies to the next `count` consumer creations. The event is set once the first consumer exists."""
    monkeypatch.setattr(lost_replies, "REPLY_LIFETIME", 0.5)
    monkeypatch.setattr(lost_replies, "POLL_INTERVAL", 0.1)
    connection = harness.broker.supervisor.running().conns.core
    send_request = connection.request
    created = asyncio.Event()

    async def drop_reply(subject: str, payload: bytes = b"", **options: Any) -> Msg:
        nonlocal count
        reply = await send_request(subject, payload, **options)
        if ".CONSUMER.CREATE." in subject and TOKEN in subject and count > 0:
            count -= 1
            created.set()
            await asyncio.Event().wait()
        return reply

    monkeypatch.setattr(connection, "request", drop_reply)
    return created


@pytest.mark.parametrize(
    ("lost_count", "is_removed", "error_code"),
    [(1, False, None), (2, False, "broker-unavailable"), (1, True, "not-found")],
)
async def test_lost_reply_leaves_no_untracked_consumer(
    harness: BrokerHarness, monkeypatch: pytest.MonkeyPatch, lost_count: int, is_removed: bool, error_code: str | None
) -> None:
    session = harness.broker.supervisor.running()
    created = drop_creation_replies(harness, monkeypatch, lost_count)
    member = harness.member(ROOM)
    replies: asyncio.Queue[bytes] = asyncio.Queue()
    await session.consumers.request(member.user, dump_json({"room": ROOM, "token": TOKEN}), replies.put)
    await created.wait()
    if is_removed:
        await session.consumers.revoke(member.user, ROOM)
    assert json.loads(await replies.get()).get("error", {}).get("code") == error_code
    assert (TOKEN in await list_consumer_names(session.conns)) == (error_code is None)
    await session.consumers.revoke(member.user, ROOM)
    assert TOKEN not in await list_consumer_names(session.conns)
    assert await can_connect(harness, member)
    assert harness.broker.status().restarts == 0
