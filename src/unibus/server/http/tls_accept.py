"""Accepts TLS connections so that they count against the connection limit before their handshake.

asyncio reports a TLS connection only after the handshake, so an attacker could open any number of pending ones. The
listener therefore accepts plain TCP and hands each socket to a TLS handshake, without reading from it.
"""

import asyncio
import os
import socket
import ssl
from abc import abstractmethod

HANDSHAKE_SECONDS = 5.0


class PendingConnection(asyncio.Protocol):
    """The protocol of a new connection, with hooks for the time before its handshake is complete."""

    __slots__ = ()

    @abstractmethod
    def accept(self, transport: asyncio.BaseTransport) -> bool:
        """Count the connection and return whether it may start the handshake."""

    @abstractmethod
    def handshaking(self, handshake: asyncio.Task[None]) -> None:
        """Store the handshake task. Cancelling it closes the connection."""

    @abstractmethod
    def release(self) -> None:
        """Stop counting the connection."""


class TlsAcceptor(asyncio.Protocol):
    """Hands a new TCP socket to a TLS handshake for `connection`, and tracks the task in `handshakes`."""

    def __init__(self, guest: PendingConnection, tls: ssl.SSLContext, shaking: set[asyncio.Task[None]]) -> None:
        self._guest, self._tls, self._shaking = guest, tls, shaking

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the handshake if the connection is accepted."""
        held = _second(transport.get_extra_info("socket")) if self._guest.accept(transport) else None
        if held is not None:
            handshake = asyncio.create_task(self._shake_hands(held), name="handshake")
            self._shaking.add(handshake)
            handshake.add_done_callback(self._shaking.discard)
            self._guest.handshaking(handshake)
        else:
            self._guest.release()
        transport.close()  # the duplicate keeps the socket open

    async def _shake_hands(self, held: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        try:
            await loop.connect_accepted_socket(
                lambda: self._guest, held, ssl=self._tls, ssl_handshake_timeout=HANDSHAKE_SECONDS
            )
        except OSError:
            self._guest.release()  # failed handshakes are not logged
        except BaseException:
            self._guest.release()
            raise


def _second(held: socket.socket) -> socket.socket | None:
    """Duplicate the socket, or return None if no file descriptor is free."""
    try:
        second = socket.socket(fileno=os.dup(held.fileno()))
    except OSError:
        return None
    second.setblocking(False)
    return second
