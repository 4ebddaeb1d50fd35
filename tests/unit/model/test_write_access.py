"""Write access ends with the first record that ends it, whatever the timestamps of later ones."""

from tests.support.builders import SIGNED_AT, DirectoryBuilder, RoomBuilder, user
from unibus.model.bodies import RoomArchive, RoomLeave


def test_backdated_records_do_not_move_the_end_of_write_access() -> None:
    users = DirectoryBuilder(single_device=True)
    users.admit("bob", "cyd")
    room = RoomBuilder(users)
    room.add("bob", "cyd")
    for by, body in (("bob", RoomLeave()), ("ada", RoomArchive()), ("cyd", RoomLeave())):
        room.apply(room.sign(by, body))
        users.at -= 100
    assert [room.state.write_access_ended_at(user(name)) for name in ("bob", "cyd")] == [SIGNED_AT, SIGNED_AT - 100]
