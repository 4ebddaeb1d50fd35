"""Builds examples/messages.go, and runs the program against a real node."""

import os
import shlex
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.stories.helpers import create_admin, create_room, invite
from tests.support.bus import RunningBus, run_bus_sync
from tests.support.cli import UNIBUS, CliUser
from tests.support.cli_devices import Process, history
from tests.support.paths import ROOT
from tests.support.recipes import read_blocks

pytestmark = [pytest.mark.slow, pytest.mark.deadlines("long"), pytest.mark.timeout(600)]  # the first run installs Go

SOURCE = ROOT / "examples/messages.go"


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    subprocess.run([ROOT / "tests/install-packages", "/dev/stdin"], input=b"golang-go\n", check=True)
    path = tmp_path_factory.mktemp("go") / "messages"
    subprocess.run(["/usr/bin/go", "build", "-o", path, SOURCE], check=True)
    return path


@pytest.fixture(scope="module")
def bus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningBus]:
    with run_bus_sync(tmp_path_factory.mktemp("node")) as bus:
        yield bus


@pytest.fixture(scope="module")
def alice(bus: RunningBus, tmp_path_factory: pytest.TempPathFactory) -> CliUser:
    return create_admin(bus, tmp_path_factory.mktemp("homes"))


def start(user: CliUser, program: Path, *arguments: str | bytes) -> Process:
    """Start a program as `user`, with `unibus` on the path."""
    runner = CliUser(user.home, program=program)
    runner.environment["PATH"] = f"{UNIBUS.parent}:{os.environ['PATH']}"
    return runner.start(*arguments)


def read_line(process: Process) -> str:
    assert process.stdout is not None
    return process.stdout.readline().decode().removesuffix("\n")


@pytest.mark.usefixtures("program")
def test_example_passes_gofmt_and_vet() -> None:
    assert subprocess.check_output(["/usr/bin/gofmt", "-d", SOURCE], text=True) == ""
    subprocess.run(["/usr/bin/go", "vet", SOURCE], check=True)


@pytest.mark.usefixtures("program")
def test_recipe(alice: CliUser) -> None:
    go_run, answer = map(shlex.split, read_blocks("Go with end-to-end encryption"))
    (alice.home / "examples").symlink_to(SOURCE.parent)
    create_room(alice, "ops")

    process = start(alice, Path(go_run[0]), *go_run[1:])
    assert read_line(process).startswith("sent ")
    alice.run_ok(*answer[1:])

    assert read_line(process) == 'alice: "Hello from the shell"'
    assert history(alice, "ops") == ["Hello from Go", "Hello from the shell"]


def test_binary_and_long_payloads(alice: CliUser, program: Path) -> None:
    create_room(alice, "payloads")
    process = start(alice, program, "payloads", b"--two\nlines\xff")
    assert read_line(process).startswith("sent ")

    alice.run_ok("send", "payloads", "--whole", stdin=b"\xff\x1b\n")
    alice.run_ok("send", "payloads", "--whole", stdin=b"\x00" * 900_000)  # JSON needs six bytes for each

    assert read_line(process) == r'alice: "\xff\x1b\n"'
    assert read_line(process) == 'alice: "' + r"\x00" * 900_000 + '"'
    sent, *_ = alice.run_json("tail", "payloads", "--no-follow")
    assert sent["base64"] == "LS10d28KbGluZXP/"


def test_late_tail_misses_only_the_message_of_a_revoked_device(
    bus: RunningBus, alice: CliUser, program: Path, tmp_path: Path
) -> None:
    carol = invite(alice, "carol")
    recovery_file = str(tmp_path / "code")
    carol.run_ok("recovery", "new", "--file", recovery_file)
    create_room(alice, "late", "carol")
    # This `unibus` starts the real `tail` only once the file `ready` exists.
    wrapper = tmp_path / "unibus"
    wrapper.write_text(f'#!/bin/sh\nuntil [ "$2" != tail ] || [ -e ready ]; do sleep 0.1; done\nexec {UNIBUS} "$@"\n')
    wrapper.chmod(0o700)
    process = start(alice, Path("env"), f"PATH={tmp_path}:/usr/bin:/bin", str(program), "late", "hello")
    assert read_line(process).startswith("sent ")

    carol.run_ok("send", "late", "stolen")
    new_laptop = CliUser(tmp_path / "new-laptop")
    new_laptop.run_ok("recovery", "use", "--url", bus.url, "--recovery-file", recovery_file)  # revokes carol's device
    alice.run_ok("send", "late", "early")
    alice.write("ready", "")

    assert read_line(process) == 'alice: "early"'


def test_failure_of_send_is_reported(alice: CliUser, program: Path) -> None:
    result = alice.finish(start(alice, program, "missing", "hello"))

    assert result.status == 1
    assert result.out == ""
    assert '"error": "not-found"' in result.err
    assert "unibus send: exit status 1" in result.err


def test_failure_of_tail_is_reported(alice: CliUser, program: Path) -> None:
    bob = invite(alice, "bob")
    create_room(alice, "leavers", "bob")
    process = start(bob, program, "leavers", "hello")
    assert read_line(process).startswith("sent ")

    alice.run_ok("room", "remove", "leavers", "bob")
    result = bob.finish(process)

    assert result.status == 1
    assert '"error": ' in result.err
    assert "unibus tail: exit status 1" in result.err


def test_tail_ends_with_the_program(alice: CliUser, program: Path) -> None:
    create_room(alice, "quiet")
    process = start(alice, program, "quiet", "hello")
    assert read_line(process).startswith("sent ")
    alice.run_ok("send", "quiet", "is tail running?")
    assert read_line(process) == 'alice: "is tail running?"'

    process.kill()

    # This waits for the end of standard error, which `tail` holds open while it runs.
    assert alice.finish(process).status == -signal.SIGKILL
