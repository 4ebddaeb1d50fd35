"""Reserves TCP ports for nats-server and asks the kernel when it listens on them.

On Linux, sockets with SO_REUSEADDR can share an address until one of them listens. So the daemon can hold a port while
nats-server binds it too. This needs neither nats-server's log, which can be forged, nor its ports file, which cannot be
written on a full disk. On macOS, sockets cannot share an address, so the daemon only checks that the port is free.
"""

import errno
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from unibus._errors import BrokerUnavailableError, describe_os_error
from unibus._util.addresses import connect_host, host_port
from unibus._util.platforms import MACOS


@contextmanager
def reserve_port(host: str, port: int = 0, option: str = "address") -> Iterator[int]:
    """Check that an address is free, and keep the kernel from assigning its port to another socket.

    Args:
        host: The address or host name to listen on.
        port: The port, or 0 for any free one.
        option: The command-line option that sets this address, for the error message.

    Yields:
        The reserved port.

    Raises:
        BrokerUnavailableError: The address cannot be bound.
    """
    with ExitStack() as stack:
        try:
            reserved_port = stack.enter_context(_bind(host, port))
        except OSError as error:
            hint = "stop the program that listens there, or " if error.errno == errno.EADDRINUSE else ""
            raise BrokerUnavailableError(
                f"cannot listen on {option} {host_port(host, port)}: {describe_os_error(error)}; "
                f"{hint}choose another address"
            ) from error
        if MACOS:
            stack.close()
        yield reserved_port


def is_listening(host: str, port: int) -> bool:
    """Check for a listener without connecting, which nats-server would log as a failed handshake."""
    try:
        if MACOS:  # binding could take the port from nats-server, which has no TLS there
            socket.create_connection((connect_host(host), port), timeout=1).close()
            return True
        with _bind(host, port):
            return False
    except OSError as error:
        return error.errno == errno.EADDRINUSE


@contextmanager
def _bind(host: str, port: int) -> Iterator[int]:
    candidates = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    # Like nats-server, prefer a host name's IPv4 address.
    family, *_, address = min(candidates, key=lambda candidate: candidate[0] != socket.AF_INET)
    with socket.socket(family) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind(address)
        yield sock.getsockname()[1]
