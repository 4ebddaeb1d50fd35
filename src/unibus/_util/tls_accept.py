"""Accepts TLS connections so that they count against the connection limit before their handshake.

asyncio reports a TLS connection only after the handshake, so an attacker could open any number of pending ones. The
listener therefore accepts plain TCP and hands each socket to a TLS handshake, without reading from it.
"""

import asyncio
import os
import socket
import ssl
from abc import abstractmethod

HANDSHAKE_TIMEOUT = 5.0


class PendingConnection(asyncio.Protocol):
    """The protocol of a new connection, with hooks for the time before its handshake is complete."""

    __slots__ = ()

    @abstractmethod
    def accept(self, transport: asyncio.BaseTransport) -> bool:
        """Count the connection and return whether it may start the handshake."""

    @abstractmethod
    def set_handshake(self, handshake: asyncio.Task[None]) -> None:
        """Store the handshake task. Cancelling it closes the connection."""

    @abstractmethod
    def release(self) -> None:
        """Stop counting the connection."""


class TlsAcceptor(asyncio.Protocol):
    """Hands a new TCP socket to a TLS handshake for `connection`, and tracks the task in `handshakes`."""

    def __init__(self, connection: PendingConnection, tls: ssl.SSLContext, handshakes: set[asyncio.Task[None]]) -> None:
        self._connection, self._tls, self._handshakes = connection, tls, handshakes

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the handshake if the connection is accepted."""
        sock = _duplicate_socket(transport.get_extra_info("socket")) if self._connection.accept(transport) else None
        if sock is not None:
            handshake = asyncio.create_task(self._handshake(sock), name="handshake")
            self._handshakes.add(handshake)
            handshake.add_done_callback(self._handshakes.discard)
            self._connection.set_handshake(handshake)
        else:
            self._connection.release()
        transport.close()  # the duplicate keeps the socket open

    async def _handshake(self, sock: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        try:
            await loop.connect_accepted_socket(
                lambda: self._connection, sock, ssl=self._tls, ssl_handshake_timeout=HANDSHAKE_TIMEOUT
            )
        except OSError:
            self._connection.release()  # failed handshakes are not logged
        except BaseException:
            self._connection.release()
            raise


def _duplicate_socket(sock: socket.socket) -> socket.socket | None:
    """Duplicate the socket, or return None if no file descriptor is free."""
    try:
        duplicate = socket.socket(fileno=os.dup(sock.fileno()))
    except OSError:
        return None
    duplicate.setblocking(False)
    return duplicate
