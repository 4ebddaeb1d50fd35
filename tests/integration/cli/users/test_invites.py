"""Tests for invites, `unibus join`, and changing a user's role."""

import asyncio
import json
from datetime import datetime
from pathlib import Path

import pytest

from tests.integration.cli.conftest import UserFactory
from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from unibus import connect
from unibus.client._config.identity_file import load_identity, state_path

pytestmark = pytest.mark.slow


@pytest.fixture
def invitee(daemon: RunningBus, tmp_path: Path) -> CliUser:
    """A user with no identity and no daemon URL."""
    assert daemon.url
    return CliUser(tmp_path / "invited")


def invite_states(ada: CliUser) -> dict[str, str]:
    """Return each invite's state by public key, asserting that the table and the JSON output agree."""
    _, *lines = ada.run_ok("user", "invites").splitlines()
    displayed = {line.split()[-1]: line.partition("  ")[0] for line in lines}
    for row in ada.run_json("user", "invites"):
        expires_at = datetime.fromisoformat(row["expires"])
        labels = {"open": f"until {expires_at:%Y-%m-%d %H:%M} utc", "used": f"used by {row['used_by']}"}
        assert labels.get(row["state"], row["state"]) == displayed[row["invite"]]
    return displayed


def test_invite_is_single_use(ada: CliUser, invitee: CliUser, outsider: CliUser) -> None:
    command = ada.run_ok("user", "invite", "--handle", "joan").strip()
    token = command.removeprefix("unibus join ")
    first, *rows = invitee.run_ok("join", token).splitlines()
    assert first.startswith("you are joan on bus ")
    assert rows[0] == f"  identity  {invitee.identity}"
    assert invitee.identity.stat().st_mode & 0o777 == 0o600
    roles = {user["handle"]: user["role"] for user in ada.run_json("user", "list")}
    assert roles["joan"] == "member"
    assert "used by joan" in invite_states(ada).values()
    assert "someone else has used this invite" in outsider.run_error("join", token)


def test_token_from_stdin(ada: CliUser, invitee: CliUser) -> None:
    (invite,) = ada.run_json("user", "invite", "--role", "admin", "--expires", "30m")
    assert (invite["role"], invite["seconds"]) == ("admin", 1800)
    (result,) = invitee.run_json("join", "-", "--handle", "jane", stdin=f"{invite['token']}\n".encode())
    assert (result["handle"], result["user"]) == ("jane", invitee.run_json("identity", "show")[0]["device"])
    assert {"handle": "jane", "role": "admin"}.items() <= ada.run_json("user", "show", "jane")[0].items()


def test_qr_code(ada: CliUser) -> None:
    first, *code = ada.run_ok("user", "invite", "--qr").splitlines()
    assert first.startswith("unibus join ")
    assert len(code) > 15
    assert {character for line in code for character in line} <= set("█▀▄ \x1b[]0123456789;m")
    assert len({len(line) for line in code if line}) == 1


def test_far_future_expiry_is_clamped(ada: CliUser, daemon: RunningBus) -> None:
    async def invite() -> None:
        async with connect(daemon.url, load_identity(ada.identity), state=state_path(ada.identity)) as client:
            await client.admin.invite_user(ttl=2**39)

    asyncio.run(invite())
    assert "until 9999-12-30 00:00 utc" in invite_states(ada).values()


def test_withdrawn_invite_is_rejected(ada: CliUser, invitee: CliUser) -> None:
    (invite,) = ada.run_json("user", "invite")
    assert invite_states(ada)[invite["invite"]].startswith("until ")
    assert ada.run_ok("user", "withdraw", invite["invite"]) == "invite withdrawn\n"
    assert invite_states(ada)[invite["invite"]] == "withdrawn"
    assert "withdrawn" in invitee.run_error("join", invite["token"], "--handle", "nobody")
    assert ada.run_error("user", "withdraw", invite["invite"])


def test_rejects_invalid_token_duration_and_url(ada: CliUser, invitee: CliUser) -> None:
    assert invitee.run_error("join", "unibus:nonsense")
    invitee.environment["PYTHONIOENCODING"] = "utf-8:strict"  # as in most languages' locales
    assert invitee.run_error("join", "-", stdin=b"\xff\x00").startswith("this is not an invite")
    assert not invitee.identity.exists()
    assert ada.run_error("user", "invite", "--expires", "soon").startswith("invalid duration 'soon': expected a number")
    for url in ("ftp://x", "", "nonsense"):
        assert ada.run_error("user", "invite", "--public-url", url).startswith("invalid node URL ")


def test_invite_requires_admin(add_user: UserFactory) -> None:
    assert "admin" in add_user("plain-joe").run_error("user", "invite")


def test_role_change_takes_effect(ada: CliUser, add_user: UserFactory) -> None:
    bea = add_user("bea")
    assert bea.run_error("audit") == "only an admin may do this"
    assert ada.run_ok("user", "role", "bea", "admin") == "bea is now admin\n"
    assert bea.run_ok("audit", "--since", "1")
    assert ada.run_json("user", "role", "bea", "member") == [{"handle": "bea", "role": "member"}]
    assert ada.run_error("user", "role", "bea", "member") == "bea already has the role member"
    assert "admin" in bea.run_error("user", "role", "bea", "admin")


def test_piped_invite_adds_the_new_user_to_rooms(ada: CliUser, invitee: CliUser) -> None:
    for name in ("piped", "piped too"):
        ada.run_ok("room", "create", name)
    inviter = ada.start("user", "invite", "--handle", "piper", "--room", "piped", "--room", "piped too")
    try:
        assert inviter.stdout is not None
        invitee.run_ok("join", "-", stdin=inviter.stdout.read())
    finally:
        result = ada.finish(inviter)
    assert (result.status, result.err.splitlines()[-1]) == (0, "added piper to piped too")
    assert [room["name"] for room in invitee.run_json("room", "list")] == ["piped", "piped too"]


def test_invite_to_a_room_fails_early_or_when_withdrawn(ada: CliUser) -> None:
    for name in ("shut", "awaited"):
        ada.run_ok("room", "create", name)
    ada.run_ok("room", "archive", "shut")
    before = invite_states(ada)
    assert "cannot add members to 'shut'" in ada.run_error("user", "invite", "--room", "awaited", "--room", "shut")
    assert invite_states(ada) == before
    inviter = ada.start("--json", "user", "invite", "--room", "awaited")
    try:
        assert inviter.stdout is not None
        ada.run_ok("user", "withdraw", json.loads(inviter.stdout.read())["invite"])
    finally:
        result = ada.finish(inviter)
    assert result.status == 1
    assert "withdrawn" in result.err
