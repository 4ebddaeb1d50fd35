"""The priority of a recovery key."""

import pytest

from tests.support.builders import SIGNED_AT
from tests.support.devices import Machine, random_identity
from tests.support.world import World
from unibus._errors import RecoveryCodeRequiredError
from unibus.crypto.invites import DecodedToken
from unibus.errors import RateLimitedError
from unibus.model.bodies import InviteCreate, StrictModel, UserRevoke
from unibus.model.records import Record, read_record
from unibus.server.services.limits.recovery_limits import PRIORITY_SECONDS, RemovalPriority, check_revocation_limit

DAY = 86_400


def signed(machine: Machine, body: StrictModel) -> Record:
    return read_record(machine.sign(body).record)


def invitation(machine: Machine) -> Record:
    return signed(machine, InviteCreate(invite=random_identity().device.nkey, role="device", expires=SIGNED_AT + 1))


def test_revocation_limit_counts_all_devices_of_an_admin_for_a_day() -> None:
    world = World()
    laptop, other = Machine.new_user(world, "owner", "admin"), Machine.new_user(world, "other", "admin")
    linked, recovery = laptop.add("linked"), laptop.add(None)
    laptop.revoke(laptop.add("spare"))  # the admin's own devices do not count

    def revoke(by: Machine, handle: str, now: int = SIGNED_AT) -> None:
        record = signed(by, UserRevoke(user=Machine.new_user(world, handle).user))
        check_revocation_limit(world.directory, record, now)
        by.append(record.body)

    for number, by in enumerate((recovery, *[other] * 4, laptop, linked, laptop, recovery)):
        revoke(by, f"user-{number}")
    for number, now in enumerate((SIGNED_AT - 300, SIGNED_AT + DAY - 1)):
        with pytest.raises(RecoveryCodeRequiredError):
            revoke(linked, f"spared-{number}", now)
    revoke(laptop, "tomorrow", SIGNED_AT + DAY)
    revoke(laptop, "a-year-earlier", SIGNED_AT - 365 * DAY)


@pytest.mark.parametrize("is_admin", [False, True])
def test_lost_race_holds_back_whoever_the_thief_may_control(is_admin: bool) -> None:
    world, priority = World(), RemovalPriority()
    thief = Machine.new_user(world, "owner", "admin" if is_admin else "member")
    recovery, member, admin = thief.add(None), Machine.new_user(world, "m"), Machine.new_user(world, "a", "admin")
    token = DecodedToken(world.bus, random_identity().signing, "")
    records = {
        "thief": invitation(thief),
        "recovery key": signed(recovery, recovery.revocation(thief)),
        "member": invitation(member),
        "member's recovery key": invitation(member.add(None)),
        "invitee": read_record(Machine(world).signer.join(token, world.directory.head, "new")),
        "another admin": invitation(admin),
    }

    def held_back(now: float) -> set[str]:
        names = set()
        for name, record in records.items():
            try:
                priority.check(world.directory, record, now)
            except RateLimitedError:
                names.add(name)
        return names

    priority.on_conflict(world.directory, records["recovery key"], 0.0)
    accomplices = {"member", "member's recovery key", "invitee"} if is_admin else set()
    assert held_back(PRIORITY_SECONDS - 0.1) == {"thief", *accomplices}
    assert held_back(PRIORITY_SECONDS) == set()


def test_only_a_current_recovery_key_gets_priority() -> None:
    world, priority = World(), RemovalPriority()
    owner = Machine.new_user(world, "owner")
    old_key, thief = owner.add(None), owner.add("stolen")
    records = [signed(machine, machine.revocation(owner)) for machine in (old_key, thief)]
    old_key.append(old_key.keys.replace_recovery_key(world.directory, Machine(world).card_for(owner.user), bytes(32)))
    for record in records:
        priority.on_conflict(world.directory, record, 0.0)
    priority.check(world.directory, signed(owner, owner.revocation(thief)), 0.0)


def test_admins_lost_revocation_holds_back_members_but_not_their_repairs() -> None:
    world, priority = World(), RemovalPriority()
    admin, member = Machine.new_user(world, "a", "admin"), Machine.new_user(world, "m")
    recovery, stolen = member.add(None), member.add("stolen")
    priority.on_conflict(world.directory, signed(member, UserRevoke(user=admin.user)), 0.0)
    priority.check(world.directory, invitation(member), 0.0)

    priority.on_conflict(world.directory, signed(admin, UserRevoke(user=member.user)), 0.0)
    for machine in (member, recovery):
        priority.check(world.directory, signed(machine, machine.revocation(stolen)), 0.0)
        with pytest.raises(RateLimitedError):
            priority.check(world.directory, invitation(machine), PRIORITY_SECONDS - 0.1)
    priority.check(world.directory, invitation(member), PRIORITY_SECONDS)
