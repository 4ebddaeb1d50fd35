"""The daily quota bounds what a user appends, is far above ordinary use, and leaves the owner able to repair."""

from contextlib import suppress
from itertools import count

import pytest

from tests.support.builders import SIGNED_AT, DirectoryBuilder, RoomBuilder, SignedChange, user
from tests.support.devices import Machine, random_identity
from tests.support.world import World
from unibus._errors import HeadConflictError
from unibus.crypto.invites import DecodedToken
from unibus.crypto.sealing import SEALED_BYTES
from unibus.errors import LimitReachedError
from unibus.model.bodies import MAX_DEVICES, MAX_ROOM_MEMBERS, InviteCreate, LogNote, RoomRetention, StrictModel
from unibus.model.records import read_record
from unibus.server.services.limits.record_quota import RecordLimits, RecordQuota
from unibus.server.services.limits.repairs import DAY

DISK_SIZE = 20 << 30
NOTE = LogNote(name="pin", data="A" * 8192)


class Node:
    """Appends directory records within a quota."""

    def __init__(self) -> None:
        self.world, self.quota, self._numbers = World(), RecordQuota(RecordLimits(), lambda: DISK_SIZE), count()

    def append(self, machine: Machine, body: StrictModel, now: float = 0) -> None:
        change = machine.sign(body)
        with self.quota.spend(read_record(change.record), {}, self.world.directory, None, now):
            self.world.append(change)

    def add(self, machine: Machine) -> Machine:
        new, name = Machine(self.world), f"device-{next(self._numbers)}"
        self.append(machine, machine.keys.add_device(self.world.directory, new.card_for(machine.user), name))
        return new

    def link(self, machine: Machine) -> None:
        """Create a device invite and redeem it."""
        world, new = self.world, Machine(self.world)
        token = DecodedToken(world.bus, random_identity().signing, "")
        self.append(machine, InviteCreate(invite=token.key.public, role="device", expires=SIGNED_AT + 1))
        request = read_record(new.signer.request_link(token, world.directory.head, new.card_for(machine.user)))
        with self.quota.spend(request, {}, world.directory, None, 0):
            world.directory.apply(request)

    def flood(self, machine: Machine) -> int:
        """Append notes until one is refused, and return how many were accepted."""
        for accepted in range(100):
            try:
                self.append(machine, NOTE)
            except LimitReachedError:
                return accepted
        raise AssertionError("the notes are not limited")


def test_quota_ends_after_a_day_and_is_per_user() -> None:
    node = Node()
    member = Machine.new_user(node.world, "member")
    assert node.flood(member) == node.flood(Machine.new_user(node.world, "admin", "admin")) == 28
    with pytest.raises(LimitReachedError, match=r"256 KiB .* in 1 h 30 min, .* raise --directory-quota-size"):
        node.append(member, NOTE, DAY - 5400)
    node.append(member, NOTE, DAY)


def test_owner_repairs_after_a_thief_has_spent_the_quota() -> None:
    node = Node()
    owner = Machine.new_user(node.world, "owner")
    thief = owner.add("stolen")
    for _ in range(20):  # the owner's earlier use does not reduce the allowance
        node.append(owner, NOTE)
    node.flood(thief)
    node.append(owner, owner.revocation(thief))
    node.link(owner)
    new = node.add(owner)
    node.append(new, new.keys.add_device(node.world.directory, Machine(node.world).card_for(new.user), None))
    node.flood(owner)
    assert node.flood(new) == 0
    node.append(owner, owner.revocation(new))


def test_member_adds_less_than_a_megabyte_to_the_directory_by_replacing_devices() -> None:
    node = Node()
    devices = [Machine.new_user(node.world, "member")]
    devices += [devices[0].add(f"old-{number}") for number in range(MAX_DEVICES - 2)]
    before = len(node.world.logs["directory"])
    for _ in range(100):  # the oldest device adds one, which revokes it
        with suppress(LimitReachedError):
            devices.append(node.add(devices[0]))
            node.append(devices[-1], devices[-1].revocation(devices.pop(0)))
    assert 256 << 10 < sum(map(len, node.world.logs["directory"][before:])) < 1 << 20


def test_link_requests_count_against_the_inviter() -> None:
    node = Node()
    member = Machine.new_user(node.world, "member")
    for _ in range(40):
        node.link(member)
    assert node.flood(member) < 10


def test_ordinary_use_fits_without_the_allowance() -> None:
    node, limits = Node(), RecordLimits()
    member = Machine.new_user(node.world, "member")
    member.add(None)
    for _ in range(MAX_DEVICES - 1):
        node.link(member)
        node.add(member)
    assert node.flood(member) > 10
    admission = len(node.world.sign_add_user("h" * 32, random_identity()).record)
    since_join = sum(range(MAX_ROOM_MEMBERS + 1)) * SEALED_BYTES
    assert 3 * since_join + limits.records * admission < limits.daily(DISK_SIZE)["--record-quota-size"]


def test_admin_onboards_beyond_the_directory_quota() -> None:
    node = Node()
    record = read_record(node.world.sign_add_user("new", random_identity()).record)
    for _ in range(5000):
        with node.quota.spend(record, {}, node.world.directory, None, 0):
            pass


@pytest.mark.parametrize(
    ("limits", "flag"),
    [
        (RecordLimits(records=5), "--record-quota-count"),
        (RecordLimits(daily_bytes=15_000), "--record-quota-size"),  # reached only with the sealed keys
    ],
)
def test_room_records_are_refused_but_repairs_are_not(limits: RecordLimits, flag: str) -> None:
    builder, quota = DirectoryBuilder(), RecordQuota(limits, lambda: DISK_SIZE)
    builder.admit("bob", "cyd")
    room = RoomBuilder(builder)
    room.add("bob", "cyd")

    def append(change: SignedChange) -> None:
        with quota.spend(read_record(change.raw), change.sealed, builder.directory, room.state, 0):
            room.apply(change)

    stale = room.sign_rotate()
    append(stale)
    for _ in range(10):  # a failed append is free
        with pytest.raises(HeadConflictError):
            append(stale)
    for _ in range(4 if flag == "--record-quota-count" else 3):
        append(room.sign_rotate())
    append(room.sign_remove("bob"))  # does not use the allowance
    append(room.sign_rotate())
    with pytest.raises(LimitReachedError, match=f"raise {flag}\\."):
        append(room.sign("ada", RoomRetention()))
    append(room.sign_remove("cyd"))
    assert room.state.roles.keys() == {user("ada")}
