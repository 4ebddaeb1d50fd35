"""Account isolation: every forbidden subject, tried with a plain client against a real server.

The tests also observe the daemon's accounts, to check that nothing arrives there.
"""

import json
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import NamedTuple

import pytest
from nats.aio.msg import Msg

from tests.integration.server.broker.stage import OTHER_ROOM, ROOM, Connection, Member
from tests.integration.server.broker.watched import Watched, watched
from unibus.model import subjects
from unibus.server.broker.cluster import peers

S, C, TOKEN = subjects.STREAM, "consumer", "t" * 22
EVIL = b'{"name":"EVIL","subjects":["evil.>"],"deliver_subject":"evil.x"}'

JETSTREAM = [
    "$JS.API.INFO",
    "$JS.API.ACCOUNT.PURGE.CORE",
    "$JS.API.ACCOUNT.STREAM.MOVE.CORE.ROOMS",
    "$JS.API.STREAM.CREATE.EVIL",
    f"$JS.API.STREAM.UPDATE.{S}",
    f"$JS.API.STREAM.INFO.{S}",
    f"$JS.API.STREAM.DELETE.{S}",
    f"$JS.API.STREAM.PURGE.{S}",
    f"$JS.API.STREAM.SNAPSHOT.{S}",
    f"$JS.API.STREAM.RESTORE.{S}",
    f"$JS.API.STREAM.MSG.GET.{S}",
    f"$JS.API.STREAM.MSG.DELETE.{S}",
    f"$JS.API.STREAM.PEER.REMOVE.{S}",
    f"$JS.API.STREAM.LEADER.STEPDOWN.{S}",
    "$JS.API.STREAM.LIST",
    "$JS.API.STREAM.NAMES",
    "$JS.API.META.LEADER.STEPDOWN",
    "$JS.API.SERVER.REMOVE",
    f"$JS.API.DIRECT.GET.{S}",
    f"$JS.API.DIRECT.GET.{S}.{subjects.room_messages(OTHER_ROOM, 'x')}",
    f"$JS.API.CONSUMER.CREATE.{S}",
    f"$JS.API.CONSUMER.CREATE.{S}.{C}",
    f"$JS.API.CONSUMER.CREATE.{S}.{C}.{subjects.room_messages(OTHER_ROOM, 'x')}",
    f"$JS.API.CONSUMER.DURABLE.CREATE.{S}.{C}",
    f"$JS.API.CONSUMER.DELETE.{S}.{C}",
    f"$JS.API.CONSUMER.INFO.{S}.{C}",
    f"$JS.API.CONSUMER.LIST.{S}",
    f"$JS.API.CONSUMER.NAMES.{S}",
    f"$JS.API.CONSUMER.PAUSE.{S}.{C}",
    f"$JS.API.CONSUMER.RESET.{S}.{C}",
    f"$JS.API.CONSUMER.UNPIN.{S}.{C}",
    f"$JS.API.CONSUMER.LEADER.STEPDOWN.{S}.{C}",
    f"$JS.API.CONSUMER.MSG.NEXT.{S}.{C}",
    f"$JS.ACK.{S}.{C}.1.1.1.1.0",
    f"$JS.SNAPSHOT.ACK.{S}.x",
    f"$JS.SNAPSHOT.RESTORE.{S}.x",
    f"$JSC.CI.{S}.{C}",
]
"""JetStream's API subjects. Stream creation and update cover mirrors, sources and republishing."""
OWN = {f"$JS.API.STREAM.INFO.{S}", f"$JS.API.STREAM.MSG.GET.{S}"}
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


class Scene(NamedTuple):
    """Mallory, who is in ROOM, and Bob, who is in both rooms."""

    bus: Watched
    mallory: Connection
    bob: Connection


@pytest.fixture
async def scene(tmp_path: Path) -> AsyncIterator[Scene]:
    async with watched(tmp_path) as bus:
        mallory, bob = bus.stage.member(ROOM), bus.stage.member(ROOM, OTHER_ROOM)
        async with bus.stage.connect(mallory) as m, bus.stage.connect(bob) as b:
            yield Scene(bus, m, b)


def reserved(member: Member, other: Member) -> list[str]:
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
        peers.subject("n1"),
    ]


async def test_every_other_subject_is_refused_and_reaches_nobody(scene: Scene) -> None:
    mallory = scene.mallory
    every = [*JETSTREAM, *SYSTEM, *BUCKETS, *reserved(mallory.member, scene.bob.member), ">"]
    async with scene.bus.onlooker(scene.bus.keys.core) as core:
        for subject in every:
            await mallory.client.publish(subject, EVIL, reply=f"{subjects.inbox_prefix(mallory.member.user)}.answer")
            assert f'publish to "{subject.lower()}"' in await mallory.refused(), subject
        await mallory.publish()  # everything before this has been processed
        await core.client.flush()
    assert set(every) & set(core.seen) <= OWN
    assert mallory.member.sender() in core.seen, "the tap is not working"
    assert (await scene.bob.publish())["seq"] == 2


async def test_no_subscription_hears_what_is_not_ones_own(scene: Scene) -> None:
    mallory, bob = scene.mallory, scene.bob
    tries = [
        *(">", "*", "*.>", "room.>", "room.*.msg.*", "room.*.sig.>", "dlv.>", "ev.>", "ctl.>", "_INBOX.>", "_R_.>"),
        *("$JS.>", "$JS.API.>", "$JS.EVENT.>", "$JS.ACK.>", subjects.FLOW_CONTROL, "$SYS.>", "$KV.>", "$O.>"),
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
    heard: list[str] = []

    async def hear(message: Msg) -> None:
        heard.append(message.subject)

    for subject in tries:
        for queue in ("", "workers"):
            await mallory.client.subscribe(subject, queue=queue, cb=hear)
            assert f'subscription to "{subject.lower()}"' in await mallory.refused(), subject
    reading = await bob.read(OTHER_ROOM)
    await bob.publish(OTHER_ROOM, b"secret")
    await reading.next()
    await mallory.publish()
    assert heard == []


def launches(mallory: Member, token: str) -> Iterable[tuple[str, bytes]]:
    """Yield every subject that a member may publish to, with valid and invalid bodies."""
    ask = subjects.control(mallory.user, "deliver")
    yield subjects.room_messages(ROOM, mallory.user), EVIL
    yield subjects.room_signals(ROOM, mallory.user, "all"), EVIL
    yield subjects.room_signals(ROOM, mallory.user, mallory.user), EVIL
    yield ask, EVIL
    yield ask, json.dumps({"room": ROOM, "token": token, "after": 0}).encode()
    yield f"$JS.FC.{S}.{token}.x", EVIL
    yield f"$JS.FC.{S}.x.y", EVIL


@pytest.mark.parametrize("kind", ["jetstream", "system", "buckets", "others"])
async def test_a_reply_subject_makes_nobody_speak_for_the_member(scene: Scene, kind: str) -> None:
    """nats-server does not check reply subjects, so try every target from every allowed subject."""
    bus, mallory, bob = scene
    member = mallory.member
    targets = {
        "jetstream": JETSTREAM,
        "system": SYSTEM,
        "buckets": BUCKETS,
        "others": reserved(member, bob.member),
    }[kind]
    await bob.publish(OTHER_ROOM, b"kept")
    reading = await bob.read(OTHER_ROOM)
    await reading.next()
    before = await streams(bus)
    async with bus.onlooker(bus.keys.core) as core, bus.onlooker(bus.keys.system) as system:
        sent = 0
        for number, target in enumerate(targets):
            for subject, body in launches(member, f"{number:022}"):
                await mallory.client.publish(subject, body, reply=target)
                sent += subject == member.sender()
        last = await mallory.publish()
        await core.client.flush()
        await system.client.flush()
    reached = set(targets) & {*core.seen, *system.seen}
    assert reached <= OWN
    assert int(str(last["seq"])) <= sent + 2, "nothing was stored but what mallory wrote into her own room"
    assert await streams(bus) == before
    assert not bob.closed.is_set()
    assert reading.waiting == 0
    await bob.publish(OTHER_ROOM, b"goes on")
    assert (await reading.next()).data == b"goes on"


async def streams(bus: Watched) -> dict[str, object]:
    """Return the stream names, and the message stream's configuration and first sequence."""
    async with bus.inside(bus.keys.core) as client:
        names = json.loads((await client.request("$JS.API.STREAM.NAMES", b"")).data)
        info = json.loads((await client.request(f"$JS.API.STREAM.INFO.{S}", b"")).data)
    return {"names": names["streams"], "config": info["config"], "first": info["state"]["first_seq"]}


async def test_a_reply_subject_cannot_reach_another_member(
    scene: Scene,
) -> None:
    _, mallory, bob = scene
    reading = await bob.read(ROOM, after=0)
    heard: list[bytes] = []

    async def hear(message: Msg) -> None:
        heard.append(message.data)

    events, inbox = subjects.events(bob.member.user), subjects.inbox_prefix(bob.member.user)
    await bob.client.subscribe(events, cb=hear)
    await bob.client.flush()
    targets = (events, f"{inbox}.x", subjects.delivery(bob.member.user, reading.token))
    for target in targets:
        for subject, body in launches(mallory.member, "u" * 22):
            await mallory.client.publish(subject, body, reply=target)
    await mallory.publish(data=b"last")
    assert await reading.bodies(1) == [b"last"]
    assert heard == []
