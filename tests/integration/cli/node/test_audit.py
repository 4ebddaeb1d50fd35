"""Tests for `unibus audit`."""

import re

import pytest

from tests.integration.cli.conftest import UserFactory
from tests.support.cli import CliUser, interrupt

pytestmark = pytest.mark.changes_bus


def test_lists_accepted_and_rejected_requests(ada: CliUser, add_user: UserFactory) -> None:
    gus = add_user("gus")
    since = str(ada.run_json("audit")[-1]["number"])
    assert gus.run_error("audit") == "only an admin may do this"
    ada.run_ok("user", "revoke", "gus")
    rejected_line, accepted_line = ada.run_ok("audit", "--since", since).splitlines()
    stamp = r"[0-9]{4}-[0-9]{2}-[0-9]{2} [0-9:]{8}"
    assert re.fullmatch(
        rf" *[0-9]+  {stamp}  rejected  gus           GET /v1/audit  code forbidden, .* from 127\.0\.0\.1",
        rejected_line,
    )
    assert re.fullmatch(
        rf" *[0-9]+  {stamp}  ok        ada/second    user\.revoke gus  .* from 127\.0\.0\.1", accepted_line
    )
    (entry, _) = ada.run_json("audit", "--since", since)
    assert (entry["outcome"], entry["details"]["code"]) == ("rejected", "forbidden")


def test_follow_prints_entries_until_interrupted(ada: CliUser, add_user: UserFactory) -> None:
    since = str(ada.run_json("audit")[-1]["number"])
    follower = ada.start("audit", "--follow", "--since", since)
    assert follower.stdout is not None
    for name in ("followed", "followed again"):
        ada.run_ok("room", "create", name)
        assert "room.create" in follower.stdout.readline().decode()
    add_user("ida")
    assert "user.admit ida " in follower.stdout.readline().decode()
    interrupt(follower)
    result = ada.finish(follower)
    assert (result.status, result.err) == (130, "\n")
