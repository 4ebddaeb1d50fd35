"""Members' publish and subscribe permissions."""

import json

import pytest

from tests.integration.server.broker.stage import OTHER_ROOM, ROOM, Stage
from tests.support.builders import Story
from unibus.crypto.encoding import b64u
from unibus.model import subjects
from unibus.server.broker.ingest.admission import HEADER_BYTES
from unibus.server.services.authorizer import ROOMS_A_CONNECTION


async def test_a_member_publishes_and_reads_its_room_in_order(stage: Stage) -> None:
    alice, bob = stage.member(ROOM), stage.member(ROOM)
    async with stage.connect(alice) as a, stage.connect(bob) as b:
        assert await a.publish(data=b"one") == {"stream": subjects.STREAM, "seq": 1}
        reading = await b.read(after=0)
        assert reading.answer == {"after": 0}
        for number in range(2, 200):
            await a.client.publish(alice.sender(), b"%d" % number)
        assert await reading.bodies(199) == [b"one", *(b"%d" % number for number in range(2, 200))]


async def test_a_delivered_frame_keeps_its_subject_and_its_sequence(stage: Stage) -> None:
    alice = stage.member(ROOM)
    async with stage.connect(alice) as a:
        reading = await a.read()
        await a.publish()
        frame = await reading.next()
    assert frame.subject == alice.sender()
    assert frame.reply.split(".")[:6] == ["$JS", "ACK", subjects.STREAM, reading.token, "1", "1"]


async def test_announcements_reach_exactly_their_users(stage: Stage) -> None:
    alice, bob = stage.member(ROOM), stage.member(ROOM)
    async with stage.connect(alice) as a, stage.connect(bob) as b:
        to_alice = await a.client.subscribe(subjects.events(alice.user))
        to_bob = await b.client.subscribe(subjects.events(bob.user))
        await a.client.flush()
        await b.client.flush()
        story = Story()
        hers, his = (story.take(story.admission(name)) for name in ("cyd", "dan"))
        await stage.plane.announce({alice.user}, hers, {alice.user: b"hers", bob.user: b"his"})
        await stage.plane.announce({bob.user}, his, {})
        assert json.loads((await to_alice.next_msg()).data) == {
            "log": "directory",
            "sequence": 2,
            "hash": hers.head.hash,
            "record": hers.raw.decode(),
            "sealed": b64u(b"hers"),
        }
        # Bob's subscription would have held Alice's announcement before his own.
        assert json.loads((await to_bob.next_msg()).data)["hash"] == his.head.hash


async def test_a_connection_opens_only_the_rooms_it_names(stage: Stage) -> None:
    alice = stage.member(ROOM, OTHER_ROOM)
    async with stage.connect(alice, rooms=f"rooms={ROOM}") as a:
        assert (await a.publish(ROOM))["seq"] == 1
        await a.client.publish(alice.sender(OTHER_ROOM), b"x")
        assert "permissions violation for publish" in await a.refused()


async def test_a_connection_may_carry_as_many_rooms_as_is_said(stage: Stage) -> None:
    alphabet = "abcdefghijklmnopqrstuvwxyz"
    names = [f"{alphabet[n // 26]}{alphabet[n % 26]}".ljust(26, "a") for n in range(ROOMS_A_CONNECTION)]
    alice = stage.member(*names)
    async with stage.connect(alice, rooms="rooms=" + ",".join(names)) as a:
        assert (await a.publish(names[-1]))["seq"] == 1


def _foreign_publishes(own: str, other: str) -> list[str]:
    return [
        subjects.room_messages(OTHER_ROOM, own),
        subjects.room_messages(ROOM, other),
        subjects.room_messages(ROOM, "*"),
        f"{subjects.room_messages(ROOM, own)}.more",
        subjects.control(other, "deliver"),
        subjects.control(own, "other"),
        subjects.delivery(other, "t" * 22),
        subjects.delivery(own, "t" * 22),
        subjects.events(other),
        subjects.events(own),
        f"{subjects.inbox_prefix(other)}.x",
        "$JS.API.STREAM.DELETE.ROOMS",
        "$JS.API.STREAM.MSG.GET.ROOMS",
        "$JS.API.DIRECT.GET.ROOMS",
        f"$JS.API.CONSUMER.CREATE.ROOMS.x.{subjects.room_messages(ROOM)}",
        "$JS.ACK.ROOMS.x.1.1.1.1.0",
        "$JS.FC.OTHER.x.y",
        "$SYS.REQ.SERVER.PING",
        "$SYS.REQ.ACCOUNT.PING.CONNZ",
        "$SYS.REQ.USER.AUTH",
        "$KV.directory.x",
        "anything",
    ]


async def test_nothing_else_can_be_published(stage: Stage) -> None:
    alice, bob = stage.member(ROOM), stage.member(ROOM, OTHER_ROOM)
    async with stage.connect(alice) as a:
        for subject in _foreign_publishes(alice.user, bob.user):
            await a.client.publish(subject, b"{}")
            assert f'publish to "{subject.lower()}"' in await a.refused()
        assert (await a.publish())["seq"] == 1, "nothing was stored before"


def _foreign_subscriptions(own: str, other: str) -> list[str]:
    return [
        ">",
        "*.>",
        "room.>",
        subjects.room_messages(ROOM, own),
        subjects.control(own, "deliver"),
        subjects.delivery(other, "*"),
        subjects.delivery("*", "*"),
        subjects.events(other),
        subjects.events("*"),
        f"{subjects.inbox_prefix(other)}.>",
        "_INBOX.>",
        "_R_.>",
        "$JS.>",
        "$SYS.>",
        "$KV.>",
    ]


async def test_nothing_else_can_be_subscribed_to(stage: Stage) -> None:
    alice, bob = stage.member(ROOM), stage.member(ROOM)
    async with stage.connect(alice) as a:
        for subject in _foreign_subscriptions(alice.user, bob.user):
            await a.client.subscribe(subject)
            assert f'subscription to "{subject.lower()}"' in await a.refused()


@pytest.mark.parametrize("size", [0, (1 << 20) - HEADER_BYTES])
async def test_frames_up_to_the_limit_are_stored(stage: Stage, size: int) -> None:
    async with stage.connect(stage.member(ROOM)) as a:
        assert (await a.publish(data=b"x" * size))["seq"] == 1
