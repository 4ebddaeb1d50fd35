"""Tests for `unibus user` and `unibus room`."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.integration.cli.commands import Person
from tests.integration.cli.conftest import Newcomer


def card(person: Person) -> str:
    return person.does("identity", "show", "--card").strip()


def test_a_user_comes_and_is_listed(ada: Person, stranger: Person) -> None:
    stranger.does("identity", "new")
    stranger.write("me.card", card(stranger))
    user = stranger.values("identity", "show")[0]["user"]
    bus = ada.values("identity", "show")[0]["bus"]
    said = ada.does("user", "add", "grace-u", "-", stdin=card(stranger).encode()).splitlines()
    assert said == [
        "added grace-u to the bus as member",
        f"  user  {user}",
        f"  bus   {bus}, for grace-u to compare on first contact",
    ]
    shown = ada.does("user", "list").splitlines()
    assert shown[0].split() == ["handle", "role", "user"]
    assert ["grace-u", "member", user] in [line.split() for line in shown]
    first = stranger.run("room", "list")
    assert first.err == (
        f"first contact with bus {bus}: compare this id with an admin's output of unibus identity show\n"
    )
    assert first.out.split() == ["name", "members", "history", "state", "named", "by", "id"]
    assert stranger.does("identity", "show").splitlines()[2] == f"bus   {bus}"


def test_whoever_is_not_on_the_bus_learns_how_to_get_there(stranger: Person) -> None:
    stranger.does("identity", "new")
    assert stranger.refused("room", "list") == (
        "this identity is unknown to the bus or was revoked: give the output of unibus identity show --card "
        "to an admin, who can run unibus user add"
    )


def test_a_member_may_not_let_others_in(newcomer: Newcomer, stranger: Person) -> None:
    grace = newcomer("grace-m")
    stranger.does("identity", "new")
    assert "admin" in grace.refused("user", "add", "eve", card(stranger))
    assert "admin" in grace.refused("user", "revoke", "ada")


@pytest.mark.parametrize("handle", ["Eve", "еve", "../ada", "ada\u202e"])
def test_a_handle_out_of_grammar_is_refused(ada: Person, stranger: Person, handle: str) -> None:
    stranger.does("identity", "new")
    said = ada.refused("user", "add", "--", handle, card(stranger))
    assert said == "a handle must be 1 to 32 characters of a-z 0-9 . _ - and start with a letter or digit"


def test_a_handle_or_an_identity_that_is_taken_is_refused(ada: Person, newcomer: Newcomer, stranger: Person) -> None:
    grace = newcomer("grace-t")
    stranger.does("identity", "new")
    assert "grace-t" in ada.refused("user", "add", "grace-t", card(stranger))
    assert ada.refused("user", "add", "grace-again", card(grace))


def test_what_is_no_card_is_refused(ada: Person, stranger: Person) -> None:
    stranger.does("identity", "new")
    good = card(stranger)
    middle = len(good) // 2
    damaged = good[:middle] + ("A" if good[middle] != "A" else "B") + good[middle + 1 :]
    ada.write("seed.card", stranger.identity.read_bytes())
    for wrong in (damaged, good[:-1], good + "A", "seed.card"):
        assert ada.refused("user", "add", "eve", wrong).startswith("invalid identity card: "), wrong
    for wrong in ("none.card", ".", "x" * 5000):
        said = ada.refused("user", "add", "eve", wrong)
        assert said.endswith("is neither a card nor a readable card file: ask the new user to run identity show --card")
    assert "codec" not in ada.refused("user", "add", "eve", "-", stdin=b"\xff" * 3000)
    ada.write("binary.card", b"\xff\x00\xfe")
    assert "neither a card" in ada.refused("user", "add", "eve", "binary.card")
    assert "eve" not in ada.does("user", "list")


def test_a_revoked_user_is_off_at_once(ada: Person, newcomer: Newcomer) -> None:
    grace = newcomer("grace-r")
    grace.does("room", "list")
    assert ada.does("user", "revoke", "grace-r") == (
        "revoked grace-r; each of their rooms rotates its key before the next message\n"
    )
    assert grace.refused("room", "list").endswith("who can run unibus user add")
    assert ada.refused("user", "revoke", "grace-r") == "there is no user 'grace-r': see unibus user list"


def test_who_goes_off_the_bus_is_told_that_it_is_done(ada: Person, newcomer: Newcomer) -> None:
    assert newcomer("gina").does("user", "revoke", "gina").startswith("revoked gina; ")
    assert "gina" not in ada.does("user", "list")


def test_a_room_from_its_making_to_a_removal(ada: Person, newcomer: Newcomer) -> None:
    newcomer("grace-o")
    made = ada.does("room", "create", "ops").splitlines()
    assert made[0] == "created room ops"
    room = made[1].removeprefix("  id  ")
    assert ada.does("room", "add", "ops", "grace-o", "--role", "reader") == "added grace-o to ops as reader\n"
    assert ada.does("room", "show", room).splitlines() == [
        "name     ops",
        f"room     {room}",
        "state    open",
        "history  shared",
        "epoch    1",
        "records  2",
        "retains  all messages",
        "",
        "member   role",
        "ada      owner",
        "grace-o  reader",
    ]
    (facts,) = ada.values("room", "show", "ops")
    assert (facts["room"], facts["members"]) == (room, {"ada": "owner", "grace-o": "reader"})
    assert room in {found["room"] for found in ada.values("room", "list")}
    assert ada.does("room", "remove", "ops", "grace-o") == "removed grace-o from ops and rotated the room key\n"
    assert ada.refused("room", "remove", "ops", "grace-o") == "'grace-o' is not in this room: see unibus room show ROOM"


def test_who_was_removed_or_has_left_is_told_so_and_warned_of_nothing(
    ada: Person, room: str, newcomer: Newcomer
) -> None:
    grace = newcomer("grace-gone")
    ada.does("room", "add", room, "grace-gone")
    (id_,) = (found["room"] for found in grace.values("room", "list"))
    ada.does("room", "remove", room, "grace-gone")
    assert grace.values("room", "list") == []  # and no warning
    gone = f"you are no longer in the room {room!r}"
    assert grace.refused("send", id_, "hello") == gone
    ada.does("room", "add", room, "grace-gone")
    assert [found["name"] for found in grace.values("room", "list")] == [room]
    grace.does("room", "leave", room)
    assert grace.values("room", "list") == []
    assert grace.refused("room", "show", id_) == gone


def test_rooms_and_users_that_are_not_there(ada: Person, room: str, newcomer: Newcomer) -> None:
    grace = newcomer("grace-n")
    for command in (["show"], ["add", "ada"], ["remove", "ada"]):
        said = grace.refused("room", command[0], room, *command[1:])
        assert said == f"you are not in a room called '{room}': see unibus room list"
    assert ada.refused("room", "add", room, "nobody") == "there is no user 'nobody': see unibus user list"
    assert ada.refused("send", "\x1b[2J", "x") == "you are not in a room called '\\x1b[2J': see unibus room list"


def named_by(person: Person, rooms: list[str]) -> list[str]:
    """Return each room's "named by" value, asserting that the table and the JSON output agree."""
    told = {room["room"]: room["named_by"] for room in person.values("room", "list")}
    shown = {row.split()[-1]: row.split()[-2] for row in person.does("room", "list").splitlines()[1:]}
    assert shown == told
    return [told[room] for room in rooms]


def test_the_list_shows_which_of_two_rooms_their_name_means(ada: Person) -> None:
    ids = [ada.values("room", "create", "pair", "--same-name")[0]["room"] for _ in range(2)]
    assert named_by(ada, ids) == ["name", "id"]
    assert ada.values("room", "show", "pair")[0]["room"] == ids[0]
    ada.does("room", "archive", ids[0])
    assert named_by(ada, ids) == ["id", "id"]
    assert ids[1] in ada.refused("room", "show", "pair")
    ada.does("room", "show", ids[1])
    assert named_by(ada, ids) == ["id", "name"]
    assert ada.values("room", "show", "pair")[0]["room"] == ids[1]


def test_an_ambiguous_room_is_named_by_its_id(ada: Person, newcomer: Newcomer) -> None:
    grace = newcomer("grace-twin")
    ids = [ada.values("room", "create", "twins", "--same-name")[0]["room"] for _ in range(2)]
    for room in ids:
        ada.does("room", "add", room, "grace-twin")
    said = grace.refused("send", "twins", "which?")
    assert said.startswith("several rooms are called 'twins'; use one of these ids: ")
    assert all(room in said for room in ids)
    assert named_by(grace, ids) == ["id", "id"]
    assert ada.does("send", ids[1], "this one").startswith("sent ")
    assert ada.does("tail", ids[1], "--since", "start", "--count", "1").endswith("  ada  this one\n")


def test_a_second_room_of_one_name_has_to_be_asked_for(ada: Person, room: str) -> None:
    id_ = ada.values("room", "show", room)[0]["room"]
    taken = (
        f"you are already in a room called {room!r} ({id_}); choose another name, or pass --same-name "
        "and refer to the second room by its id"
    )
    assert ada.refused("room", "create", room) == taken
    other = ada.values("room", "create", f"not-{room}")[0]["room"]
    assert ada.refused("room", "rename", other, room) == taken
    assert ada.does("room", "rename", room, room) == f"renamed {room} to {room}\n"
    ada.does("room", "rename", other, room, "--same-name")
    assert ada.values("room", "show", room)[0]["room"] == id_  # the name still resolves to the first room
    assert ada.values("room", "show", other)[0]["name"] == room


def test_a_name_is_that_of_the_room_which_is_not_archived(ada: Person, room: str) -> None:
    old = ada.values("room", "show", room)[0]["room"]
    ada.does("room", "archive", room)
    assert ada.values("room", "show", room)[0]["room"] == old  # while there is no other
    new = ada.values("room", "create", room)[0]["room"]
    assert ada.values("room", "show", room)[0]["room"] == new
    assert ada.values("room", "show", old)[0]["state"] == "archived"


@pytest.mark.parametrize("name", ["", "\x1b[31mops", "ops\u202e", "o\u0301ps"])
def test_a_room_name_that_cannot_be_shown_is_refused(ada: Person, name: str) -> None:
    assert (
        ada.refused("room", "create", name)
        == "a room name must be 1 to 64 printable characters without surrounding spaces"
    )


def test_health_says_what_matters_in_words_and_all_as_json(stranger: Person) -> None:
    rows = dict(line.split(maxsplit=1) for line in stranger.does("health").splitlines())
    assert rows["status"] == "ok"
    assert rows["access"] == "authenticated users, limited to their rooms (enforce)"
    assert rows["records"] == "sqlite, durable"
    (found,) = stranger.values("health")
    assert (found["status"], found["acl"]) == ("ok", True)


def test_scripts_are_told_facts_and_no_sentences(ada: Person, newcomer: Newcomer, room: str) -> None:
    newcomer("facts-fay")
    ada.does("room", "add", room, "facts-fay")
    changes: dict[tuple[str, ...], dict[str, object]] = {
        ("rotate", room): {},
        ("role", room, "facts-fay", "owner"): {"handle": "facts-fay", "role": "owner"},
        ("retain", room, "--age", "1h"): {"retention": {"seconds": 3600, "bytes": None}},
        ("rename", room, f"{room} anew"): {"name": f"{room} anew"},
    }
    for arguments, facts in changes.items():
        assert ada.values("room", *arguments) == [{"room": room, **facts}]
    (made,) = ada.values("user", "invite", "--expires", "2h")
    (found,) = (row for row in ada.values("user", "invites") if row["invite"] == made["invite"])
    left = datetime.fromisoformat(found.pop("expires")) - datetime.now(UTC)
    assert timedelta(hours=1) < left <= timedelta(hours=2)
    assert found == {"invite": made["invite"], "state": "open", "used_by": None, "role": "member", "by": "ada"}
