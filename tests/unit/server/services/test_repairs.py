"""Which records are repairs, and that none can be repeated at will."""

from tests.support.builders import SIGNED_AT, DirectoryBuilder, RoomBuilder, SignedChange, user
from tests.support.devices import Machine, random_identity
from tests.support.world import World
from unibus.model.bodies import (
    InviteCreate,
    InviteWithdraw,
    RoomLeave,
    RoomRetention,
    RoomSetRole,
    StrictModel,
    UserLock,
    UserRevoke,
    UserRole,
)
from unibus.model.records import read_record
from unibus.server.services.limits.repairs import DAY, RECOVERIES_PER_DAY, is_repair


def append(machine: Machine, body: StrictModel) -> bool:
    """Append a directory record, and return whether it was a repair."""
    result = is_repair(read_record(machine.sign(body).record), machine.world.directory, None)
    machine.append(body)
    return result


def addition(signer: Machine, new: Machine, name: str) -> StrictModel:
    return signer.keys.add_device(signer.world.directory, new.card_for(signer.user), name)


def test_directory_repairs() -> None:
    world = World()
    admin, owner, second = Machine.new_user(world, "root", "admin"), Machine.new_user(world, "owner"), Machine(world)
    third, invite = owner.add("third"), random_identity().device.nkey
    assert not append(owner, addition(owner, second, "second"))
    assert append(owner, owner.revocation(second))
    assert append(admin, UserLock(user=owner.user, devices=[third.id.nkey]))
    assert append(owner, owner.revocation())
    assert not append(admin, InviteCreate(invite=invite, role="member", expires=SIGNED_AT + 1))
    assert append(admin, InviteWithdraw(invite=invite))
    assert not append(admin, UserRole(user=owner.user, role="admin"))
    assert append(admin, UserRole(user=owner.user, role="member"))
    assert append(admin, UserRevoke(user=owner.user))


def test_only_a_few_recoveries_a_day_are_repairs() -> None:
    world = World()
    device = Machine.new_user(world, "owner")
    recovery = device.add(None)
    replacement = recovery.keys.replace_recovery_key(world.directory, Machine(world).card_for(device.user), bytes(32))
    record = read_record(recovery.sign(replacement).record)
    assert is_repair(record, world.directory, None)
    for number in range(RECOVERIES_PER_DAY + 1):
        assert append(recovery, recovery.revocation(device))
        device = Machine(world)
        assert append(recovery, addition(recovery, device, f"new-{number}")) == (number < RECOVERIES_PER_DAY)
    assert not is_repair(record, world.directory, None)
    assert is_repair(record._replace(at=SIGNED_AT + DAY), world.directory, None)


def test_room_repairs() -> None:
    builder = DirectoryBuilder()
    builder.admit("bob", "cyd", "dan")
    room = RoomBuilder(builder)
    room.add("cyd", "dan")

    def apply(change: SignedChange) -> bool:
        result = is_repair(read_record(change.raw), builder.directory, room.state)
        room.apply(change)
        return result

    assert not apply(room.sign_add("bob", role="reader"))
    assert not apply(room.sign("ada", RoomRetention(seconds=60)))
    assert not apply(room.sign("ada", RoomSetRole(user=user("bob"), role="owner")))
    assert apply(room.sign("ada", RoomSetRole(user=user("bob"), role="member")))
    assert apply(room.sign("ada", RoomSetRole(user=user("bob"), role="reader")))
    assert not apply(room.sign("ada", RoomSetRole(user=user("bob"), role="member")))
    assert apply(room.sign_remove("bob"))
    assert not apply(room.sign_rotate())
    assert apply(room.sign("cyd", RoomLeave()))
    assert [apply(room.sign_rotate()) for _ in range(2)] == [True, False]
    builder.revoke("dan")
    assert [apply(room.sign_rotate()) for _ in range(2)] == [True, False]
