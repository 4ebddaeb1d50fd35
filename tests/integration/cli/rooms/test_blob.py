"""Tests for `unibus blob`."""

import os
from pathlib import Path

import pytest

from tests.integration.cli.conftest import UserFactory
from tests.support.cli import CliUser


@pytest.fixture
def bob(add_user: UserFactory, ada: CliUser, room: str) -> CliUser:
    """A member of the room."""
    handle = "bob-" + room
    bob = add_user(handle)
    ada.run_ok("room", "add", room, handle)
    return bob


@pytest.mark.changes_bus
def test_put_list_get_and_remove(ada: CliUser, bob: CliUser, room: str) -> None:
    data = os.urandom(200_000)
    ada.write("report.pdf", data)
    summary, line = ada.run_ok("blob", "put", room, "report.pdf", "--type", "application/pdf").splitlines()
    assert summary == "stored report.pdf"
    blob = line.removeprefix("  id  ")
    header, row = bob.run_ok("blob", "list", room).splitlines()
    assert header.split() == ["name", "size", "from", "stored", "id"]
    assert [*row.split()[:4], row.split()[-1]] == ["report.pdf", "195.3", "KiB", "ada", blob]
    (info,) = bob.run_json("blob", "list", room)
    assert (info["blob"], info["bytes"], info["type"], info["handle"]) == (blob, 200000, "application/pdf", "ada")
    assert bob.run_ok("blob", "get", room, "report.pdf") == "fetched report.pdf, 195.3 KiB, from ada\n"
    assert (bob.home / "report.pdf").read_bytes() == data
    assert bob.run_json("blob", "get", room, blob, "again")[0]["path"] == "again"
    assert (bob.home / "again").read_bytes() == data
    assert "already" in bob.run_error("blob", "get", room, blob)
    assert "only the uploader" in bob.run_error("blob", "remove", room, blob)
    assert ada.run_ok("blob", "remove", room, "report.pdf") == f"deleted {blob}\n"
    assert "no such blob" in bob.run_error("blob", "get", room, blob, "third")
    assert not list(ada.home.glob(".config/unibus/*.uploads/*"))


@pytest.mark.parametrize("name", ["é" * 127, "報" * 85, "🚪" * 63])
def test_get_with_longest_name(ada: CliUser, room: str, name: str) -> None:
    ada.run_ok("blob", "put", room, "-", "--name", name, stdin=b"x")
    ada.run_ok("blob", "get", room, name)
    assert (ada.home / name).read_bytes() == b"x"


@pytest.mark.changes_bus
def test_stdin_requires_name(ada: CliUser, bob: CliUser, room: str) -> None:
    assert "--name" in ada.run_error("blob", "put", room, "-", stdin=b"x", status=2)
    ada.run_ok("blob", "put", room, "-", "--name", "said", stdin=b"hello\n")
    assert "name a file" in bob.run_error("blob", "get", room, "said", "-", status=2)
    bob.run_ok("blob", "get", room, "said", "here")
    assert (bob.home / "here").read_bytes() == b"hello\n"


def test_unsafe_name_requires_destination(ada: CliUser, room: str) -> None:
    for name in (".profile", "-rf", "~root"):
        ada.run_ok("blob", "put", room, "-", f"--name={name}", stdin=b"x")
    for info in ada.run_json("blob", "list", room):
        assert "pass a destination PATH" in ada.run_error("blob", "get", room, info["blob"])
    ada.run_ok("blob", "get", room, "--", "-rf", "plain")
    assert (ada.home / "plain").read_bytes() == b"x"


def test_rejects_invalid_name(ada: CliUser, room: str) -> None:
    for name in ("../x", "", "\x1b[2J"):
        assert "a blob name must be" in ada.run_error("blob", "put", room, "-", f"--name={name}", stdin=b"x")


def test_ambiguous_name_requires_id(ada: CliUser, room: str) -> None:
    for _ in range(2):
        ada.run_ok("blob", "put", room, "-", "--name", "twice", stdin=b"x")
    output = ada.run_error("blob", "get", room, "twice")
    assert output.startswith("several blobs are named 'twice': ")
    assert output.endswith(f"; see unibus blob list {room}")
    newest = output.partition("the newest, ")[2].partition(";")[0]
    ada.run_ok("blob", "remove", room, newest)
    ada.run_ok("blob", "remove", room, "twice")
    missing = ada.run_error("blob", "get", room, "nothing")
    assert missing == f"no blob named 'nothing' in this room: see unibus blob list {room}"


def test_put_rejects_non_files(ada: CliUser, room: str) -> None:
    assert "cannot read missing" in ada.run_error("blob", "put", room, "missing")
    for path in (".", "/dev/null"):
        assert f"{path} is not a regular file" in ada.run_error("blob", "put", room, path, "--name", "x")
    assert ". is not a regular file" in ada.run_error("blob", "put", room, ".")


@pytest.mark.changes_bus
def test_get_into_directory(ada: CliUser, bob: CliUser, room: str) -> None:
    ada.run_ok("blob", "put", room, "-", "--name", "inside", stdin=b"x")
    (bob.home / "there").mkdir()
    bob.run_ok("blob", "get", room, "inside", "there")
    assert Path(bob.home / "there" / "inside").read_bytes() == b"x"


def test_id_may_start_with_dash(ada: CliUser, room: str) -> None:
    blob = "-" + "h" * 41 + "A"
    for arguments in (
        ["get", room, blob],
        ["get", room, blob, "here"],
        ["remove", room, blob],
        ["remove", room, "id:" + blob],
    ):
        assert "no such blob" in ada.run_error("blob", *arguments)


def test_macos_file_name(ada: CliUser, room: str, tmp_path: Path) -> None:
    name = ada.write("cafe\u0301 9.41\u202fAM.png", "picture").name
    ada.run_ok("blob", "put", room, name)
    ada.run_ok("blob", "get", room, name, str(tmp_path))
    assert (tmp_path / "caf\u00e9 9.41 AM.png").read_text() == "picture"
