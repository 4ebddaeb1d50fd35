"""Which parts of unibus run on this system. Clients run everywhere; the server needs Linux."""

import os
import sys

from unibus._errors import StartupError

WINDOWS = sys.platform == "win32"
LINUX = sys.platform == "linux"
SERVER_SUPPORTED = LINUX and sys.maxsize > 2**32

# Windows has neither flag.
O_NONBLOCK: int = getattr(os, "O_NONBLOCK", 0)
O_NOFOLLOW: int = getattr(os, "O_NOFOLLOW", 0)


def require_server_support() -> None:
    """Check that this system can run a node.

    Raises:
        StartupError: It can run only clients.
    """
    if not SERVER_SUPPORTED:
        raise StartupError("this needs 64-bit Linux: run it there, or in a container")
