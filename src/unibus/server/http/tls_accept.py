"""Accepts TLS connections so that each is counted as soon as it comes, and not only after its handshake.

asyncio reports a connection only after the handshake, and until then strangers could hold any number of them. So the
listener accepts plain connections, and each socket is then passed on to a TLS handshake. Must never read a byte itself.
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
        """Count the connection; whether it may begin the handshake."""

    @abstractmethod
    def handshaking(self, handshake: asyncio.Task[None]) -> None:
        """The task `handshake` has begun; cancel it to close the connection before it is complete."""

    @abstractmethod
    def release(self) -> None:
        """The connection is closed: count it no longer."""


class TlsAcceptor(asyncio.Protocol):
    """The protocol of the plain connection, until its socket is passed on to the handshake for `guest`.

    `shaking` holds the handshakes that are under way.
    """

    def __init__(self, guest: PendingConnection, tls: ssl.SSLContext, shaking: set[asyncio.Task[None]]) -> None:
        self._guest, self._tls, self._shaking = guest, tls, shaking

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Pass the socket on, if the handshake may begin, and close this transport."""
        held = _second(transport.get_extra_info("socket")) if self._guest.accept(transport) else None
        if held is not None:
            handshake = asyncio.create_task(self._shake_hands(held), name="handshake")
            self._shaking.add(handshake)
            handshake.add_done_callback(self._shaking.discard)
            self._guest.handshaking(handshake)
        else:
            self._guest.release()
        transport.close()  # this one: the socket stays open

    async def _shake_hands(self, held: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        try:
            await loop.connect_accepted_socket(
                lambda: self._guest, held, ssl=self._tls, ssl_handshake_timeout=HANDSHAKE_SECONDS
            )
        except OSError:
            self._guest.release()  # no client of ours, or gone: nothing to tell
        except BaseException:
            self._guest.release()
            raise


def _second(held: socket.socket) -> socket.socket | None:
    """A duplicate of the socket, which stays open when the original is closed; None without a free file descriptor."""
    try:
        second = socket.socket(fileno=os.dup(held.fileno()))
    except OSError:
        return None
    second.setblocking(False)
    return second
