"""Which records the review after a theft selects, and the commands that it gives. Ada's device is the stolen one."""

import pytest

from tests.support.builders import SIGNED_AT, device, identity_in, user
from tests.support.world import World
from unibus._util.durations import parse_duration
from unibus.client._logs.changes import RecordSigner
from unibus.client._membership.review import _TEXTS, Reviewer
from unibus.crypto.nkeys import DeviceId
from unibus.model.bodies import (
    DIRECTORY_TYPES,
    ROOM_TYPES,
    RoomArchive,
    RoomLeave,
    RoomRetention,
    RoomSetRole,
    StrictModel,
    UserRole,
)
from unibus.model.records import DIRECTORY, read_record, room_log
from unibus.model.sizes import parse_size

LOST_AT = SIGNED_AT + 86_400


class Theft(World):
    """Ada owns "ops" with bob in it. From then on, records are dated `at`."""

    at = SIGNED_AT

    def __init__(self) -> None:
        super().__init__()
        self.add_users("bob", "eve")
        self.add_users("cyd", role="admin")
        self.room = self.create_room("ops")
        self.add(self.room, "bob")
        self.at = LOST_AT

    def signer(self, name: str) -> RecordSigner:
        return RecordSigner(identity_in(self.directory, name), self.at, self.random)

    def change(self, body: StrictModel, by: str = "ada") -> None:
        self.append(self.signer(by).sign_room_record(self.rooms[self.room], self.directory, body))

    def review(self, room: str | None, *, is_namesake: bool = False) -> list[tuple[str, ...]]:
        reviewer = Reviewer(self.directory, DeviceId(user("ada")), {device("ada")}, LOST_AT)
        records = [read_record(raw) for raw in self.logs[room_log(room) if room else DIRECTORY]]
        if room is None:
            changes = reviewer.describe_directory(reviewer.select_directory(records))
        else:
            selected = reviewer.select_room(records, is_namesake=is_namesake)
            changes = reviewer.describe_room(self.rooms[room], records, selected)
        return [
            (f"{item.by.partition('/')[0]} {item.text} x{item.count}".removesuffix(" x1"), *item.undo)
            for item in changes
        ]


@pytest.fixture
def world() -> Theft:
    return Theft()


def test_every_record_type_can_be_described() -> None:
    assert {*DIRECTORY_TYPES, *ROOM_TYPES} - set(_TEXTS) == {"device.request", "room.retention"}


def test_founder_is_not_shown_everyone_ever_added(world: Theft) -> None:
    assert (world.review(None), world.review(world.room)) == ([], [])


@pytest.mark.parametrize(("age", "lines"), [(600, 1), (601, 0)])
def test_review_begins_ten_minutes_early(world: Theft, age: int, lines: int) -> None:
    world.at = LOST_AT - age
    world.add(world.room, "eve")
    assert len(world.review(world.room)) == lines


def test_later_records_are_listed_whatever_their_date(world: Theft) -> None:
    world.rotate(world.room)
    world.at = SIGNED_AT
    world.add(world.room, "cyd", "owner")
    world.rotate(world.room, by="cyd")
    world.add(world.room, "eve", by="cyd")
    assert world.review(world.room) == [
        ("cyd added eve as member", f"unibus room remove {world.room} eve"),
        ("ada added cyd as owner", f"unibus room remove {world.room} cyd"),
        ("ada rotated the key",),
    ]


def test_users_whom_a_new_admin_added_are_listed(world: Theft) -> None:
    world.append(world.signer("ada").sign_directory_record(world.directory, UserRole(user=user("bob"), role="admin")))
    world.append(world.sign_add_user("mallory", identity_in(world.directory, "mallory"), by="bob"))
    assert world.review(None) == [
        ("bob added mallory to the bus as member", "unibus user revoke mallory"),
        ("ada made bob admin", "unibus user role bob member"),
    ]


def test_repeated_records_bury_nothing(world: Theft) -> None:
    world.remove(world.room, "bob")
    for _ in range(5):
        world.rotate(world.room)
        world.add(world.room, "eve")
        world.remove(world.room, "eve")
    assert world.review(world.room) == [
        ("ada removed eve x5",),
        ("ada added eve as member x5",),
        ("ada rotated the key x5",),
        ("ada removed bob", f"unibus room add {world.room} bob --role member"),
    ]


def test_accomplice_whom_another_owner_removed_is_not_added_again(world: Theft) -> None:
    world.at = SIGNED_AT
    world.add(world.room, "cyd", "owner")
    world.at = LOST_AT
    world.add(world.room, "eve")
    world.remove(world.room, "eve", by="cyd")
    assert world.review(world.room) == [("cyd removed eve",), ("ada added eve as member",)]


def test_role_is_restored_unless_the_room_is_archived(world: Theft) -> None:
    world.change(RoomSetRole(user=user("bob"), role="owner"))
    assert world.review(world.room) == [("ada made bob owner", f"unibus room role {world.room} bob member")]
    world.change(RoomArchive(), by="bob")
    assert world.review(world.room) == [("bob archived the room",), ("ada made bob owner",)]


def test_accomplice_is_removed_from_an_archived_room(world: Theft) -> None:
    world.add(world.room, "eve")
    world.change(RoomArchive())
    assert world.review(world.room)[1] == ("ada added eve as member", f"unibus room remove {world.room} eve")


def test_replacement_that_an_admin_adds_the_user_to_is_listed(world: Theft) -> None:
    world.change(RoomLeave(successor=user("bob")))
    fake = world.create_room("ops", by="cyd")
    world.add(fake, "ada", by="cyd")
    assert world.review(world.room) == [
        ("ada left the room", f"unibus room add {world.room} ada --role owner"),
        ("ada made bob owner", f"unibus room role {world.room} bob member"),
    ]
    assert world.review(fake) == []
    assert world.review(fake, is_namesake=True) == [("cyd added ada as member", f"unibus room leave {fake}")]


def test_created_room_is_archived_before_its_last_owner_leaves(world: Theft) -> None:
    room = world.create_room("$(reboot)")
    assert world.review(room) == [("ada created the room", f"unibus room archive {room}", f"unibus room leave {room}")]


@pytest.mark.parametrize(
    ("seconds", "size", "restored"),
    [(90, 2**16 + 1, 90), (30 * 86_400, 2**50, 30 * 86_400), (10**6 + 1, 2**31, 12 * 86_400)],
)
def test_earlier_retention_is_restored(world: Theft, seconds: int, size: int, restored: int) -> None:
    world.at = SIGNED_AT
    world.change(RoomRetention(seconds=seconds, bytes=size))
    world.at = LOST_AT
    world.change(RoomRetention(seconds=61))
    world.change(RoomRetention(seconds=60))
    ((text, undo),) = world.review(world.room)
    *_, age, _, limit = undo.split()
    assert text == "ada set retention to --age 1m --size none x2"
    assert (parse_duration(age), parse_size(limit)) == (restored, size)


@pytest.mark.parametrize("removes", [False, True])
def test_undo_never_restores_what_a_go_between_granted(world: Theft, removes: bool) -> None:
    world.add(world.room, "cyd", "owner")
    if removes:
        world.add(world.room, "eve", "owner", by="cyd")
        world.remove(world.room, "eve")
    else:
        world.change(RoomSetRole(user=user("bob"), role="owner"), by="cyd")
        world.change(RoomSetRole(user=user("bob"), role="member"))
    assert [undo for _, *undo in world.review(world.room)] == [[], [], [f"unibus room remove {world.room} cyd"]]


def test_repeated_leaving_does_not_hide_a_successor(world: Theft) -> None:
    for successor in (user("bob"), None):
        world.add(world.room, "cyd", "owner")
        world.change(RoomLeave(successor=successor), by="cyd")
    assert ("cyd made bob owner", f"unibus room role {world.room} bob member") in world.review(world.room)
