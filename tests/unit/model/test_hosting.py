"""Which notes make a user hosted, and which hosts can read a room."""

import pytest

from tests.support.builders import SIGNED_AT, first_identity
from tests.support.devices import Machine
from tests.support.world import World
from unibus.crypto.encoding import b64u
from unibus.crypto.invites import DecodedToken
from unibus.model.bodies import InviteCreate, LogNote, Role, StrictModel
from unibus.model.directory.hosting import hosted_note
from unibus.model.records import read_record

HOST, OTHER = "https://chat.example.org", "https://other.example:8443"
KEY = first_identity("an invite").signing
GRAN = first_identity("gran").signing.public


def append(world: World, by: str, body: StrictModel) -> None:
    world.append(world.signer(by).sign_directory_record(world.directory, body))


def invited(role: Role = "member") -> World:
    world = World()
    world.add_users("bob")
    world.add_users("cyd", role="admin")
    append(world, "ada", InviteCreate(invite=KEY.public, role=role, expires=SIGNED_AT + 60, handle="gran"))
    return world


def join(world: World) -> Machine:
    gran, token = Machine(world, first_identity("gran")), DecodedToken(world.bus, KEY, "http://127.0.0.1:1", (), ())
    record = read_record(gran.signer.join(token, world.directory.head, "gran"))
    world.directory.check(record)
    world.directory.apply(record)
    return gran


def test_only_the_inviters_first_note_before_the_join_counts() -> None:
    world = invited()
    for by, origin in (("bob", OTHER), ("cyd", OTHER), ("ada", HOST), ("ada", OTHER)):
        append(world, by, hosted_note(KEY.public, origin))
    join(world)
    assert world.directory.host_of(GRAN) == world.directory.invites[KEY.public].host == HOST


def test_late_note_is_ignored() -> None:
    world = invited()
    join(world)
    append(world, "ada", hosted_note(KEY.public, HOST))
    assert world.directory.host_of(GRAN) is world.directory.invites[KEY.public].host is None


@pytest.mark.parametrize("role", ["admin", "backup"])
def test_note_for_another_role_is_ignored(role: Role) -> None:
    world = invited(role)
    append(world, "ada", hosted_note(KEY.public, HOST))
    assert world.directory.invites[KEY.public].host is None


def test_bad_notes_are_valid_records_without_effect() -> None:
    world = invited()
    origins = ("", "http://a.org", f"{HOST}/", f"{HOST}\n", f"{HOST} x", "https://а.org", "https://a@b", "https://A")
    for note in (
        *(hosted_note(KEY.public, origin) for origin in origins),
        hosted_note(GRAN, HOST),
        LogNote(name="hosted", data=b64u(b"\xff")),
        LogNote(name="hosted2", data=hosted_note(KEY.public, HOST).data),
    ):
        append(world, "ada", note)
    assert world.directory.invites[KEY.public].host is None


def test_host_keeps_only_the_keys_that_it_was_given() -> None:
    world = invited()
    append(world, "ada", hosted_note(KEY.public, HOST))
    gran = join(world)
    rooms = {name: world.create_room(name) for name in ("stays", "removed", "later", "never")}
    rooms["invited"] = world.create_room("invited", by="bob")

    def marked() -> list[str]:
        return [name for name, room in rooms.items() if world.rooms[room].past_hosts(world.directory) == {GRAN: HOST}]

    world.add(rooms["stays"], "gran")
    world.add(rooms["removed"], "gran")
    world.add(rooms["invited"], "gran", by="bob")
    world.remove(rooms["removed"], "gran")
    laptop = gran.add("laptop")
    assert marked() == ["stays", "removed", "invited"]
    assert world.directory.host_of(GRAN) == HOST
    laptop.revoke(gran)
    world.add(rooms["later"], "gran")
    assert marked() == ["stays", "removed", "invited"]
    assert world.directory.host_of(GRAN) is None
