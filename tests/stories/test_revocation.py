"""Someone who is removed from a room, or revoked from the bus, loses access at once."""

from tests.stories.helpers import create_room, in_background, invite
from tests.support.cli import CliUser
from tests.support.cli_devices import fail, history, succeed


def test_removed_member_is_cut_off_and_the_key_changes(alice: CliUser, bob: CliUser) -> None:
    create_room(alice, "party", "bob")
    alice.run_ok("send", "party", "welcome")
    alice.run_ok("blob", "put", "party", "-", "--name", "guests.txt", stdin=b"everyone")

    with in_background(bob, "tail", "party", "--since", "start") as tail:
        tail.wait_for_output("welcome")
        alice.run_ok("room", "remove", "party", "bob")
        alice.run_ok("send", "party", "it is a surprise for bob")
        result = tail.finish()

    assert result.status == 1
    assert "surprise" not in result.out
    assert "not in a room" in fail(bob, "blob", "get", "party", "guests.txt")
    [room] = alice.run_json("room", "show", "party")
    assert room["epoch"] == 2  # each epoch has its own key


def test_revoked_user_can_neither_read_nor_write(alice: CliUser) -> None:
    mallory = invite(alice, "mallory")
    create_room(alice, "office", "mallory")
    mallory.run_ok("send", "office", "my last day")

    succeed(alice, "user", "revoke", "mallory")

    assert "revoked" in fail(mallory, "tail", "office", "--no-follow")
    assert "revoked" in fail(mallory, "send", "office", "still here")
    assert history(alice, "office") == ["my last day"]
