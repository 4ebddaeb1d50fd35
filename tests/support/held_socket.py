"""A client that stops reading, so that nats-server keeps its socket after a disconnect. The functions block.

As a script on a test host, this module attacks a NATS port as the current profile's user. So it imports nothing from
the tests.
"""

import asyncio
import json
import shlex
import socket
import ssl
import sys
import time
from pathlib import Path

import unibus
from unibus.crypto.encoding import b64u
from unibus.crypto.nats_login import NatsLogin

BLOCKING_MEGABYTES = 30  # more than the socket buffers hold
TIMEOUT = 60.0  # below nats-server's write deadline with TLS
_ESTABLISHED = 1


def log_in(connection: socket.socket, login: NatsLogin, *, tls: bool = False) -> socket.socket:
    """Log in over a connected socket, and return the socket to use from now on."""
    connection.settimeout(TIMEOUT)
    if tls:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE  # an attacker does not care
        connection = context.wrap_socket(connection)
    with connection.makefile("rb") as lines:
        nonce = json.loads(lines.readline().removeprefix(b"INFO "))["nonce"]
        signature = b64u(login.key.sign(nonce.encode()))
        options = {"verbose": False, "nkey": login.key.public, "sig": signature, "auth_token": login.token()}
        connection.sendall(b"CONNECT %s\r\nPING\r\n" % json.dumps(options).encode())
        assert lines.readline() == b"PONG\r\n"
    return connection


def build_backlog(subject: str) -> bytes:
    """Return the commands with which a client sends itself many copies of a large signal."""
    subscriptions = b"".join(b"SUB %s %d\r\n" % (subject.encode(), sid) for sid in range(BLOCKING_MEGABYTES))
    return subscriptions + b"PUB %s 1000000\r\n%s\r\n" % (subject.encode(), bytes(1_000_000))


def build_overflow(subject: str) -> bytes:
    """Return the commands that make a client's backlog exceed nats-server's limit. Signals alone would be dropped."""
    signal = b"PUB %s 1000000\r\n%s\r\n" % (subject.encode(), bytes(1_000_000))
    return signal + b"PING\r\n" * 4_000_000


def is_open(connection: socket.socket) -> bool:
    """Return whether the node has neither closed nor reset the socket. This reads none of the backlog."""
    return connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == _ESTABLISHED


def wait_reset(connection: socket.socket) -> None:
    """Wait for a reset. nats-server's own closing would queue behind the backlog, and never arrive."""
    deadline = time.monotonic() + TIMEOUT
    while is_open(connection):
        assert time.monotonic() < deadline, "the node has kept the socket"
        time.sleep(0.05)


def build_command(python: str, host: str, transport: str = "tcp") -> str:
    """Return a shell command that runs this module with `python`. It fails unless the node resets the socket."""
    return shlex.join([python, "-c", Path(__file__).read_text(), host, transport])


async def _fetch_login() -> NatsLogin:
    async with unibus.connect() as client:
        context = client._context  # noqa: SLF001 - the tests' helper is not available on a host
        return context.identity.nats_login(context.replica.bus, client.user_id)


def _attack(host: str, transport: str) -> None:
    login = asyncio.run(_fetch_login())
    with log_in(socket.create_connection((host, 4250)), login, tls=transport == "tls") as connection:
        connection.sendall(b"PING\r\n" * 2_000_000 + b"an invalid line, which ends the connection\r\n")
        wait_reset(connection)


if __name__ == "__main__":
    _attack(*sys.argv[1:])
