"""Tests for `unibus room invitations|accept|decline` and direct rooms."""

import pytest

from tests.integration.cli.conftest import UserFactory
from unibus.client._config.identity_file import state_path

pytestmark = pytest.mark.changes_bus


def test_accept_and_decline(add_user: UserFactory) -> None:
    bob, cyd, mallory = (add_user(f"{name}-inv") for name in ("bob", "cyd", "mallory"))
    real, fake = (owner.run_json("room", "create", "deploy")[0]["room"] for owner in (cyd, mallory))
    for owner in (cyd, mallory):
        assert "invited" in owner.run_ok("room", "add", "deploy", "bob-inv")
    listed = {item["room"]: item["inviter"] for item in bob.run_json("room", "invitations")}
    assert listed == {real: "cyd-inv", fake: "mallory-inv"}
    assert "accepted none of the invitations" in bob.run_error("send", "deploy", "secret")
    assert f"{fake} ('deploy' from mallory-inv)" in bob.run_error("room", "accept", "deploy")
    assert bob.run_ok("room", "accept", "deploy", "--from", "cyd-inv") == "joined deploy, invited by cyd-inv\n"

    state_path(bob.identity).unlink()  # like a CI job with an empty home directory
    assert bob.run("send", "deploy", "secret").status == 0
    assert cyd.run_ok("tail", "deploy", "-n", "1", "--no-follow").endswith("  bob-inv  secret\n")
    assert "could be mistaken" in bob.run_error("room", "accept", fake)
    bob.run_ok("room", "decline", "deploy")
    assert bob.run_json("room", "invitations") == []


def test_direct_message(add_user: UserFactory) -> None:
    bob, cyd = add_user("bob-direct"), add_user("cyd-direct")
    assert "bob-direct has not accepted" in cyd.run("send", "@bob-direct", "hi").err
    assert "cyd-direct invited you" in bob.run_error("tail", "@cyd-direct", "--no-follow")
    bob.run_quiet("send", "@cyd-direct", "hello")
    for reader, name in ((bob, "@cyd-direct"), (cyd, "@bob-direct")):
        lines = reader.run_ok("tail", name, "-n", "2", "--no-follow").splitlines()
        assert [line.split()[-1] for line in lines] == ["hi", "hello"]
