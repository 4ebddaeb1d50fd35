"""Tests for `unibus init` and for errors on first contact with a daemon."""

import shlex
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.cli.commands import UNIBUS, Person, Town


@pytest.fixture
def fresh(tmp_path: Path) -> Iterator[Town]:
    """A daemon whose bus is not initialized yet."""
    home = tmp_path / "host"
    home.mkdir()
    town = Town(home)
    try:
        yield town
    finally:
        town.end()


def test_the_command_in_the_greeting_works_as_it_stands(fresh: Town, tmp_path: Path) -> None:
    command = shlex.split(fresh.greeting[-1].replace("YOUR-HANDLE", "ada"))
    assert fresh.greeting[-2] == "this bus has no users yet. To create the first admin, run in another terminal:"
    assert Path(command[0]) == UNIBUS
    ada = Person(tmp_path / "host")
    said = ada.does(*command[1:]).splitlines()
    assert said[0].startswith("you are ada, the first admin of bus ")
    assert said[1:] == [
        f"  identity  {ada.identity}",
        f"  next      unibus --url {fresh.url} user add HANDLE CARD",
        f"            unibus --url {fresh.url} room create NAME",
    ]
    assert ada.does(*said[-1].replace("NAME", "ops").split()[1:]).startswith("created room ops")
    assert not (fresh.data_dir / "bootstrap-token").exists()


def test_a_token_is_good_once(fresh: Town, tmp_path: Path) -> None:
    ada, eve = Person(tmp_path / "ada", fresh.url), Person(tmp_path / "eve", fresh.url)
    token = (fresh.data_dir / "bootstrap-token").read_text()
    (founded,) = ada.values("init", "ada", "--token-file", "-", stdin=token.encode())
    assert founded["handle"] == "ada"
    assert eve.refused("init", "eve", "--token-file", "-", stdin=token.encode()) == (
        "the bootstrap token is wrong or was already used"
    )
    assert [user["handle"] for user in ada.values("user", "list")] == ["ada"]


def test_who_is_on_a_bus_founds_no_other(fresh: Town, ada: Person) -> None:
    told = ("--url", fresh.url, "init", "ada", "--token-file", str(fresh.data_dir / "bootstrap-token"))
    (bus,) = {line.split()[1] for line in ada.does("identity", "show").splitlines() if line.startswith("bus")}
    assert ada.refused(*told).startswith(
        f"this identity already belongs to bus {bus[:12]}…; a second bus needs another identity"
    )


def test_what_is_not_the_token_is_refused(fresh: Town, tmp_path: Path) -> None:
    eve = Person(tmp_path / "eve", fresh.url)
    assert eve.refused("init", "eve", "--token-file", "-", stdin=b"A" * 43) == (
        "the bootstrap token is wrong or was already used"
    )
    assert eve.refused("init", "eve", "--token-file", "-") == "the bootstrap token in - is empty"
    assert eve.refused("init", "eve") == (
        "cannot read the bootstrap token local_files/bootstrap-token: no such file or directory. point --token-file "
        "at the token in the daemon's data directory. if the bus already has users, ask an admin for an invite"
    )
    eve.write("token", b"\xff\xfe")
    assert eve.refused("init", "eve", "--token-file", "token").startswith("cannot read the bootstrap token token: ")
    assert (fresh.data_dir / "bootstrap-token").exists()


def test_a_bus_without_users_says_who_begins(fresh: Town, tmp_path: Path) -> None:
    eve = Person(tmp_path / "eve", fresh.url)
    eve.does("identity", "new")
    assert eve.refused("room", "list") == "this bus has no users yet; its operator must run `unibus init`"


@pytest.mark.parametrize("handle", ["Ada", "аda", "", "-ada", "ada\x1b[31m", "a" * 33])
def test_what_is_no_handle_is_refused_before_anything_is_made(tmp_path: Path, handle: str) -> None:
    eve = Person(tmp_path / "eve")
    said = eve.refused("init", "--", handle)
    assert said == "a handle must be 1 to 32 characters of a-z 0-9 . _ - and start with a letter or digit"
    assert not eve.identity.exists()


def test_no_daemon_is_one_line_and_soon(tmp_path: Path) -> None:
    with socket.socket() as taken:  # bound but not listening: reserves the port and refuses connections
        taken.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{taken.getsockname()[1]}"
        eve = Person(tmp_path / "eve", url)
        eve.does("identity", "new")
        for command in (["health"], ["room", "list"]):
            assert eve.refused(*command) == (
                f"cannot reach {url}: connection refused; is the daemon (unibus-membershipd) running there?"
            )


@pytest.mark.parametrize(
    "url",
    [
        "127.0.0.1:8470",
        "ftp://host:8470",
        "http://user@host:8470",
        "http://:word@host:8470",
        "http://host:8470/v1",
        "http://host:99999",
        "\x1b[31m",
    ],
)
def test_what_is_no_address_is_refused_by_name(tmp_path: Path, url: str) -> None:
    eve = Person(tmp_path / "eve")
    said = eve.refused("--url", url, "health")
    assert said.startswith("invalid node URL ")
    assert "\x1b" not in said


def test_an_address_of_something_else_is_refused(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(20)
        eve = Person(tmp_path / "eve", f"http://127.0.0.1:{server.getsockname()[1]}")
        process = eve.start("health")
        connection, _ = server.accept()
        with connection:
            connection.sendall(b"\x1b]0;owned\x07 I am not a web server\r\n\r\n")
            ran = eve.end(process)
    assert ran.status == 1
    assert ran.err.startswith(f"unibus: cannot reach {eve.environment['UNIBUS_URL']}: ")
    assert "\x1b" not in ran.err
    assert len(ran.err.splitlines()) == 1


def test_another_bus_at_a_known_address_is_noticed(fresh: Town, ada: Person, tmp_path: Path) -> None:
    eve = Person(tmp_path / "eve", fresh.url)
    eve.does("init", "eve", "--token-file", str(fresh.data_dir / "bootstrap-token"))
    eve.environment["UNIBUS_URL"] = ada.environment["UNIBUS_URL"]
    said = eve.refused("room", "list")
    assert said.startswith("this daemon serves the bus ")
    assert "for a second bus use another identity" in said
