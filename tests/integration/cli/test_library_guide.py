"""Runs each example in docs/how-to/python.md at least twice against a real daemon, and checks the library reference."""

import inspect
import re
import shlex
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import unibus
from tests.support.cli import COMMAND_TIMEOUT, CliDaemon, CliUser
from tests.support.paths import ROOT
from tests.support.user_manager import wait_until

GUIDE = (ROOT / "docs" / "how-to" / "python.md").read_text()
REFERENCE = (ROOT / "docs" / "reference" / "library.md").read_text()
EXAMPLES = re.findall(r'^```python\n("""(\w+\.py): .*?)^```$', GUIDE, re.MULTILINE | re.DOTALL)
PROGRAMS = {name: text for text, name in EXAMPLES}
COMMANDS = [line for line in GUIDE.splitlines() if line.startswith("unibus --identity")]


class ExampleRunner(CliUser):
    """A user whose home directory contains the example programs."""

    def __init__(self, home: Path, daemon: CliDaemon) -> None:
        super().__init__(home, daemon.url)
        self.run_counts: Counter[str] = Counter()
        for name, text in PROGRAMS.items():
            self.write(name, text.replace("http://127.0.0.1:8470", daemon.url))

    def launch(self, name: str) -> subprocess.Popen[bytes]:
        """Start an example."""
        self.run_counts[name] += 1
        return subprocess.Popen(
            [sys.executable, name],
            cwd=self.home,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )

    def run_example(self, name: str) -> list[str]:
        """Run an example to completion and return its output lines."""
        result = self.finish(self.launch(name))
        assert (result.status, result.err) == (0, ""), result
        return result.out.splitlines()

    @contextmanager
    def running(self, name: str) -> Iterator[Iterator[bytes]]:
        """Yield a running example's output lines, then check that it exits cleanly on SIGINT."""
        process = self.launch(name)
        assert process.stdout is not None
        try:
            yield iter(process.stdout)
            process.send_signal(signal.SIGINT)
            result = self.finish(process)
            assert (result.status, result.err) == (0, ""), result
        finally:
            process.kill()
            process.wait()


@pytest.fixture
def runner(tmp_path: Path) -> Iterator[ExampleRunner]:
    """Start a daemon and run the guide's setup commands."""
    daemon = CliDaemon(tmp_path)
    try:
        runner = ExampleRunner(tmp_path, daemon)
        for command in COMMANDS:
            words = shlex.split(command)
            redirect = runner.home / words[-1] if ">" in words else None
            output = runner.run_ok(*(words[1:-2] if redirect else words[1:]))
            if redirect:
                redirect.write_text(output)
        yield runner
        assert [name for name, times in runner.run_counts.items() if times == 1] == []
    finally:
        assert daemon.stop() == 0


def strip_position(line: bytes) -> str:
    """Validate and remove the position at the start of a line."""
    position, _, rest = line.decode().rstrip("\n").partition(" ")
    unibus.parse_position(position)
    return rest


def test_message_examples(runner: ExampleRunner) -> None:
    alice = ("--identity", "alice.nk", "send", "ops")
    with runner.running("hello.py") as lines:
        assert strip_position(next(lines)) == "alice good morning"
        with runner.running("echo.py"):
            runner.run_ok(*alice, "echo one")
            assert strip_position(next(lines)) == "alice echo one"
            reply = next(lines).decode()
            assert reply.endswith(" bob one\n")
            wait_until(
                lambda: runner.home.joinpath("echo.position").read_text() == reply.partition(" ")[0], "the checkpoint"
            )
        runner.run_ok(*alice, "echo two")
        assert strip_position(next(lines)) == "alice echo two"
        with runner.running("echo.py"):
            assert strip_position(next(lines)) == "bob two"  # "one" is not repeated
            runner.run_ok(*alice, "that is all")
            assert strip_position(next(lines)) == "alice that is all"
        for _ in range(2):
            (line,) = runner.run_example("readings.py")
            assert line.startswith("all stored, the last one at ")
            assert [strip_position(next(lines)) for _ in range(10_000)] == [
                f"bob reading {number}" for number in range(10_000)
            ]
    with runner.running("hello.py") as lines:
        assert strip_position(next(lines)) == "alice good morning"


def test_request_examples(runner: ExampleRunner) -> None:
    off = ["the thermometer is off"] * 2
    assert runner.run_example("ask.py") == off
    for _ in range(2):
        with runner.running("thermometer.py"):
            deadline = time.monotonic() + COMMAND_TIMEOUT
            while (replies := runner.run_example("ask.py")) == off:  # not listening yet
                assert time.monotonic() < deadline
            assert replies == ["it is 21.5", "bob declined the request: a thermometer knows one thing"]
        assert runner.run_example("ask.py") == off


def test_user_file_and_bot_examples(runner: ExampleRunner) -> None:
    for _ in range(2):
        assert runner.run_example("people.py") == ["{'alice': 'owner', 'dan': 'member'}", "{'alice': 'owner'}"]
        *progress, listing = runner.run_example("files.py")
        assert listing == "report.txt 12000 alice"
        assert progress[-1] == "12000 of 12000"
        assert (runner.home / "copy.txt").read_text() == "all is well\n" * 1000
        assert runner.run_example("trial.py") == ["the bot answers"]


def test_all_examples_are_tested() -> None:
    run = re.findall(r'"(\w+\.py)"', inspect.getsource(sys.modules[__name__]))
    assert sorted(PROGRAMS) == sorted(set(run))
    assert GUIDE.count("```python\n") == len(PROGRAMS)


def test_reference_matches_exports() -> None:
    assert [name for name in unibus.__all__ if not re.search(rf"\b{name}\b", REFERENCE)] == []
    mentioned = set(re.findall(r"\bunibus\.(\w+)", GUIDE + REFERENCE)) - {"nk", "client"}  # a file, a logger
    assert mentioned <= set(unibus.__all__)


def test_error_table() -> None:
    table = REFERENCE.partition("| exception | cause | action |\n")[2].partition("\n\n")[0]
    *others, verification_errors = [re.findall(r"`(\w+)`", row.split("|")[1]) for row in table.splitlines()[1:]]
    assert [
        name
        for row in others
        for name in row
        if issubclass(getattr(unibus.errors, name), unibus.errors.VerificationError)
    ] == []
    statuses = {name: getattr(unibus.errors, name).status for row in others for name in row}
    assert {name for name, status in statuses.items() if status in {429, 503, 504}} == set(others[0])
    assert [
        name
        for name in verification_errors
        if not issubclass(getattr(unibus.errors, name), unibus.errors.VerificationError)
    ] == []
