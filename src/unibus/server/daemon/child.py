"""Runs a daemon as a child process, for demos, trial clusters and tests."""

import os
import subprocess
import sys
import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from unibus._errors import StartupError
from unibus.server.broker.process import launch

STOP_TIMEOUT = 15.0
_POLL_INTERVAL = 0.01


class ChildDaemon:
    """Starts a daemon that appends its output to `log_path`. The daemon dies when the calling thread exits.

    The daemon inherits no environment variables, which could hold another daemon's settings. `name` appears in errors.
    """

    def __init__(
        self, log_path: Path, flags: Sequence[str] = (), env: Mapping[str, str] | None = None, name: str = "the daemon"
    ) -> None:
        self._name = name
        self._log_path = log_path
        with log_path.open("ab") as log:
            self._log_start = log.tell()
            self.process = subprocess.Popen(  # noqa: S603 - our own daemon
                [*launch.command_prefix(), sys.executable, "-m", "unibus.server.daemon", *flags],
                env={"PYTHONPATH": os.pathsep.join(sys.path), **(env or {})},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,  # Ctrl-C must reach only the parent, which then stops the daemon
            )

    def check_running(self) -> None:
        """Raise `StartupError` with the daemon's last line of output if it has exited."""
        if (status := self.process.poll()) is not None:
            last_line = (self._read_log() or ["no output"])[-1].removeprefix("unibus-membershipd: ")
            raise StartupError(f"{self._name} exited with status {status}: {last_line}")

    def wait_listening(self) -> str:
        """Block until the daemon listens, and return its HTTP address as `host:port`.

        Raises:
            StartupError: The daemon has exited.
        """
        while True:
            for line in self._read_log():
                match line.split():
                    case ["http", address, *_]:
                        return address
            self.check_running()
            time.sleep(_POLL_INTERVAL)

    def _read_log(self) -> list[str]:
        return self._log_path.read_bytes()[self._log_start :].decode(errors="replace").splitlines()


def stop_daemons(daemons: Collection[ChildDaemon]) -> None:
    """Send SIGTERM, and SIGKILL after `STOP_TIMEOUT` seconds. Block until all have exited."""
    for daemon in daemons:
        daemon.process.terminate()
    deadline = time.monotonic() + STOP_TIMEOUT
    for daemon in daemons:
        try:
            daemon.process.wait(deadline - time.monotonic())
        except subprocess.TimeoutExpired:
            daemon.process.kill()
            daemon.process.wait()
