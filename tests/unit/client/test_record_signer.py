"""Signed records are valid, and keys are sealed to exactly the right recipients."""

import pytest

from tests.support.builders import user, user_key
from tests.support.world import World
from unibus._errors import MalformedRecordError, SealedKeyInvalidError, WrongBusError
from unibus.client._http.bus_id import bus_id_from_genesis
from unibus.client._logs.changes import SignedChange
from unibus.crypto.roomkey import EpochRef, commitment, follow_link, open_sealed
from unibus.errors import ConstraintError, InvalidInputError
from unibus.model.bodies import History
from unibus.model.directory import Directory
from unibus.model.room import VerifiedRoom


@pytest.fixture
def world() -> World:
    world = World()
    world.add_users("bob", "cyd", "dan")
    return world


def unseal_keys(world: World, room: str, change: SignedChange) -> dict[str, bytes]:
    """Unseal each recipient's key, by name."""
    names = {user(name): name for name in ("ada", "bob", "cyd", "dan")}
    state = world.rooms[room]
    return {
        names[recipient]: open_sealed(
            user_key(names[recipient]),
            user(names[recipient]),
            sealed,
            state.epoch_ref(state.epoch.number),
            state.epoch.commitment,
        )
        for recipient, sealed in change.sealed.items()
    }


def test_genesis_signer_is_first_admin(world: World) -> None:
    assert bus_id_from_genesis(world.logs["directory"][0]) == world.bus
    assert world.directory.is_admin(user("ada"))


@pytest.mark.parametrize("record", [b"", b"a.b.c", b"not a record"])
def test_malformed_genesis_is_rejected(record: bytes) -> None:
    with pytest.raises(MalformedRecordError):
        bus_id_from_genesis(record)


def test_later_record_is_not_a_genesis(world: World) -> None:
    with pytest.raises(WrongBusError):
        bus_id_from_genesis(world.logs["directory"][1])


def test_first_key_is_sealed_only_to_owner(world: World) -> None:
    room = world.create_room()
    assert [recipient for log, recipient in world.sealed if log == f"room/{room}"] == [user("ada")]
    assert world.rooms[room].epochs[1].previous is None


def test_rooms_have_distinct_ids_and_keys(world: World) -> None:
    first, second = world.create_room(), world.create_room()
    assert first != second
    assert world.key(first) != world.key(second)


def test_add_with_shared_history_reuses_key(world: World) -> None:
    room = world.create_room()
    key = world.key(room)
    change = world.add(room, "bob")
    assert change.epoch is None
    assert unseal_keys(world, room, change) == {"bob": key}


def test_add_with_private_history_starts_unlinked_epoch(world: World) -> None:
    room = world.create_room(history="since-join")
    old_key = world.key(room)
    change = world.add(room, "bob")
    key = world.key(room)
    assert key != old_key
    assert unseal_keys(world, room, change) == {"ada": key, "bob": key}
    assert world.rooms[room].epoch.previous is None


@pytest.mark.parametrize("history", ["shared", "since-join"])
def test_removal_starts_epoch_for_remaining_members(world: World, history: History) -> None:
    room = world.create_room(history=history)
    world.add(room, "bob")
    world.add(room, "cyd", "reader")
    old_key, number = world.key(room), world.rooms[room].epoch.number
    change = world.remove(room, "bob")
    key = world.key(room)
    assert key != old_key
    assert unseal_keys(world, room, change) == {"ada": key, "cyd": key}
    state = world.rooms[room]
    assert state.epoch.number == number + 1
    assert state.holders() == {user("ada"), user("cyd")}
    if history == "shared":
        assert state.epoch.previous is not None
        committed = state.epochs[number].commitment
        assert follow_link(key, state.epoch_ref(number + 1), state.epoch.previous, committed) == old_key
    else:
        assert state.epoch.previous is None


@pytest.mark.parametrize("history", ["shared", "since-join"])
def test_rotation_excludes_revoked_user(world: World, history: History) -> None:
    room = world.create_room(history=history)
    world.add(room, "bob")
    world.add(room, "cyd")
    world.revoke("bob")
    change = world.rotate(room, by="cyd")
    key = world.key(room)
    assert unseal_keys(world, room, change) == {"ada": key, "cyd": key}
    assert not world.rooms[room].rotation_due(world.directory)


def test_add_performs_due_rotation(world: World) -> None:
    room = world.create_room()
    world.add(room, "bob")
    world.revoke("bob")
    change = world.add(room, "cyd")
    assert unseal_keys(world, room, change) == {"ada": world.key(room), "cyd": world.key(room)}


def test_sealed_key_is_bound_to_recipient_room_and_epoch(world: World) -> None:
    room = world.create_room()
    sealed = world.add(room, "bob").sealed[user("bob")]
    state = world.rooms[room]
    ref = state.epoch_ref(1)
    key = open_sealed(user_key("bob"), user("bob"), sealed, ref, state.epoch.commitment)
    assert commitment(key, ref) == state.epoch.commitment
    for wrong_ref in (EpochRef(world.bus, room, 2), EpochRef(world.bus, "a" * 26, 1), EpochRef("A" * 43, room, 1)):
        with pytest.raises(SealedKeyInvalidError):
            open_sealed(user_key("bob"), user("bob"), sealed, wrong_ref, commitment(key, wrong_ref))
    with pytest.raises(SealedKeyInvalidError):
        open_sealed(user_key("cyd"), user("cyd"), sealed, ref, state.epoch.commitment)


@pytest.mark.parametrize("handle", ["", "Ada", "ada lovelace", "-ada", "a" * 33, "аda"])
def test_invalid_handle_is_rejected(world: World, handle: str) -> None:
    with pytest.raises(InvalidInputError, match="a handle must be"):
        world.signer("ada").create_bus(handle)


def test_invalid_room_name_is_rejected(world: World) -> None:
    with pytest.raises(ConstraintError, match="unprintable"):
        world.create_room("pla\x1b[2Jns")


def test_room_requires_initialized_bus(world: World) -> None:
    with pytest.raises(ConstraintError, match="no users yet"):
        world.signer("ada").create_room(Directory(), "plans", "shared")


def test_room_record_names_directory_head(world: World) -> None:
    room = world.create_room()
    assert world.rooms[room].directory_sequence == world.directory.head.sequence
    assert VerifiedRoom(world.bus, room).directory_sequence == 0
