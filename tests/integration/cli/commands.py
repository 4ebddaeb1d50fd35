"""Runs the real `unibus` and daemon programs with an isolated home directory and environment."""

import json
import os
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from tests.support import warm

UNIBUS = Path(sys.executable).parent / "unibus"
DAEMON = Path(sys.executable).parent / "unibus-membershipd"
WAIT = 30.0  # seconds


@dataclass(frozen=True)
class Ran:
    """A command's exit status and output."""

    status: int
    out: str
    err: str

    @property
    def json(self) -> list[Any]:
        """Standard output parsed as JSON lines."""
        return [json.loads(line) for line in self.out.splitlines()]


# Notes on standard error that any successful command may print.
_BESIDES = tuple(
    start + said
    for start in ("", '{"note": "')
    for said in ("first contact with bus ", "the invite points to http://127.0.0.1:")
)


class Person:
    """A command-line user with their own home directory. `url` sets UNIBUS_URL unless it is empty."""

    def __init__(self, home: Path, at: str = "") -> None:
        home.mkdir(exist_ok=True)
        self.home = home
        self.environment = {"HOME": str(home), "PATH": "/usr/bin:/bin", "LANG": "C.UTF-8", "TZ": "UTC"}
        if at:
            self.environment["UNIBUS_URL"] = at

    @property
    def identity(self) -> Path:
        return self.home / ".config" / "unibus" / "identity.nk"

    def write(self, name: str, content: str | bytes, mode: int = 0o600) -> Path:
        """Write a file in the home directory."""
        path = self.home / name
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        path.chmod(mode)
        return path

    def start(self, *arguments: str | bytes, stdout: int = subprocess.PIPE) -> subprocess.Popen[bytes]:
        """Start a command with piped standard streams."""
        return subprocess.Popen(
            [UNIBUS, *arguments],
            cwd=self.home,
            env=self.environment,
            stdin=subprocess.PIPE,
            stdout=stdout,
            stderr=subprocess.PIPE,
            preexec_fn=os.setpgrp,  # noqa: PLW1509 - one thread; a signal must reach this command only
        )

    def end(self, process: subprocess.Popen[bytes], stdin: bytes = b"") -> Ran:
        """Wait for a started command to exit."""
        try:
            out, err = process.communicate(stdin, timeout=WAIT)
        finally:
            process.kill()
            process.wait()
        return _ended(process.returncode, out or b"", err)

    def run(self, *arguments: str | bytes, stdin: bytes = b"") -> Ran:
        """Run a command to completion."""
        if any(name.startswith("PYTHON") for name in self.environment):  # these take effect only in a fresh interpreter
            return self.end(self.start(*arguments), stdin)
        with TemporaryDirectory() as directory:
            streams = [Path(directory, name) for name in ("in", "out", "err")]
            for path, content in zip(streams, (stdin, b"", b""), strict=True):
                path.write_bytes(content)
            status = warm.run([os.fsdecode(each) for each in arguments], self.home, self.environment, streams, WAIT)
            return _ended(status, *(path.read_bytes() for path in streams[1:]))

    def does(self, *arguments: str | bytes, stdin: bytes = b"") -> str:
        """Assert that a command succeeds without unexpected warnings, and return its output."""
        ran = self.run(*arguments, stdin=stdin)
        assert ran.status == 0, ran
        assert all(line.startswith(_BESIDES) for line in ran.err.splitlines()), ran
        return ran.out

    def values(self, *arguments: str, stdin: bytes = b"") -> list[Any]:
        """Run a command with --json and return the parsed values."""
        return [json.loads(line) for line in self.does("--json", *arguments, stdin=stdin).splitlines()]

    def refused(self, *arguments: str | bytes, stdin: bytes = b"", status: int = 1) -> str:
        """Assert that a command fails with a one-line error, and return it without the `unibus: ` prefix."""
        ran = self.run(*arguments, stdin=stdin)
        assert ran.status == status, ran
        assert ran.out == ""
        (line,) = (line for line in ran.err.splitlines() if not line.startswith(_BESIDES))
        assert line.startswith("unibus: ")
        return line.removeprefix("unibus: ")


def _ended(status: int, out: bytes, err: bytes) -> Ran:
    """Build a result, asserting that the command printed no traceback."""
    ran = Ran(status, out.decode(), err.decode())
    assert "Traceback" not in ran.err, ran.err
    assert "never retrieved" not in ran.err, ran.err
    return ran


def interrupt(process: subprocess.Popen[bytes]) -> None:
    """Send Ctrl-C."""
    process.send_signal(signal.SIGINT)


class Town:
    """A daemon process on free ports. `banner` contains the lines it printed at startup."""

    def __init__(self, home: Path, *flags: str) -> None:
        self.data_dir = home / "local_files"
        self._stdout, its_own = warm.pipe()
        self.process = warm.begin(
            "unibus-membershipd",
            ["--http-bind", "127.0.0.1:0", "--nats-bind", "127.0.0.1:0", *flags],
            home,
            {"HOME": str(home), "PATH": "/usr/bin:/bin"},
            (warm.NOTHING, its_own, warm.NOTHING),
        )
        self.greeting: list[str] = []
        for line in os.fdopen(self._stdout.fileno(), closefd=False):
            self.greeting.append(line.rstrip("\n"))
            if " init " in line:
                break
        else:
            self.end()
            raise AssertionError("the daemon did not start")
        (where,) = (line.split()[1] for line in self.greeting if line.startswith("  http"))
        self.url = f"http://{where}"

    @property
    def pid(self) -> int:
        assert self.process.pid is not None
        return self.process.pid

    def end(self) -> int:
        """Send SIGTERM and return the exit status."""
        self.process.terminate()
        return warm.end(self.process, WAIT)
