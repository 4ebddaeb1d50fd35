"""Tests for `unibus identity fingerprint`."""

import pytest

from tests.integration.cli.conftest import UserFactory
from tests.support.cli import CliUser
from unibus.crypto.fingerprint import fingerprint
from unibus.crypto.identity import IdentityKeys


@pytest.mark.changes_bus
def test_fingerprints_match_between_users(ada: CliUser, add_user: UserFactory) -> None:
    grace = add_user("grace-f")
    (entry,) = (row for row in grace.run_json("user", "list") if row["handle"] == "grace-f")
    screen = grace.run_ok("identity", "fingerprint")
    assert ada.run_ok("identity", "fingerprint", "grace-f") == screen
    assert ada.run_ok("identity", "fingerprint") != screen
    groups = screen.split()[:12]
    assert screen.splitlines()[:3] == [" ".join(groups[start : start + 4]) for start in (0, 4, 8)]
    assert grace.run_json("identity", "fingerprint") == [
        {"user": entry["user"], "fingerprint": " ".join(groups), "devices": ["second"]}
    ]


@pytest.mark.changes_bus
def test_first_device_has_the_fingerprint_of_its_card(ada: CliUser, outsider: CliUser) -> None:
    outsider.run_ok("join", ada.run_json("user", "invite", "--handle", "ida-f")[0]["token"])
    identity = IdentityKeys.from_seed(outsider.identity.read_text().strip())
    groups = fingerprint(identity.device.nkey, identity.sealing.public)
    (shown,) = outsider.run_json("identity", "fingerprint")
    assert shown == {"user": identity.device.nkey, "fingerprint": " ".join(groups), "devices": ["first"]}


@pytest.mark.changes_bus
def test_device_that_has_never_connected_has_its_users_fingerprint(add_user: UserFactory) -> None:
    hedy = add_user("hedy-f")
    hedy.run_ok("device", "add", "spare", "--file", "spare.nk")
    result = hedy.run("--identity", "spare.nk", "identity", "fingerprint")
    assert (result.status, result.out) == (0, hedy.run_ok("identity", "fingerprint"))
    assert "\ndevices: second, spare\n" in result.out


def test_fingerprint_of_unknown_user(ada: CliUser) -> None:
    assert ada.run_error("identity", "fingerprint", "nobody") == "there is no user 'nobody': see unibus user list"
