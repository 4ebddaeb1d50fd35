"""Which parts of unibus run here. Clients run everywhere, a node for trials also on macOS, and the rest on Linux."""

import os
import sys

from unibus._errors import StartupError

WINDOWS = sys.platform == "win32"
LINUX = sys.platform == "linux"
MACOS = sys.platform == "darwin"
SERVER_SUPPORTED = LINUX and sys.maxsize > 2**32
NODE_SUPPORTED = SERVER_SUPPORTED or MACOS

# Windows has neither flag.
O_NONBLOCK: int = getattr(os, "O_NONBLOCK", 0)
O_NOFOLLOW: int = getattr(os, "O_NOFOLLOW", 0)


def require_server_support() -> None:
    """Raise `StartupError` unless this system can run everything that a server needs."""
    if not SERVER_SUPPORTED:
        raise StartupError("this needs 64-bit Linux: run it there, or in a container")


def require_node_support() -> None:
    """Raise `StartupError` unless this system can run at least a node for trials."""
    if not NODE_SUPPORTED:
        raise StartupError("this needs 64-bit Linux or macOS: run it there, or in a container")
