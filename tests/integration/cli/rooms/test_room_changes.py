"""Tests for `unibus room role|rotate|retain|leave|archive|purge`."""

import re

import pytest

from tests.integration.cli.conftest import UserFactory
from tests.support.advice import follow
from tests.support.cli import CliUser


@pytest.fixture
def dee(add_user: UserFactory, ada: CliUser, room: str) -> CliUser:
    """A member of the room, called dee-ROOM."""
    dee = add_user("dee-" + room)
    ada.run_ok("room", "add", room, "dee-" + room)
    return dee


@pytest.mark.changes_bus
def test_reader_cannot_send(ada: CliUser, dee: CliUser, room: str) -> None:
    assert ada.run_ok("room", "role", room, f"dee-{room}", "reader") == f"dee-{room} is now reader in {room}\n"
    ada.run_ok("send", room, "for readers")
    assert "for readers" in dee.run_ok("tail", room, "--since", "start", "--limit", "1")
    assert "may not" in dee.run_error("send", room, "no") or "reader" in dee.run_error("send", room, "no")
    assert ada.run_json("room", "role", room, f"dee-{room}", "owner")[0]["room"] == room
    assert dee.run_json("room", "show", room)[0]["members"] == {"ada": "owner", f"dee-{room}": "owner"}
    assert dee.run_ok("send", room, "yes").startswith("sent ")


@pytest.mark.changes_bus
def test_rotate(ada: CliUser, dee: CliUser, room: str) -> None:
    epoch = dee.run_json("room", "show", room)[0]["epoch"]
    assert isinstance(epoch, int)
    assert ada.run_ok("room", "rotate", room) == f"{room} has a new key\n"
    assert dee.run_json("room", "show", room)[0]["epoch"] == epoch + 1


@pytest.mark.changes_bus
def test_retention(ada: CliUser, dee: CliUser, room: str) -> None:
    for number in range(3):
        ada.run_ok("send", room, f"{number}" * 50_000)
    output = ada.run_ok("room", "retention", room, "--age", "30d", "--size", "64k")
    assert output == f"{room} retains messages and files of the last 30 days, messages up to 64 KiB\n"
    assert "retains  messages and files of the last 30 days, messages up to 64 KiB\n" in dee.run_ok(
        "room", "show", room
    )
    (line,) = dee.run_ok("tail", room, "--since", "start", "--limit", "1").splitlines()
    assert line.endswith("2" * 50_000)
    assert ada.run_ok("room", "retention", room) == dee.run_ok("room", "retention", room) == output
    for option, seconds, size in (
        ("--size=2g", 30 * 86_400, 2**31),
        ("--age=40d", 40 * 86_400, 2**31),
        ("--age=none", None, 2**31),
        ("--size=none", None, None),
    ):
        expected = {"room": room, "retention": {"seconds": seconds, "bytes": size}}
        assert ada.run_json("room", "retention", room, option) == [expected | {"changed": True}]
    assert ada.run_json("room", "retention", room) == [expected | {"changed": False}]
    assert "invalid duration" in ada.run_error("room", "retention", room, "--age", "long")
    assert "invalid duration" in ada.run_error(
        "room", "retention", room, "--age", ""
    )  # such as an unset shell variable
    assert "invalid size" in ada.run_error("room", "retention", room, "--size", "large")
    assert "64K to 1024T" in ada.run_error("room", "retention", room, "--size", "50k")


@pytest.mark.changes_bus
def test_last_owner_needs_successor_to_leave(ada: CliUser, dee: CliUser, room: str) -> None:
    assert ada.run_error("room", "leave", room) == "the last owner must name a successor to leave, or archive the room"
    assert ada.run_ok("room", "leave", room, "--successor", f"dee-{room}") == f"you left {room}\n"
    (info,) = dee.run_json("room", "show", room)
    assert info["members"] == {f"dee-{room}": "owner"}
    assert ada.run_error("room", "show", room) == f"you are not in a room called '{room}': see unibus room list"


@pytest.mark.changes_bus
def test_member_can_take_over_ownerless_room(ada: CliUser, add_user: UserFactory, room: str) -> None:
    fay = add_user(f"fay-{room}")
    fay.run_ok("room", "create", f"fay-{room}")
    fay.run_ok("room", "add", f"fay-{room}", "ada")
    ada.run_ok("room", "accept", f"fay-{room}")
    ada.run_ok("user", "revoke", f"fay-{room}")
    output = ada.run_error("room", "archive", f"fay-{room}")
    assert output.startswith(
        "only an owner can archive the room, and the room has no owner left: become its owner with `unibus room role "
    )
    follow(ada, output, "room role")
    ada.run_ok("room", "archive", f"fay-{room}")


@pytest.mark.changes_bus
def test_archived_room_is_read_only(ada: CliUser, dee: CliUser, room: str) -> None:
    ada.run_ok("send", room, "the last word")
    assert ada.run_ok("room", "archive", room) == f"{room} is archived\n"
    assert dee.run_json("room", "show", room)[0]["state"] == "archived"
    assert "state    archived\n" in dee.run_ok("room", "show", room)
    assert "archived" in dee.run_error("send", room, "one more")
    assert "archived" in ada.run_error("room", "add", room, "ada")
    assert "the last word" in dee.run_ok("tail", room, "--since", "start", "--limit", "1")


@pytest.mark.changes_bus
def test_admin_purges_abandoned_room(ada: CliUser, add_user: UserFactory, room: str) -> None:
    fay = add_user("fay")
    (info,) = fay.run_json("room", "create", "fays")
    fay.run_ok("send", "fays", "kept for nobody")
    fay.write("noise", "x" * 5000)
    fay.run_ok("blob", "put", "fays", "noise")
    expected_error = "the room does not exist or still has active members"
    assert ada.run_error("room", "purge", info["room"]) == expected_error
    assert fay.run_error("room", "purge", info["room"]) == "only an admin may do this"
    ada.run_ok("user", "revoke", "fay")
    entries = ada.run_json("audit")
    assert any(entry["action"] == "room.create" and info["room"] in str(entry["details"]) for entry in entries)
    assert ada.run_ok("room", "purge", info["room"]) == "deleted the room's messages and blobs; its records are kept\n"
    last = ada.run_json("audit", "--since", str(entries[-1]["number"]))[0]
    assert (last["action"], last["target"], last["details"]["messages"]) == ("room.purge", info["room"], 1)
    assert last["details"]["blob_bytes"] >= 5000
    active_room_id = ada.run_json("room", "show", room)[0]["room"]
    assert ada.run_error("room", "purge", active_room_id) == expected_error
    assert re.match("a room id must be", ada.run_error("room", "purge", room))


def test_topic(ada: CliUser) -> None:
    ada.run_ok("room", "create", "topical")
    assert ada.run_ok("room", "topic", "topical") == ""
    assert ada.run_ok("room", "topic", "topical", "-5 °C") == "set the topic of topical\n"
    assert ada.run_ok("room", "topic", "topical") == "-5 °C\n"
    assert "\ntopic    -5 °C\n" in ada.run_ok("room", "show", "topical")
    assert ada.run_json("room", "show", "topical")[0]["topic"] == "-5 °C"


def test_adding_several_users_can_be_repeated(ada: CliUser, room: str, add_user: UserFactory) -> None:
    add_user("web1")
    assert ada.run("room", "add", room, "web1", "web2").status == 1
    add_user("web2")
    assert "already in the room" in ada.run_error("room", "add", room, "web1")
    assert ada.run("room", "add", room, "web1", "web2", "--role", "reader").status == 1

    repeated = ada.run("--json", "room", "add", room, "web1", "web2")
    assert repeated.status == 0
    assert repeated.json == [{"room": room, "added": "web2", "role": "member"}]
    assert "web1 is already in the room" in repeated.err
