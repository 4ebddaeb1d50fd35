"""A void invitation makes a rotation due only if the invitee has the current key."""

from tests.support.builders import DirectoryBuilder, RoomBuilder
from unibus.model.bodies import RoomLeave, RoomRetention


def test_invitee_without_the_key_is_no_departed_holder() -> None:
    users = DirectoryBuilder(single_device=True)
    users.admit("bob", "cyd")
    room = RoomBuilder(users)
    room.add("bob", role="owner")
    room.apply(room.sign_add("cyd", by="bob"))
    room.apply(room.sign("bob", RoomLeave()))
    users.revoke("cyd")
    room.apply(room.sign_rotate())
    users.revoke("bob")
    room.apply(room.sign("ada", RoomRetention()))
    assert not room.state.leaver_held_key(room.state.head.sequence)
    assert not room.state.rotation_due(users.directory)
