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

_EPHEMERAL_RANGE_FILE = Path("/proc/sys/net/ipv4/ip_local_port_range")
_MIN_PORT = 10_000
_MAX_PORT = 32_768  # Linux's ephemeral range starts here by default
_BLOCK_SIZE = 128


def free_ports(count: int) -> list[int]:
    """Return `count` distinct unused loopback ports."""
    ports = _reserve_block()
    available: list[int] = []
    with ExitStack() as listeners:
        while len(available) < count:
            port = next(ports)
            with contextlib.suppress(OSError):
                listeners.enter_context(socket.create_server((LOOPBACK, port)))
                available.append(port)
    return available


@cache
def _reserve_block() -> Iterator[int]:
    """Reserve a block of ports, and return an endless iterator over the block.

    The lock is a UDP socket on the block's first port, which stays open until the process exits.
    """
    limit = _MAX_PORT
    with contextlib.suppress(OSError, ValueError, IndexError):
        limit = int(_EPHEMERAL_RANGE_FILE.read_text().split()[0])
    limit = limit if limit > 2 * _MIN_PORT else _MAX_PORT
    while True:
        first = random.randrange(_MIN_PORT, limit - _BLOCK_SIZE, _BLOCK_SIZE)  # noqa: S311 - not security relevant
        lock = socket.socket(type=socket.SOCK_DGRAM)
        try:
            lock.bind((LOOPBACK, first))
        except OSError:
            lock.close()
        else:
            lock.detach()
            return cycle(range(first, first + _BLOCK_SIZE))


def free_nodes(count: int = 3) -> list[LocalNode]:
    """Return `count` local nodes with unused ports."""
    ports = iter(free_ports(3 * count))
    return [
        LocalNode(f"n{number}", *node_ports)
        for number, node_ports in enumerate(zip(ports, ports, ports, strict=True), 1)
    ]
