"""Finds loopback ports that stay free while a node restarts.

The ports are below Linux's ephemeral range, where an outgoing connection could take a port that was just released. Each
process reserves its own block, so concurrent processes never pick the same ports.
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
_FIRST, _LAST = 10_000, 32_768  # Linux's ephemeral range starts at 32768 by default
_BLOCK = 128


def free_ports(count: int) -> list[int]:
    """Return `count` distinct unused loopback ports."""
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
    """Reserve a block and cycle through it. A UDP socket on its first port is the lock, held until exit."""
    below = _LAST
    with contextlib.suppress(OSError, ValueError, IndexError):
        below = int(_OUTGOING.read_text().split()[0])
    below = below if below > 2 * _FIRST else _LAST
    while True:
        first = random.randrange(_FIRST, below - _BLOCK, _BLOCK)  # noqa: S311 - not security relevant
        claim = socket.socket(type=socket.SOCK_DGRAM)
        try:
            claim.bind((LOOPBACK, first))
        except OSError:
            claim.close()
        else:
            claim.detach()
            return cycle(range(first, first + _BLOCK))


def free_nodes(count: int = 3) -> list[LocalNode]:
    """Return `count` local nodes with unused ports."""
    ports = iter(free_ports(3 * count))
    return [LocalNode(f"n{number}", *places) for number, places in enumerate(zip(ports, ports, ports, strict=True), 1)]
