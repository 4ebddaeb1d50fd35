"""Edge cases: closed pipes, early Ctrl-C, limited terminal encodings and mistyped input."""

import os
import select
import signal
import subprocess
import sys
from pathlib import Path

import filelock
import pytest

from tests.support.bus import RunningBus
from tests.support.cli import COMMAND_TIMEOUT, DAEMON, UNIBUS, CliUser
from unibus.cli.output import format_table

# Runs a program, which gets Ctrl-C as it imports a module. A signal from outside could arrive after the imports.
INTERRUPT_AT_IMPORT = """
import runpy, signal, sys

def interrupt(event, arguments):
    if event == "import" and arguments[0] == module:
        signal.raise_signal(signal.SIGINT)

_, module, *sys.argv = sys.argv
sys.addaudithook(interrupt)
runpy.run_path(sys.argv[0], run_name="__main__")
"""


@pytest.mark.parametrize("command", ["audit", "tail"])
def test_follower_exits_when_pipe_closes(ada: CliUser, room: str, command: str) -> None:
    ada.run_ok("send", room, "the first")
    before = ada.run_json("audit")[-1]["number"] - 1
    arguments = {"audit": ["--follow", "--since", str(before)], "tail": [room, "--since", "start"]}[command]
    with ada.start(command, *arguments) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        assert process.stdout.readline()
        process.stdout.close()
        try:
            assert process.wait(COMMAND_TIMEOUT) == 1
        finally:
            process.kill()
        assert process.stderr.read() == b""


def test_follower_keeps_running_on_read_write_pipe(ada: CliUser, room: str) -> None:
    """After `exec 3<>pipe` the command's own output makes the pipe readable, which must not count as closed."""
    os.mkfifo(ada.home / "pipe")
    pipe = os.open(ada.home / "pipe", os.O_RDWR)
    ada.run_ok("send", room, "the first")
    process = ada.start("tail", room, "--since", "start", "--limit", "2", stdout=pipe)
    try:
        with os.fdopen(pipe, "rb", buffering=0) as reader:
            while not select.select([reader], [], [], 0.1)[0]:
                assert process.poll() is None
            ada.run_ok("send", room, "the second")
            result = ada.finish(process)
            assert (result.status, result.err) == (0, "")
            assert reader.read(4096).count(b"\n") == 2
    finally:
        process.kill()


@pytest.mark.parametrize(
    ("program", "module", "status"),
    [
        (UNIBUS, "inspect", -signal.SIGINT),  # imported by click
        (DAEMON, "inspect", -signal.SIGINT),
        (UNIBUS, "asyncio.constants", 130),  # imported by a running command, which must be able to clean up
    ],
)
def test_interrupt_during_import_prints_no_traceback(
    cli_user: CliUser, program: Path, module: str, status: int
) -> None:
    result = subprocess.run(
        [sys.executable, "-c", INTERRUPT_AT_IMPORT, module, program, "room", "list"],
        cwd=cli_user.home,
        env=cli_user.environment,
        capture_output=True,
        timeout=COMMAND_TIMEOUT,
        check=False,
    )
    assert result.returncode == status
    assert b"Traceback" not in result.stderr


def test_send_imports_nothing_for_rare_paths(ada: CliUser, room: str) -> None:
    command: list[str | Path] = [sys.executable, "-X", "importtime", UNIBUS, "send", room, "hello"]
    result = subprocess.run(command, env=ada.environment, cwd=ada.home, capture_output=True, text=True, check=True)
    modules = {line.split()[-1] for line in result.stderr.splitlines()}
    assert {"nats", "unibus.client._sending"} <= modules
    client = (
        "_admin",
        "_blobs",
        "_membership.devices",
        "_membership.events",
        "_queues",
        "_reading",
        "_signals",
        "setup",
    )
    own = ("apps", "server", "model.api.health", "model.backup", *(f"client.{name}" for name in client))
    lazy = ["filelock.asyncio"] if "__getattr__" in vars(filelock) else []  # older releases always import it
    unneeded = (*lazy, "cachetools", "websockets", "rich", "structlog", *(f"unibus.{name}" for name in own))
    assert {name for name in modules if name.startswith(unneeded)} == set()


@pytest.fixture
def cli_user(tmp_path: Path) -> CliUser:
    return CliUser(tmp_path / "home")


def test_closed_stdin_reads_as_empty(cli_user: CliUser) -> None:
    result = subprocess.run(
        ["/bin/sh", "-c", 'exec "$0" join - <&-', UNIBUS], env=cli_user.environment, capture_output=True, check=False
    )
    assert result.stderr.startswith(b"unibus: this is not an invite")


@pytest.mark.changes_bus
def test_loopback_invite_warns(ada: CliUser) -> None:
    local, remote = ada.run("user", "invite"), ada.run("user", "invite", "--public-url", "http://bus.example:8470")
    assert (local.status, remote.status) == (0, 0)
    assert local.err.startswith(
        f"the invite points to {ada.environment['UNIBUS_URL']}, which works only on this machine"
    )
    assert remote.err == ""


@pytest.mark.changes_bus
def test_join_accepts_whole_invite_line(ada: CliUser, tmp_path: Path) -> None:
    line = ada.run_ok("user", "invite")
    assert (
        CliUser(tmp_path / "amy").run_ok("join", "-", "--handle", "amy", stdin=line.encode()).startswith("you are amy ")
    )


@pytest.mark.changes_bus
def test_unencodable_characters_are_escaped(ada: CliUser, tmp_path: Path) -> None:
    latin = CliUser(tmp_path / "latin", ada.environment["UNIBUS_URL"])
    latin.environment |= {"UNIBUS_IDENTITY": str(ada.identity), "PYTHONIOENCODING": "latin-1"}
    assert latin.run_ok("room", "create", "☃ snow").startswith("created room \\u2603 snow\n")
    token, *code = latin.run("user", "invite", "--qr").out.splitlines()
    assert token.startswith("unibus join ")
    assert len(code) > 30
    assert {character for line in code for character in line} <= set(" \x1b[]0123456789;m")
    latin.environment["PYTHONIOENCODING"] = "utf-8:strict"
    latin.environment["UNIBUS_IDENTITY"] = "q"
    assert "q\\udcff.nk" in latin.run_ok("--identity", b"q\xff.nk", "identity", "new")


@pytest.mark.parametrize(
    "command",
    [
        "backup -",
        "migrate-to-kv --export -",
        "recovery new --file -",
        "device add second --file -",
        "identity new --identity -",
        "whoami --state -",
    ],
)
def test_dash_is_no_output_file(tmp_path: Path, command: str) -> None:
    assert "name a file" in CliUser(tmp_path).run_error(*command.split(), status=2)


def test_table_aligns_wide_characters() -> None:
    rows = format_table(["name", "id"], [["漢字", "1"], ["e\u0301t\u00e9", "2"], ["plain", "3"]])
    assert rows == ["name   id", "漢字   1", "e\u0301t\u00e9    2", "plain  3"]


def test_unprintable_file_name_requires_name_option(ada: CliUser, room: str) -> None:
    ada.write("a\x1bb", "x")
    assert ada.run_error("blob", "put", room, "a\x1bb").endswith(": choose another with --name")
    assert ada.run_ok("blob", "put", room, "a\x1bb", "--name", "ab").startswith("stored ab\n")


def test_withdraw_rejects_unknown_invite(ada: CliUser) -> None:
    assert ada.run_error("user", "withdraw", "nonsense") == "there is no such invite: see unibus user invites"


def test_wrong_scheme_or_host_is_explained(daemon: RunningBus, ada: CliUser) -> None:
    url = daemon.url.replace("http://", "https://")
    output = ada.run_error("--url", url, "health")
    assert output == f"TLS handshake with {url} failed: wrong version number; if the node has no TLS, use http://"
    output = ada.run_error("--url", "http://no.such.host.invalid:1", "health")
    assert output.startswith("cannot reach http://no.such.host.invalid:1: ")
    assert "Errno" not in output
    assert output == output.lower()


def test_card_and_seed_as_json(ada: CliUser) -> None:
    assert ada.run_json("identity", "show", "--card") == [{"card": ada.run_ok("identity", "show", "--card").strip()}]
    assert ada.run_json("identity", "show", "--seed") == [{"seed": ada.identity.read_text().strip()}]
