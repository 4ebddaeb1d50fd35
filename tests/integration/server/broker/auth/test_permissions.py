"""Members' publish and subscribe permissions."""

import json

import pytest

from tests.support.broker.harness import OTHER_ROOM, ROOM, BrokerHarness
from tests.support.builders import DirectoryBuilder
from unibus.crypto.encoding import b64u
from unibus.model import subjects
from unibus.server.broker.ingest.admission import HEADER_BYTES
from unibus.server.services.authorizer import MAX_ROOMS_PER_CONNECTION


async def test_a_member_publishes_and_reads_its_room_in_order(harness: BrokerHarness) -> None:
    alice, bob = harness.member(ROOM), harness.member(ROOM)
    async with harness.connect(alice) as alice_conn, harness.connect(bob) as bob_conn:
        assert await alice_conn.publish(data=b"one") == {"stream": subjects.STREAM, "seq": 1}
        delivery = await bob_conn.read(after=0)
        assert delivery.response == {"after": 0}
        for number in range(2, 200):
            await alice_conn.client.publish(alice.sender(), b"%d" % number)
        assert await delivery.bodies(199) == [b"one", *(b"%d" % number for number in range(2, 200))]


async def test_a_delivered_frame_keeps_its_subject_and_its_sequence(harness: BrokerHarness) -> None:
    alice = harness.member(ROOM)
    async with harness.connect(alice) as alice_conn:
        delivery = await alice_conn.read()
        await alice_conn.publish()
        frame = await delivery.next()
    assert frame.subject == alice.sender()
    assert frame.reply.split(".")[:6] == ["$JS", "ACK", subjects.STREAM, delivery.token, "1", "1"]


async def test_announcements_reach_exactly_their_users(harness: BrokerHarness) -> None:
    alice, bob = harness.member(ROOM), harness.member(ROOM)
    async with harness.connect(alice) as alice_conn, harness.connect(bob) as bob_conn:
        to_alice = await alice_conn.client.subscribe(subjects.events(alice.user))
        to_bob = await bob_conn.client.subscribe(subjects.events(bob.user))
        await alice_conn.client.flush()
        await bob_conn.client.flush()
        dir_builder = DirectoryBuilder(single_device=True)
        alice_record, bob_record = (dir_builder.apply(dir_builder.sign_admit(name)) for name in ("cyd", "dan"))
        await harness.broker.announce({alice.user}, alice_record, {alice.user: b"hers", bob.user: b"his"})
        await harness.broker.announce({bob.user}, bob_record, {})
        assert json.loads((await to_alice.next_msg()).data) == {
            "log": "directory",
            "sequence": 2,
            "hash": alice_record.head.hash,
            "record": alice_record.raw.decode(),
            "sealed": b64u(b"hers"),
        }
        # Bob's subscription would have held Alice's announcement before his own.
        assert json.loads((await to_bob.next_msg()).data)["hash"] == bob_record.head.hash


async def test_a_connection_opens_only_the_rooms_it_names(harness: BrokerHarness) -> None:
    alice = harness.member(ROOM, OTHER_ROOM)
    async with harness.connect(alice, rooms=f"rooms={ROOM}") as alice_conn:
        assert (await alice_conn.publish(ROOM))["seq"] == 1
        await alice_conn.client.publish(alice.sender(OTHER_ROOM), b"x")
        assert "permissions violation for publish" in await alice_conn.next_error()


async def test_maximum_rooms_per_connection(harness: BrokerHarness) -> None:
    alphabet = "abcdefghijklmnopqrstuvwxyz"
    names = [f"{alphabet[n // 26]}{alphabet[n % 26]}".ljust(26, "a") for n in range(MAX_ROOMS_PER_CONNECTION)]
    alice = harness.member(*names)
    async with harness.connect(alice, rooms="rooms=" + ",".join(names)) as alice_conn:
        assert (await alice_conn.publish(names[-1]))["seq"] == 1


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


async def test_other_publishes_are_rejected(harness: BrokerHarness) -> None:
    alice, bob = harness.member(ROOM), harness.member(ROOM, OTHER_ROOM)
    async with harness.connect(alice) as alice_conn:
        for subject in _foreign_publishes(alice.user, bob.user):
            await alice_conn.client.publish(subject, b"{}")
            assert f'publish to "{subject.lower()}"' in await alice_conn.next_error()
        assert (await alice_conn.publish())["seq"] == 1, "nothing was stored before"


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


async def test_other_subscriptions_are_rejected(harness: BrokerHarness) -> None:
    alice, bob = harness.member(ROOM), harness.member(ROOM)
    async with harness.connect(alice) as alice_conn:
        for subject in _foreign_subscriptions(alice.user, bob.user):
            await alice_conn.client.subscribe(subject)
            assert f'subscription to "{subject.lower()}"' in await alice_conn.next_error()


@pytest.mark.parametrize("size", [0, (1 << 20) - HEADER_BYTES])
async def test_frames_up_to_the_limit_are_stored(harness: BrokerHarness, size: int) -> None:
    async with harness.connect(harness.member(ROOM)) as alice_conn:
        assert (await alice_conn.publish(data=b"x" * size))["seq"] == 1
