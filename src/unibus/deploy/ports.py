"""Finds ports on loopback that stay free while a node is restarted.

Linux uses a range of ports for outgoing connections, and may take one that was just released. So these are below it.
Each process takes them from a block of its own: two processes that look for free ports at the same time could otherwise
find the same ones.
"""

import contextlib
import random
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from functools import cache
from itertools import cycle
from pathlib import Path

from unibus.deploy.local import LOOPBACK, LocalNode

_OUTGOING = Path("/proc/sys/net/ipv4/ip_local_port_range")
_FIRST, _LAST = 10_000, 32_768  # the end is Linux's own default for the beginning of that range
_BLOCK = 128


def free_ports(count: int) -> list[int]:
    """Different ports on loopback that nobody listens on now, outside the range for outgoing connections."""
    ports = _block()
    found: list[int] = []
    with ExitStack() as held:
        while len(found) < count:
            port = next(ports)
            with contextlib.suppress(OSError):
                held.enter_context(socket.create_server((LOOPBACK, port)))
                found.append(port)
    return found


@cache
def _block() -> Iterator[int]:
    """The ports of this process, over and over: it holds the first as a datagram socket for as long as it lives."""
    below = _LAST
    with contextlib.suppress(OSError, ValueError, IndexError):
        below = int(_OUTGOING.read_text().split()[0])
    below = below if below > 2 * _FIRST else _LAST
    while True:
        first = random.randrange(_FIRST, below - _BLOCK, _BLOCK)  # noqa: S311 - no secret
        claim = socket.socket(type=socket.SOCK_DGRAM)
        try:
            claim.bind((LOOPBACK, first))
        except OSError:
            claim.close()
        else:
            claim.detach()
            return cycle(range(first, first + _BLOCK))


def free_nodes(count: int = 3) -> list[LocalNode]:
    """Nodes on such ports."""
    ports = iter(free_ports(3 * count))
    return [LocalNode(f"n{number}", *places) for number, places in enumerate(zip(ports, ports, ports, strict=True), 1)]
