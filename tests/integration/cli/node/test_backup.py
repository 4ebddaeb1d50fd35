"""Tests for `unibus backup`, `restore` and `verify`, including on a full disk."""

import asyncio
import json
import os
import resource
import subprocess
import time
from pathlib import Path

import pytest

from tests.integration.cli.commands import UNIBUS, Person, Town
from tests.integration.cli.conftest import Newcomer
from tests.integration.client.hostile import serving
from tests.integration.client.world import with_history
from tests.support.builders import flipped, identity
from unibus.client.identities.identity_file import keep_identity
from unibus.model.records import DIRECTORY


def names(directory: Path) -> list[str]:
    return sorted(path.name for path in directory.iterdir())


def with_a_disk_of(size: int, person: Person, *arguments: str) -> str:
    """Run a command that must fail under a file size limit, and return its error line."""
    hard = resource.getrlimit(resource.RLIMIT_FSIZE)[1]
    ran = subprocess.run(
        [UNIBUS, *arguments],
        cwd=person.home,
        env=person.environment,
        capture_output=True,
        text=True,
        check=False,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (size, hard)),
    )
    assert (ran.returncode, ran.stdout) == (1, ""), ran
    (line,) = ran.stderr.splitlines()
    return line


@pytest.fixture
def large_blob(ada: Person, room: str) -> None:
    """Store a 1 MiB blob."""
    ada.write("noise", os.urandom(2**20))
    ada.does("blob", "put", room, "noise")


@pytest.mark.usefixtures("large_blob")
def test_a_bus_goes_into_a_file_and_out_again(ada: Person, tmp_path: Path) -> None:
    (facts,) = ada.values("backup", "bus.backup")
    assert facts["bytes"] == (ada.home / "bus.backup").stat().st_size > 2**20
    assert (ada.home / "bus.backup").stat().st_mode & 0o777 == 0o600
    assert "already" in ada.refused("backup", "bus.backup")
    said = ada.does("restore", "bus.backup", "--data-dir", "again").splitlines()
    assert said[0] == f"restored bus {facts['bus']}"
    assert "by ada" in said[1]
    assert "unibus-membershipd --data-dir again" in said[-1]
    assert names(ada.home / "again") == ["blobs", "lock", "nats", "unibus.sqlite3"]
    assert "already contains a bus" in ada.refused("restore", "bus.backup", "--data-dir", "again")
    (again,) = ada.values("restore", "bus.backup", "--data-dir", str(tmp_path / "third"))
    assert (again["bus"], again["handle"]) == (facts["bus"], "ada")
    assert "--data-dir" in ada.refused("restore", "bus.backup", status=2)


def test_verify_lists_damage_in_a_node_and_in_a_file(town: Town, ada: Person, room: str) -> None:
    ada.write("small", os.urandom(1000))
    ada.does("blob", "put", room, "small")
    ada.does("backup", "checked.backup")
    assert ada.does("verify", "checked.backup") == "no damage found\n"
    path = next(town.data_dir.glob("blobs/held/*/*/data"))
    intact = path.read_bytes()
    ada.write("checked.backup", (ada.home / "checked.backup").read_bytes().replace(intact, flipped(intact, 0)))
    result = ada.run("--json", "verify", "checked.backup")
    assert (result.status, [item["kind"] for item in result.json[0]["damage"]]) == (1, ["blob", "archive"])
    path.write_bytes(flipped(intact, 0))
    try:
        result = ada.run("verify")
        assert result.status == 1
        assert path.parent.name in result.out
        assert "stored data is damaged" in ada.refused("backup", "damaged.backup")
    finally:
        path.write_bytes(intact)
    assert ada.values("verify") == [{"ok": True, "damage": []}]


def test_only_admins_make_one(newcomer: Newcomer, room: str) -> None:
    bob = newcomer("bob-of-" + room)
    assert "only an admin" in bob.refused("verify")
    assert "only an admin" in bob.refused("backup", "bus.backup")
    assert not [name for name in names(bob.home) if "bus.backup" in name]


@pytest.mark.usefixtures("large_blob")
def test_what_is_no_backup_is_refused_in_a_line(ada: Person) -> None:
    ada.does("backup", "true.backup")
    true = (ada.home / "true.backup").read_bytes()
    ada.write("cut.backup", true[:-5000])
    assert "cut.backup is not a valid backup: the file is truncated" in ada.refused(
        "restore", "cut.backup", "--data-dir", "nowhere"
    )
    assert "nowhere" not in names(ada.home)
    missing = ada.refused("restore", "no.backup", "--data-dir", "nowhere", status=2)
    assert "no.backup" in missing


@pytest.mark.usefixtures("large_blob")
def test_a_restore_that_was_killed_can_be_done_again(ada: Person) -> None:
    ada.does("backup", "killed.backup")
    killed = ada.start("restore", "killed.backup", "--data-dir", "killed")
    while not (ada.home / "killed" / "restoring" / "blobs").exists():
        assert killed.poll() is None
        time.sleep(0.001)
    killed.kill()
    ada.end(killed)
    assert set(names(ada.home / "killed")) <= {"lock", "restoring"}
    ada.does("restore", "killed.backup", "--data-dir", "killed")
    assert names(ada.home / "killed") == ["blobs", "lock", "nats", "unibus.sqlite3"]


@pytest.mark.usefixtures("large_blob")
def test_a_full_disk_is_named_and_leaves_nothing(town: Town, ada: Person) -> None:
    line = with_a_disk_of(500_000, ada, "backup", "full.backup")
    assert line == "unibus: cannot write full.backup: file too large"
    assert not [name for name in names(ada.home) if "full" in name]
    assert "backup" not in names(town.data_dir)
    ada.does("backup", "whole.backup")
    line = with_a_disk_of(500_000, ada, "restore", "whole.backup", "--data-dir", "full")
    assert "the disk is full" in line
    assert "full" not in names(ada.home)


def test_a_full_disk_of_the_node_is_named_and_leaves_nothing(town: Town, ada: Person, room: str) -> None:
    lines = "\n".join(json.dumps(os.urandom(30_000).hex()) for _ in range(100))
    ada.does("send", room, stdin=lines.encode())
    limits = resource.prlimit(town.pid, resource.RLIMIT_FSIZE)
    size = sum(path.stat().st_size for path in town.data_dir.glob("unibus.sqlite3*"))
    resource.prlimit(town.pid, resource.RLIMIT_FSIZE, (max(size, 2_000_000), limits[1]))
    try:
        said = ada.refused("backup", "full.backup")
    finally:
        resource.prlimit(town.pid, resource.RLIMIT_FSIZE, limits)
    assert "the disk is full" in said
    assert "backup" not in names(town.data_dir)
    assert not [name for name in names(ada.home) if "full.backup" in name]
    ada.does("backup", "after.backup")


async def test_who_saw_more_than_a_restored_bus_has_is_told_how_to_go_on(tmp_path: Path) -> None:
    bob = Person(tmp_path / "bob")
    keep_identity(identity("bob"), bob.identity)
    async with serving(with_history()) as bus:
        bob.environment["UNIBUS_URL"] = bus.url
        await asyncio.to_thread(bob.does, "user", "list")
        bus.world.logs[DIRECTORY].pop()
        said = await asyncio.to_thread(bob.refused, "user", "list")
        assert f"move {bob.identity}.state aside and retry" in said
        bob.identity.with_name("identity.nk.state").unlink()
        await asyncio.to_thread(bob.does, "user", "list")
