"""Executes nats-server with a parent-death signal, so that it cannot outlive the daemon.

Run as `python -I -S launch.py PARENT PROGRAM ARGUMENT...`, with only the standard library. Never pass a secret:
arguments are visible to all local users.
"""

import os
import signal
import sys
import time
lazy import ctypes  # only the launcher needs it, not the daemon that imports this module

_PR_SET_PDEATHSIG = 1  # prctl(2)
_WATCH_INTERVAL = 0.2  # seconds


def command_prefix() -> list[str]:
    """Return the arguments to put before a command so that it is killed when this process exits."""
    return [sys.executable, "-I", "-S", __file__, str(os.getpid())]


def main(arguments: list[str]) -> None:
    """Replace this process by the program in `arguments[1:]`, whose parent must be `arguments[0]`."""
    bind_to_parent(int(arguments[0]))
    os.execv(arguments[1], arguments[1:])  # noqa: S606 - the launcher's purpose


def bind_to_parent(parent: int) -> None:
    """Make this process die with `parent`, and keep its files private. Exit if `parent` is already gone."""
    if sys.platform == "darwin":
        _fork_watcher(parent)
    else:
        _set_parent_death_signal()
    # No signal is sent if the parent died before prctl; this process has then been reparented.
    if os.getppid() != parent:
        sys.exit("the daemon exited before nats-server started")
    os.umask(0o077)


def _set_parent_death_signal() -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL) != 0:
        sys.exit(f"cannot set the parent-death signal: {os.strerror(ctypes.get_errno())}")


def _fork_watcher(parent: int) -> None:
    """Start a child that kills this process once `parent` is gone, because macOS has no parent-death signal."""
    program = os.getpid()
    if os.fork():
        return
    os.closerange(0, 3)  # the parent waits for the end of the program's output
    while os.getppid() == program:
        try:
            os.kill(parent, 0)
        except OSError:
            os.kill(program, signal.SIGKILL)
        time.sleep(_WATCH_INTERVAL)
    os._exit(0)


if __name__ == "__main__":
    main(sys.argv[1:])
