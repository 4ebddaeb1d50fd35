"""Makes a Linux Python pretend to run on macOS. It has only the differences that we know of."""

import ctypes
import os
import resource
import select
import socket
import sys
import sysconfig
import time
import urllib.request  # noqa: F401 - on macOS, it would import an extension that Linux lacks
from contextlib import suppress
from typing import Any

OPEN_MAX = 10_240
MISSING = {
    os: "eventfd fdatasync memfd_create pidfd_open pipe2 posix_fadvise posix_fallocate sched_getaffinity waitid",
    select: "epoll",
    socket: "TCP_KEEPIDLE TCP_QUICKACK TCP_USER_TIMEOUT",
    time: "CLOCK_BOOTTIME",
}
_detach = socket.socket.detach
_killpg = os.killpg
_setrlimit = resource.setrlimit


class Library(ctypes.CDLL):
    def __getattr__(self, name: str) -> Any:
        if name in {"memfd_create", "prctl"}:
            raise AttributeError(f"symbol not found: {name}")
        return super().__getattr__(name)


def bind(self: socket.socket, address: Any) -> None:
    """On macOS, SO_REUSEADDR does not let a second socket bind the same address."""
    super(socket.socket, self).bind(address)
    self.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)


def listen(self: socket.socket, *backlog: int) -> None:
    """Undo the change that `bind` made, so that closed connections do not block the port."""
    self.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    super(socket.socket, self).listen(*backlog)


def detach(self: socket.socket) -> int:
    """Undo the change that `bind` made for uvloop too, which takes the descriptor before it listens."""
    with suppress(OSError):  # the socket is closed
        self.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return _detach(self)


def killpg(group: int, signum: int) -> None:
    """On macOS, a group that has just exited refuses signals."""
    try:
        _killpg(group, signum)
    except ProcessLookupError:
        raise PermissionError from None


def setrlimit(kind: int, limits: tuple[int, int]) -> None:
    if kind == resource.RLIMIT_NOFILE and limits[0] > OPEN_MAX:
        raise ValueError("current limit exceeds maximum limit")
    _setrlimit(kind, limits)


def pretend() -> None:
    sysconfig.get_config_vars()  # their module is named after the platform
    for module, names in MISSING.items():
        for name in names.split():
            vars(module).pop(name, None)
    vars(sys).update(platform="darwin", executable=os.environ["PRETENDED_PYTHON"])
    vars(ctypes).update(CDLL=Library)
    vars(os).update(killpg=killpg)
    vars(os).update(process_cpu_count=os.cpu_count)  # Linux's version calls sched_getaffinity
    vars(resource).update(setrlimit=setrlimit)
    socket.socket.bind = bind  # type: ignore[method-assign, assignment]
    socket.socket.listen = listen  # type: ignore[method-assign, assignment]
    socket.socket.detach = detach  # type: ignore[method-assign, assignment]


if __name__ == "sitecustomize":
    pretend()
