"""Tests for `unibus init` and for errors on first contact with a daemon."""

import shlex
import shutil
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.bus import RunningBus, run_bus_sync
from tests.support.cli import UNIBUS, CliUser
from unibus._errors import NO_DATA_ADVICE
from unibus.deploy.ports import free_ports


@pytest.fixture
def fresh_daemon(tmp_path: Path) -> Iterator[RunningBus]:
    """A daemon whose bus is not initialized yet."""
    home = tmp_path / "host"
    home.mkdir()
    with run_bus_sync(home) as daemon:
        yield daemon


def test_suggested_init_command_works(fresh_daemon: RunningBus, tmp_path: Path) -> None:
    command = shlex.split(fresh_daemon.banner[-1].replace("YOUR-HANDLE", "ada"))
    assert fresh_daemon.banner[-2] == "this bus has no users yet. To create the first admin, run in another terminal:"
    assert Path(command[0]) == UNIBUS
    ada = CliUser(tmp_path / "host")
    output = ada.run_ok(*command[1:]).splitlines()
    assert output[0].startswith("you are ada, the first admin of bus ")
    assert output[1:] == [
        f"  identity  {ada.identity}",
        "  profile   default",
        "  next      unibus recovery new  # without a code, losing this machine loses the only admin",
        "            unibus user invite  # for another machine, add --public-url URL unless the node has one",
        "            unibus room create NAME",
    ]
    assert ada.run_ok(*output[-1].replace("NAME", "ops").split()[1:]).startswith("created room ops")
    assert not (fresh_daemon.data_dir / "bootstrap-token").exists()


def test_token_is_single_use(fresh_daemon: RunningBus, tmp_path: Path) -> None:
    ada, eve = CliUser(tmp_path / "ada", fresh_daemon.url), CliUser(tmp_path / "eve", fresh_daemon.url)
    token = (fresh_daemon.data_dir / "bootstrap-token").read_text()
    (result,) = ada.run_json("init", "ada", "--token-file", "-", stdin=token.encode())
    assert result["handle"] == "ada"
    assert eve.run_error("init", "eve", "--token-file", "-", stdin=token.encode()) == (
        "the bootstrap token is wrong or was already used"
    )
    assert ada.run_error("init", "ada") == (
        f"the bus at {fresh_daemon.url} already has its first admin: "
        "run unibus whoami to see if that is you, or else ask an admin for an invite"
    )
    assert "ada" in ada.run_ok("whoami").split()
    assert [user["handle"] for user in ada.run_json("user", "list")] == ["ada"]


def test_exist_ok_accepts_only_the_same_admin(fresh_daemon: RunningBus, tmp_path: Path) -> None:
    ada, eve = CliUser(tmp_path / "ada", fresh_daemon.url), CliUser(tmp_path / "eve", fresh_daemon.url)
    options = ("--token-file", str(fresh_daemon.data_dir / "bootstrap-token"), "--exist-ok")
    ada.run_ok("identity", "new")
    (created,) = ada.run_json("init", "ada", *options)
    assert created["changed"]
    assert ada.run_json("init", "ada", *options) == [created | {"changed": False}]

    shutil.rmtree(ada.identity.parent / "profiles")  # as if the first run had been interrupted
    assert ada.run_json("init", "ada", *options) == [created | {"changed": False}]
    assert [profile["name"] for profile in ada.run_json("profile", "list")] == ["default"]

    assert "is its admin ada, not the admin bob" in ada.run_error("init", "bob", *options)
    eve.run_ok("identity", "new")
    assert "already has its first admin" in eve.run_error("init", "ada", *options)
    ada.run_ok("user", "add", "eve", eve.run_ok("identity", "show", "--card").strip())
    assert "not the admin eve" in eve.run_error("init", "eve", *options)


def test_init_before_the_daemon_starts(tmp_path: Path) -> None:
    ada = CliUser(tmp_path, f"http://127.0.0.1:{free_ports(1)[0]}")
    assert ada.run_error("init", "ada").endswith("is the node (unibus-membershipd) running there?")
    assert not ada.identity.exists()


def test_identity_cannot_create_second_bus(fresh_daemon: RunningBus, ada: CliUser) -> None:
    arguments = (
        "--url",
        fresh_daemon.url,
        "init",
        "ada",
        "--token-file",
        str(fresh_daemon.data_dir / "bootstrap-token"),
    )
    ada.run_ok("whoami")  # pins the bus
    (bus_id,) = {line.split()[1] for line in ada.run_ok("identity", "show").splitlines() if line.startswith("bus")}
    assert ada.run_error(*arguments).startswith(
        f"this identity already belongs to bus {bus_id[:12]}…; for a new identity"
    )


def test_rejects_invalid_token(fresh_daemon: RunningBus, tmp_path: Path) -> None:
    eve = CliUser(tmp_path / "eve", fresh_daemon.url)
    assert eve.run_error("init", "eve", "--token-file", "-", stdin=b"A" * 43) == (
        "the bootstrap token is wrong or was already used"
    )
    assert eve.run_error("init", "eve", "--token-file", "-").startswith("the bootstrap token in - is empty: ")
    assert eve.run_error("init", "eve") == (
        "cannot read the bootstrap token local_files/bootstrap-token: no such file or directory; "
        "run this where the node was started, or point --token-file at the token in its data directory"
    )
    eve.write("token", b"\xff\x00")
    assert eve.run_error("init", "eve", "--token-file", "token").startswith("cannot read the bootstrap token token: ")
    assert (fresh_daemon.data_dir / "bootstrap-token").exists()


def test_uninitialized_bus_suggests_init(fresh_daemon: RunningBus, tmp_path: Path) -> None:
    eve = CliUser(tmp_path / "eve", fresh_daemon.url)
    eve.run_ok("identity", "new")
    assert "this bus has no users yet; its operator must run `unibus init HANDLE`" in eve.run_error("room", "list")


def test_empty_mount_point_is_not_taken_for_a_new_bus(fresh_daemon: RunningBus, ada: CliUser) -> None:
    ada.run_ok("whoami")  # pins the bus
    assert NO_DATA_ADVICE in fresh_daemon.banner[-3]
    for command in (["health"], ["doctor"], ["init", "ada", f"--token-file={fresh_daemon.data_dir}/bootstrap-token"]):
        result = ada.run("--url", fresh_daemon.url, *command)
        assert NO_DATA_ADVICE in result.out + result.err
    assert ada.run_error("--url", fresh_daemon.url, "whoami").endswith("check its URL and its disk")


@pytest.mark.parametrize("handle", ["Ada", "аda", "", "-ada", "ada\x1b[31m", "a" * 33])
def test_invalid_handle_creates_no_identity(tmp_path: Path, handle: str) -> None:
    eve = CliUser(tmp_path / "eve")
    output = eve.run_error("init", "--", handle)
    assert output.startswith("a handle must be 1 to 32 characters of a-z 0-9 . _ - and start with a letter or digit")
    assert output.isprintable()
    assert not eve.identity.exists()


def test_unreachable_daemon(tmp_path: Path) -> None:
    with socket.socket() as reserved:  # bound but not listening: reserves the port and refuses connections
        reserved.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{reserved.getsockname()[1]}"
        eve = CliUser(tmp_path / "eve", url)
        eve.run_ok("identity", "new")
        for command in (["health"], ["room", "list"]):
            assert eve.run_error(*command) == (
                f"cannot reach {url}: connection refused; is the node (unibus-membershipd) running there?"
            )


@pytest.mark.parametrize(
    "url",
    [
        "127.0.0.1:8470",
        "ftp://host:8470",
        "http://user@host:8470",
        "http://:word@host:8470",
        "http://host:8470/?query",
        "http://host:99999",
        "\x1b[31m",
    ],
)
def test_rejects_invalid_url(tmp_path: Path, url: str) -> None:
    eve = CliUser(tmp_path / "eve")
    output = eve.run_error("--url", url, "health")
    assert output.startswith("invalid node URL ")
    assert "\x1b" not in output


def test_rejects_non_http_server(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(20)
        eve = CliUser(tmp_path / "eve", f"http://127.0.0.1:{server.getsockname()[1]}")
        process = eve.start("health")
        connection, _ = server.accept()
        with connection:
            connection.sendall(b"\x1b]0;owned\x07 I am not a web server\r\n\r\n")
            result = eve.finish(process)
    assert result.status == 1
    assert result.err.startswith(f"unibus: cannot reach {eve.environment['UNIBUS_URL']}: ")
    assert "\x1b" not in result.err
    assert len(result.err.splitlines()) == 1


def test_detects_different_bus(fresh_daemon: RunningBus, ada: CliUser, tmp_path: Path) -> None:
    eve = CliUser(tmp_path / "eve", fresh_daemon.url)
    eve.run_ok("init", "eve", "--token-file", str(fresh_daemon.data_dir / "bootstrap-token"))
    eve.environment["UNIBUS_URL"] = ada.environment["UNIBUS_URL"]
    output = eve.run_error("room", "list")
    assert output.startswith("this node serves the bus ")
    assert "for a second bus use another identity" in output
