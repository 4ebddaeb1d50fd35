"""A script asks with `unibus ask`, and continues only if the right person approves."""

from tests.stories.helpers import create_room, in_background, invite, wait_for_message
from tests.support.cli import CliUser
from tests.support.cli_devices import succeed


def test_approval_lets_the_script_continue(alice: CliUser, bob: CliUser) -> None:
    create_room(alice, "deploys", "bob")

    with in_background(bob, "ask", "deploys", "Deploy 2.14?", "--from", "alice") as script:
        question = wait_for_message(alice, "deploys")
        assert "Deploy 2.14?" in question["text"]
        alice.run_ok("send", "deploys", "--reply-to", question["id"], "approve")
        result = script.finish()

    assert result.status == 0
    assert result.out == "approve\n"


def test_only_the_person_who_was_asked_decides(alice: CliUser, bob: CliUser) -> None:
    ci = invite(alice, "ci")
    create_room(alice, "database", "bob", "ci")

    with in_background(ci, "ask", "database", "Drop the table?", "--from", "alice") as script:
        question = wait_for_message(alice, "database")
        succeed(bob, "send", "database", "--reply-to", question["id"], "approve")
        alice.run_ok("send", "database", "--reply-to", question["id"], "deny, we still need it")
        result = script.finish()

    assert result.status == 3
    assert result.out == "deny\n"
    assert "we still need it" in result.err
