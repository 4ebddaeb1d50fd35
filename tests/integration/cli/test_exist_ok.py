"""`--exist-ok` accepts only a room, a user or a member that is already as requested."""

import asyncio
import secrets
import subprocess
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.integration.cli.conftest import UserFactory
from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.support.cli import UNIBUS, CliUser
from tests.support.paths import ROOT
from tests.support.users import add_moved_user
from unibus import Client, connect
from unibus.client._config.identity_file import new_identity
from unibus.client.client import reuse_logs
from unibus.client.setup.provisioning import ensure_member, ensure_room, ensure_user
from unibus.errors import ConstraintError


@pytest.fixture
def name() -> str:
    """A new name for a room or a user."""
    return secrets.token_hex(4)


@pytest.fixture
def card(outsider: CliUser) -> str:
    return new_identity(outsider.identity).card()


def test_room_is_created_once(ada: CliUser, name: str) -> None:
    (first,) = ada.run_json("room", "create", name, "--exist-ok")
    assert first["changed"]
    assert ada.run_json("room", "create", name, "--exist-ok") == [first | {"changed": False}]
    assert ada.run_ok("room", "create", name, "--exist-ok").startswith(f"room {name} already exists\n")
    assert "already in a room" in ada.run_error("room", "create", name)


def test_room_must_be_as_requested(ada: CliUser, room: str, add_user: UserFactory, name: str) -> None:
    create = ("room", "create", room, "--exist-ok")
    ada.run_ok(*create)
    assert "its history is shared, not since-join" in ada.run_error(*create, "--history", "since-join")
    other = add_user(name)
    ada.run_ok("room", "add", room, name, "--role", "owner")
    assert "ada created it" in other.run_error(*create)
    other.run_ok("room", "role", room, "ada", "member")
    assert "you no longer own it" in ada.run_error(*create)


def test_archived_room_is_refused_and_a_left_room_is_replaced(ada: CliUser, name: str) -> None:
    create = ("room", "create", name, "--exist-ok")
    ids = []
    for _ in range(2):
        (created,) = ada.run_json(*create)
        ids.append(created["room"])
        ada.run_ok("room", "archive", name)
        assert "it is archived" in ada.run_error(*create)
        ada.run_ok("room", "leave", name)
    ada.run_ok("room", "purge", ids[-1])
    (last,) = ada.run_json(*create, "--state", str(ada.home / "empty.state"))
    assert len({*ids, last["room"]}) == 3


def test_invitation_is_not_taken_for_the_room(ada: CliUser, add_user: UserFactory, name: str) -> None:
    mallory = add_user(name)
    mallory.run_ok("room", "create", name, "--exist-ok")
    mallory.run_ok("room", "add", name, "ada", "--role", "owner")
    (room,) = ada.run_json("room", "create", name, "--exist-ok")
    assert (room["changed"], room["members"]) == (True, {"ada": "owner"})


def test_user_must_be_as_requested(ada: CliUser, name: str, card: str, outsider: CliUser, tmp_path: Path) -> None:
    add = ("user", "add", name, card, "--exist-ok")
    (first,) = ada.run_json(*add)
    assert first["changed"]
    assert ada.run_json(*add) == [first | {"changed": False}]
    assert ada.run_ok(*add).startswith(f"{name} already exists as member\n")
    ada.run_error("user", "add", name, card)
    ada.run_error("user", "add", f"{name}-2", card, "--exist-ok")
    assert "has the role member, not admin" in ada.run_error(*add, "--role", "admin")
    other_card = new_identity(tmp_path / "other.nk").card()
    assert "has another key" in ada.run_error("user", "add", name, other_card, "--exist-ok")
    outsider.run_ok("recovery", "new", "--file", "code")
    assert "has further keys ('recovery code')" in ada.run_error(*add)
    ada.run_ok("user", "revoke", name)
    assert "was revoked" in ada.run_error(*add)


def test_user_whose_key_was_replaced_is_refused(daemon: RunningBus, ada: CliUser, name: str, tmp_path: Path) -> None:
    first = new_identity(tmp_path / "first.nk")

    async def replace_key() -> None:
        async with connect(daemon.url, identity("ada")) as admin:
            await add_moved_user(admin, name, first, new_identity(tmp_path / "thief.nk"))

    asyncio.run(replace_key())
    assert "this key was revoked" in ada.run_error("user", "add", name, first.card(), "--exist-ok")


def test_member_must_be_as_requested(ada: CliUser, room: str, add_user: UserFactory, name: str) -> None:
    member = add_user(name)
    add = ("room", "add", room, name, "--exist-ok")
    assert ada.run_json(*add) == [{"room": room, "added": name, "role": "member", "changed": True}]
    assert ada.run_ok(*add) == f"{name} is already in {room} as member\n"
    assert "as member and not as reader" in ada.run_error(*add, "--role", "reader")
    assert "only an owner" in member.run_error(*add)
    ada.run_ok("room", "archive", room)
    assert "archived" in ada.run_error(*add)
    assert "archived" in ada.run_error(*add, "ada")


def test_unchanged_retention_appends_no_record(ada: CliUser, room: str, add_user: UserFactory, name: str) -> None:
    member = add_user(name)
    ada.run_ok("room", "add", room, name)
    retain = ("room", "retention", room, "--age", "12h", "--size", "none")
    (first,) = ada.run_json(*retain)
    assert first["changed"]
    before = ada.run_json("room", "show", room)
    assert ada.run_json(*retain) == [first | {"changed": False}]
    assert ada.run_json("room", "show", room) == before
    assert "only an owner" in member.run_error(*retain)

    ada.run_ok("room", "role", room, name, "owner")
    member.run_ok(*retain, "--size", "1g")  # which ada's cached log does not have yet
    assert ada.run_json(*retain) == [first]
    ada.run_ok("room", "archive", room)
    assert "archived" in ada.run_error(*retain)


def test_revoked_member_is_refused(ada: CliUser, room: str, add_user: UserFactory, name: str) -> None:
    add_user(name)
    ada.run_ok("room", "add", room, name)
    ada.run_ok("user", "revoke", name)
    assert "there is no user" in ada.run_error("room", "add", room, name, "--exist-ok")


def test_invitation_is_enough_except_for_an_admin(ada: CliUser, room: str, add_user: UserFactory, name: str) -> None:
    owner = add_user(f"{name}-owner")
    add_user(name)
    ada.run_ok("room", "add", room, f"{name}-owner", "--role", "owner")
    add = ("room", "add", room, name, "--exist-ok")
    assert owner.run_ok(*add).startswith(f"invited {name} ")
    assert owner.run_json(*add) == [{"room": room, "invited": name, "role": "member", "changed": False}]
    assert "has not answered yet" in ada.run_error(*add)


@pytest.mark.usefixtures("ada")
async def test_racing_scripts_make_each_change_once(daemon: RunningBus, name: str, card: str) -> None:
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(connect(daemon.url, identity("ada"))) for _ in range(4)]

        async def race[T](step: Callable[[Client], Awaitable[T]]) -> list[T]:
            return await asyncio.gather(*map(step, clients))

        async def add_member(client: Client) -> bool:
            return await ensure_member(client, await client.room(name), name, "member")

        rooms = await race(lambda client: ensure_room(client, name, "shared"))
        assert len({room.id for room, _ in rooms}) == 1
        assert sum(is_new for _, is_new in rooms) == 1
        # Signatures are deterministic, so several clients can sign the same record, and each report that it added it.
        assert any(await race(lambda client: ensure_user(client, name, card, "member", None)))
        assert sum(await race(add_member)) == 1


@pytest.mark.usefixtures("ada")
async def test_loser_of_a_race_compares_the_winners_user(daemon: RunningBus, name: str, tmp_path: Path) -> None:
    other, card = (new_identity(tmp_path / file).card() for file in ("other.nk", "machine.nk"))
    async with AsyncExitStack() as stack:
        winner, *losers = [await stack.enter_async_context(connect(daemon.url, identity("ada"))) for _ in range(3)]
        for loser in losers:
            reuse_logs(loser, 60)  # as in the command line, so the loser does not know of the new users
        await winner.admin.add_user(f"{name}-other", new_identity(tmp_path / "unrelated.nk").card())
        await winner.admin.add_user(name, card)
        assert not await ensure_user(losers[0], name, card, "member", None)
        with pytest.raises(ConstraintError, match="has another key"):
            await ensure_user(losers[1], name, other, "member", None)


def test_enrol_script_skips_enrolled_machines_but_not_a_stranger(ada: CliUser, add_user: UserFactory) -> None:
    def enrol(*machines: str) -> subprocess.CompletedProcess[str]:
        environment = ada.environment | {"PATH": str(UNIBUS.parent)}
        command = ["/bin/sh", str(ROOT / "examples/fleet/enrol.sh"), *machines]
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    ada.run_ok("profile", "save")
    ada.run_ok("room", "create", "fleet")
    add_user("stranger")
    for machines in (["web-1"], ["web-1", "web-2"]):
        result = enrol(*machines)
        assert result.returncode == 0, result
    assert enrol("stranger").returncode == 1
    assert ada.run_json("room", "show", "fleet")[0]["members"].keys() == {"ada", "web-1", "web-2"}
