"""`unibus room retention` asks on a terminal before it deletes history."""

import os
import pty
import subprocess
from contextlib import suppress

from tests.support.cli import COMMAND_TIMEOUT, UNIBUS, CliUser


def test_tighter_limit_needs_a_confirmation(ada: CliUser, room: str) -> None:
    def run_on_terminal(answer: str, *options: str) -> tuple[int, str]:
        keyboard, terminal = pty.openpty()
        os.write(keyboard, f"{answer}\n".encode())
        command = [str(UNIBUS), "room", "retention", room, *options]
        status = subprocess.call(
            command, stdin=terminal, stdout=terminal, stderr=terminal, env=ada.environment, timeout=COMMAND_TIMEOUT
        )
        os.close(terminal)
        shown = b""
        with suppress(OSError):  # Linux reports the end of a terminal as an error
            while data := os.read(keyboard, 4096):
                shown += data
        os.close(keyboard)
        return status, shown.decode()

    assert run_on_terminal("n", "--age=30d")[0] == 0  # the room is empty
    ada.run_ok("send", room, "history")
    status, shown = run_on_terminal("n", "--age=1m", "--size=1m")
    assert status == 1
    assert "older than 1 minute and the oldest messages above 1" in shown
    assert run_on_terminal("n", "--age=30d")[0] == 0  # the limit is still 30 days
    assert run_on_terminal("y", "--age=20d")[0] == 0
    assert run_on_terminal("n", "--age=10d", "--yes")[0] == 0
    assert run_on_terminal("n", "--age=15d")[0] == 0
    assert run_on_terminal("n", "--age=12d")[0] == 1
    ada.run_ok("room", "retention", room, "--age=1d")
