"""Account isolation: every forbidden subject, tried with a plain client against a real server.

The tests also observe the daemon's accounts, to check that nothing arrives there.
"""

import json
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import NamedTuple

import pytest
from nats.aio.msg import Msg

from tests.support.broker.harness import OTHER_ROOM, ROOM, Member, MemberConnection
from tests.support.broker.privileged import PrivilegedHarness, privileged_harness
from unibus.model import subjects
from unibus.server.broker.cluster import peers

STREAM, CONSUMER, TOKEN = subjects.STREAM, "consumer", "t" * 22
EVIL = b'{"name":"EVIL","subjects":["evil.>"],"deliver_subject":"evil.x"}'

JETSTREAM = [
    "$JS.API.INFO",
    "$JS.API.ACCOUNT.PURGE.CORE",
    "$JS.API.ACCOUNT.STREAM.MOVE.CORE.ROOMS",
    "$JS.API.STREAM.CREATE.EVIL",
    f"$JS.API.STREAM.UPDATE.{STREAM}",
    f"$JS.API.STREAM.INFO.{STREAM}",
    f"$JS.API.STREAM.DELETE.{STREAM}",
    f"$JS.API.STREAM.PURGE.{STREAM}",
    f"$JS.API.STREAM.SNAPSHOT.{STREAM}",
    f"$JS.API.STREAM.RESTORE.{STREAM}",
    f"$JS.API.STREAM.MSG.GET.{STREAM}",
    f"$JS.API.STREAM.MSG.DELETE.{STREAM}",
    f"$JS.API.STREAM.PEER.REMOVE.{STREAM}",
    f"$JS.API.STREAM.LEADER.STEPDOWN.{STREAM}",
    "$JS.API.STREAM.LIST",
    "$JS.API.STREAM.NAMES",
    "$JS.API.META.LEADER.STEPDOWN",
    "$JS.API.SERVER.REMOVE",
    f"$JS.API.DIRECT.GET.{STREAM}",
    f"$JS.API.DIRECT.GET.{STREAM}.{subjects.room_messages(OTHER_ROOM, 'x')}",
    f"$JS.API.CONSUMER.CREATE.{STREAM}",
    f"$JS.API.CONSUMER.CREATE.{STREAM}.{CONSUMER}",
    f"$JS.API.CONSUMER.CREATE.{STREAM}.{CONSUMER}.{subjects.room_messages(OTHER_ROOM, 'x')}",
    f"$JS.API.CONSUMER.DURABLE.CREATE.{STREAM}.{CONSUMER}",
    f"$JS.API.CONSUMER.DELETE.{STREAM}.{CONSUMER}",
    f"$JS.API.CONSUMER.INFO.{STREAM}.{CONSUMER}",
    f"$JS.API.CONSUMER.LIST.{STREAM}",
    f"$JS.API.CONSUMER.NAMES.{STREAM}",
    f"$JS.API.CONSUMER.PAUSE.{STREAM}.{CONSUMER}",
    f"$JS.API.CONSUMER.RESET.{STREAM}.{CONSUMER}",
    f"$JS.API.CONSUMER.UNPIN.{STREAM}.{CONSUMER}",
    f"$JS.API.CONSUMER.LEADER.STEPDOWN.{STREAM}.{CONSUMER}",
    f"$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{CONSUMER}",
    f"$JS.ACK.{STREAM}.{CONSUMER}.1.1.1.1.0",
    f"$JS.SNAPSHOT.ACK.{STREAM}.x",
    f"$JS.SNAPSHOT.RESTORE.{STREAM}.x",
    f"$JSC.CI.{STREAM}.{CONSUMER}",
]
"""JetStream's API subjects. Stream creation and update cover mirrors, sources and republishing."""
DAEMON_CALLS = {f"$JS.API.STREAM.INFO.{STREAM}", f"$JS.API.STREAM.MSG.GET.{STREAM}"}
"""Calls that the daemon itself makes periodically."""
SYSTEM = [
    "$SYS.REQ.SERVER.PING",
    "$SYS.REQ.SERVER.PING.CONNZ",
    "$SYS.REQ.SERVER.PING.RELOAD",
    "$SYS.REQ.SERVER.PING.KICK",
    "$SYS.REQ.ACCOUNT.CORE.CONNZ",
    "$SYS.REQ.ACCOUNT.PING.STATZ",
    "$SYS.REQ.CLAIMS.UPDATE",
    "$SYS.REQ.USER.AUTH",
    "$SYS.REQ.USER.INFO",
    "$SYS._INBOX.x.y",
    "$SYS.ACCOUNT.BUS.CONNECT",
]
BUCKETS = ["$KV.directory.x", "$KV.unibus.x", "$O.blobs.C.x", "$O.blobs.M.x", "$MQTT.sess.x", "$NRG.V.x", "$LDS.x"]
BUCKETS += ["$O.unibus-blobs.C.x", "$O.unibus-blobs.M.x"]


class Scenario(NamedTuple):
    """Mallory, who is in ROOM, and Bob, who is in both rooms."""

    bus: PrivilegedHarness
    mallory: MemberConnection
    bob: MemberConnection


@pytest.fixture
async def scenario(tmp_path: Path) -> AsyncIterator[Scenario]:
    async with privileged_harness(tmp_path) as bus:
        mallory, bob = bus.harness.member(ROOM), bus.harness.member(ROOM, OTHER_ROOM)
        async with bus.harness.connect(mallory) as mallory_conn, bus.harness.connect(bob) as bob_conn:
            yield Scenario(bus, mallory_conn, bob_conn)


def foreign_subjects(member: Member, other: Member) -> list[str]:
    """Return subjects that belong to another user, another room or the daemon."""
    return [
        subjects.room_messages(OTHER_ROOM, member.user),
        subjects.room_messages(OTHER_ROOM, other.user),
        subjects.room_messages(ROOM, other.user),
        subjects.room_messages(ROOM, "*"),
        "room.*.msg.*",
        "room.>",
        subjects.room_signals(ROOM, other.user, "all"),
        subjects.room_signals(OTHER_ROOM, member.user, "all"),
        subjects.control(other.user, "deliver"),
        subjects.control("*", "deliver"),
        subjects.delivery(other.user, TOKEN),
        subjects.delivery(member.user, TOKEN),
        subjects.events(other.user),
        subjects.events(member.user),
        f"{subjects.inbox_prefix(other.user)}.x",
        "_INBOX.x",
        "_R_.x.y",
        peers.confirmation_subject("n1"),
    ]


async def test_forbidden_publishes_reach_nobody(scenario: Scenario) -> None:
    mallory = scenario.mallory
    forbidden = [*JETSTREAM, *SYSTEM, *BUCKETS, *foreign_subjects(mallory.member, scenario.bob.member), ">"]
    async with scenario.bus.tap(scenario.bus.keys.core) as core:
        for subject in forbidden:
            await mallory.client.publish(subject, EVIL, reply=f"{subjects.inbox_prefix(mallory.member.user)}.answer")
            assert f'publish to "{subject.lower()}"' in await mallory.next_error(), subject
        await mallory.publish()  # everything before this has been processed
        await core.client.flush()
    assert set(forbidden) & set(core.subjects) <= DAEMON_CALLS
    assert mallory.member.sender() in core.subjects, "the tap is not working"
    assert (await scenario.bob.publish())["seq"] == 2


async def test_forbidden_subscriptions_receive_nothing(scenario: Scenario) -> None:
    mallory, bob = scenario.mallory, scenario.bob
    forbidden = [
        *(">", "*", "*.>", "room.>", "room.*.msg.*", "room.*.sig.>", "dlv.>", "ev.>", "ctl.>", "_INBOX.>", "_R_.>"),
        *("$JS.>", "$JS.API.>", "$JS.EVENT.>", "$JS.ACK.>", *subjects.FLOW_CONTROL, "$SYS.>", "$KV.>", "$O.>"),
        subjects.room_messages(ROOM, mallory.member.user),
        subjects.room_messages(OTHER_ROOM),
        subjects.room_signals(OTHER_ROOM),
        subjects.room_signals(ROOM, "*", bob.member.user),
        subjects.delivery(bob.member.user, "*"),
        subjects.delivery("*", "*"),
        subjects.events(bob.member.user),
        subjects.control(bob.member.user, "deliver"),
        f"{subjects.inbox_prefix(bob.member.user)}.>",
    ]
    received: list[str] = []

    async def on_message(message: Msg) -> None:
        received.append(message.subject)

    for subject in forbidden:
        for queue in ("", "workers"):
            await mallory.client.subscribe(subject, queue=queue, cb=on_message)
            assert f'subscription to "{subject.lower()}"' in await mallory.next_error(), subject
    delivery = await bob.read(OTHER_ROOM)
    await bob.publish(OTHER_ROOM, b"secret")
    await delivery.next()
    await mallory.publish()
    assert received == []


def allowed_publishes(mallory: Member, token: str) -> Iterable[tuple[str, bytes]]:
    """Yield every subject that a member may publish to, with valid and invalid bodies."""
    control = subjects.control(mallory.user, "deliver")
    yield subjects.room_messages(ROOM, mallory.user), EVIL
    yield subjects.room_signals(ROOM, mallory.user, "all"), EVIL
    yield subjects.room_signals(ROOM, mallory.user, mallory.user), EVIL
    yield control, EVIL
    yield control, json.dumps({"room": ROOM, "token": token, "after": 0}).encode()
    yield f"$JS.FC.{STREAM}.{token}.x", EVIL
    yield f"$JS.FC.{STREAM}.x.y", EVIL


@pytest.mark.parametrize("kind", ["jetstream", "system", "buckets", "others"])
async def test_reply_subject_cannot_cross_accounts(scenario: Scenario, kind: str) -> None:
    """nats-server does not check reply subjects, so try every target from every allowed subject."""
    bus, mallory, bob = scenario
    member = mallory.member
    targets = {
        "jetstream": JETSTREAM,
        "system": SYSTEM,
        "buckets": BUCKETS,
        "others": foreign_subjects(member, bob.member),
    }[kind]
    await bob.publish(OTHER_ROOM, b"kept")
    delivery = await bob.read(OTHER_ROOM)
    await delivery.next()
    before = await streams(bus)
    async with bus.tap(bus.keys.core) as core, bus.tap(bus.keys.system) as system:
        sent = 0
        for number, target in enumerate(targets):
            for subject, body in allowed_publishes(member, f"{number:022}"):
                await mallory.client.publish(subject, body, reply=target)
                sent += subject == member.sender()
        last = await mallory.publish()
        await core.client.flush()
        await system.client.flush()
    reached = set(targets) & {*core.subjects, *system.subjects}
    assert reached <= DAEMON_CALLS
    assert int(str(last["seq"])) <= sent + 2, "nothing was stored but what mallory wrote into her own room"
    assert await streams(bus) == before
    assert not bob.closed.is_set()
    assert delivery.pending == 0
    await bob.publish(OTHER_ROOM, b"goes on")
    assert (await delivery.next()).data == b"goes on"


async def streams(bus: PrivilegedHarness) -> dict[str, object]:
    """Return the stream names, and the message stream's configuration and first sequence."""
    async with bus.connect_as(bus.keys.core) as client:
        names = json.loads((await client.request("$JS.API.STREAM.NAMES", b"")).data)
        info = json.loads((await client.request(f"$JS.API.STREAM.INFO.{STREAM}", b"")).data)
    return {"names": names["streams"], "config": info["config"], "first": info["state"]["first_seq"]}


async def test_a_reply_subject_cannot_reach_another_member(
    scenario: Scenario,
) -> None:
    _, mallory, bob = scenario
    delivery = await bob.read(ROOM, after=0)
    received: list[bytes] = []

    async def on_message(message: Msg) -> None:
        received.append(message.data)

    events, inbox = subjects.events(bob.member.user), subjects.inbox_prefix(bob.member.user)
    await bob.client.subscribe(events, cb=on_message)
    await bob.client.flush()
    targets = (events, f"{inbox}.x", subjects.delivery(bob.member.user, delivery.token))
    for target in targets:
        for subject, body in allowed_publishes(mallory.member, "u" * 22):
            await mallory.client.publish(subject, body, reply=target)
    await mallory.publish(data=b"last")
    assert await delivery.bodies(1) == [b"last"]
    assert received == []
