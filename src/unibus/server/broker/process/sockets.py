"""Lists the TCP sockets of the daemon's nats-server, and shuts them down from outside that process.

The kernel's tables are described in proc_net(5). `pidfd_getfd(2)` needs Linux 5.6, and the permission to trace the
process. The functions block for a few milliseconds.
"""

import contextlib
import ctypes
import os
import socket
import struct
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from unibus._util.addresses import try_parse_ip

# These numbers are the same on every architecture that nats-server is built for, except MIPS.
_SYSTEM_CALLS = {"pidfd_open": 434, "pidfd_getfd": 438}
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # SO_LINGER without a delay, so that the kernel drops the unsent output

Peer = tuple[IPv4Address | IPv6Address | None, int]
"""The remote address and port of a socket."""


@dataclass(frozen=True, slots=True)
class TcpSocket:
    """A socket of another process.

    Attributes:
        peer: The port is 0 if the socket listens.
        has_output: Whether the peer has yet to acknowledge some of the socket's output.
    """

    descriptor: int
    inode: int
    peer: Peer
    has_output: bool = field(compare=False)


def list_sockets(pid: int, port: int, *, only_with_output: bool = False) -> list[TcpSocket]:
    """Return the sockets of process `pid` with the local `port`. A socket may be missed while others open or close.

    Raises:
        OSError: The process has exited, or this process may not inspect it.
    """
    local_suffix = f":{port:04X}"
    rows = {}  # by inode, because the kernel can list a socket twice
    for row in _read_rows(pid):
        _, local, remote, _, queues, _, _, _, _, inode, *_ = row.split()
        has_output = int(queues.partition(":")[0], 16) > 0
        if local.endswith(local_suffix) and (has_output or not only_with_output):
            rows[inode] = (remote, has_output)
    if not rows:
        return []  # finding the descriptors takes a system call for each client
    descriptors = _map_descriptors(pid)
    return [
        TcpSocket(descriptor, int(inode), _parse_endpoint(remote), has_output)
        for inode, (remote, has_output) in rows.items()
        if (descriptor := descriptors.get(f"socket:[{inode}]")) is not None
    ]


def check_access(pid: int, port: int) -> None:
    """Check that `shut_down` works for the clients of `port`, on which process `pid` listens.

    Raises:
        OSError: The host forbids a system call, or another process listens.
    """
    listeners = [tcp_socket for tcp_socket in list_sockets(pid, port) if not tcp_socket.peer[1]]
    if not listeners:
        raise OSError("nats-server is not the daemon's own child; a wrapper script must start it with exec")
    os.close(_copy_descriptor(pid, listeners[0].descriptor))


def shut_down(pid: int, tcp_socket: TcpSocket) -> bool:
    """Make the reads and writes of process `pid` fail on a socket. Return False if the socket has already closed."""
    try:
        copy = _copy_descriptor(pid, tcp_socket.descriptor)
    except OSError:
        return False
    if os.fstat(copy).st_ino != tcp_socket.inode:  # the process has reused the descriptor
        os.close(copy)
        return False
    with socket.socket(fileno=copy) as connection, contextlib.suppress(OSError):
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        connection.shutdown(socket.SHUT_RDWR)
    return True


def _copy_descriptor(pid: int, descriptor: int) -> int:
    process = _call_kernel("pidfd_open", pid, 0)
    try:
        return _call_kernel("pidfd_getfd", process, descriptor, 0)
    finally:
        os.close(process)


def _call_kernel(name: str, *arguments: int) -> int:
    """Make a system call. Python has no binding for pidfd_getfd, and conda's builds also lack `os.pidfd_open`."""
    result: int = ctypes.CDLL(None, use_errno=True).syscall(_SYSTEM_CALLS[name], *arguments)
    if result < 0:
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")
    return result


def _map_descriptors(pid: int) -> dict[str, int]:
    """Return a process's descriptors by their targets, such as `socket:[INODE]`."""
    descriptors = {}
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # closed meanwhile
            descriptors[str(link.readlink())] = int(link.name)
    return descriptors


def _read_rows(pid: int) -> Iterator[str]:
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(FileNotFoundError):  # a kernel without IPv6
            yield from Path(f"/proc/{pid}/net/{table}").read_text().splitlines()[1:]


def _parse_endpoint(text: str) -> Peer:
    """Parse `ADDRESS:PORT` in hexadecimal. The kernel prints each 32 bits of the address in the host's byte order."""
    address, _, port = text.partition(":")
    words = (int(address[start : start + 8], 16) for start in range(0, len(address), 8))
    packed = b"".join(word.to_bytes(4, sys.byteorder) for word in words)
    return try_parse_ip(str(ip_address(packed))), int(port, 16)
