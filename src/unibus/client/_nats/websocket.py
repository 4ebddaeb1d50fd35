"""A nats-py transport over WebSocket. Unlike aiohttp, `websockets` can tunnel `ws://` through a forward proxy."""

import asyncio
import contextlib
import ssl
from collections import deque
from typing import Any, cast

from nats.aio.transport import Transport
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed, InvalidProxyStatus, InvalidStatus, WebSocketException
from websockets.protocol import State
from yarl import URL

from unibus.client._http.line import NodeCaContext
from unibus.client._http.tls import certificate_error, create_tls_context
from unibus.model.api.client_header import CLIENT_HEADER

MAX_MESSAGE_BYTES = 256 * 1024
CLOSE_TIMEOUT = 1.0


class _ConnectWithoutRedirects(connect):
    def process_redirect(self, exc: Exception) -> Exception:
        return exc


class _CountingConnection(ClientConnection):
    """Counts bytes as they arrive. On a slow link, one WebSocket message takes longer than a probe waits."""

    received_bytes = 0

    def data_received(self, data: bytes) -> None:
        self.received_bytes += len(data)
        super().data_received(data)


async def open_websocket(address: str, tls: ssl.SSLContext | None, proxy: URL | None) -> WebSocketTransport:
    """Connect to a node's NATS relay.

    Raises:
        OSError: The connection or the upgrade failed.
        CertificateRejectedError: The certificate is not trusted.
    """
    options: dict[str, Any] = {"proxy_ssl": create_tls_context()} if proxy and proxy.scheme == "https" else {}
    try:
        socket = await _ConnectWithoutRedirects(
            address,
            ssl=tls,
            proxy=None if proxy is None else str(proxy),
            additional_headers=CLIENT_HEADER,
            compression=None,
            ping_interval=None,  # the NATS protocol has its own pings
            max_size=MAX_MESSAGE_BYTES,
            create_connection=_CountingConnection,
            **options,
        )
    except ssl.SSLCertVerificationError as error:
        if isinstance(tls, NodeCaContext):
            raise  # an outage: the next HTTP request finds out whether the node has a new CA
        raise certificate_error(address, error) from error
    except InvalidProxyStatus as error:
        raise ConnectionError(f"the proxy refused a tunnel with status {error.response.status_code}") from error
    except InvalidStatus as error:
        raise ConnectionError(f"the upgrade was refused with status {error.response.status_code}") from error
    except (WebSocketException, EOFError, ValueError) as error:  # the message may contain the proxy's password
        raise ConnectionError("the websocket handshake failed") from error
    return WebSocketTransport(socket)


class WebSocketTransport(Transport):
    """Presents an open WebSocket as a byte stream."""

    def __init__(self, socket: ClientConnection) -> None:
        self._socket = socket
        self._unsent: deque[bytes] = deque()
        self._unread = b""

    def __bool__(self) -> bool:
        return True

    @property
    def received_bytes(self) -> int:
        """All bytes that have arrived, including those of an incomplete WebSocket message."""
        return cast("_CountingConnection", self._socket).received_bytes

    async def connect(self, *_args: object, **_options: object) -> None:
        """Do nothing: the socket is open."""

    async def connect_tls(self, *_args: object, **_options: object) -> None:
        """Do nothing: TLS is below the WebSocket."""

    def write(self, payload: bytes) -> None:
        """Queue data for `drain`."""
        self._unsent.extend(payload[at : at + MAX_MESSAGE_BYTES] for at in range(0, len(payload), MAX_MESSAGE_BYTES))

    def writelines(self, payload: list[bytes]) -> None:
        """Queue data for `drain`, in as few messages as possible."""
        self.write(b"".join(payload))

    async def drain(self) -> None:
        """Send the queued data. `read` reports a closed socket: an error here would interrupt nats-py's `close`."""
        with contextlib.suppress(ConnectionClosed):
            while self._unsent:
                await self._socket.send(self._unsent.popleft())

    async def read(self, buffer_size: int = 0) -> bytes:  # noqa: ARG002 - nats-py's signature
        """Return the next data, or raise `ConnectionResetError` at the end."""
        data = bytearray(self._unread)
        self._unread = b""
        try:
            if not data:
                # Not `recv`: in websockets 15 it keeps every fragment, and empty ones never reach the size limit.
                async for fragment in self._socket.recv_streaming(decode=False):
                    data += fragment
        except ConnectionClosed as error:
            raise ConnectionResetError("the websocket was closed") from error
        return bytes(data)

    async def readline(self) -> bytes:
        """Return the next line of the NATS handshake."""
        data = b""
        while b"\n" not in data and len(data) < MAX_MESSAGE_BYTES:
            data += await self.read()
        line, newline, self._unread = data.partition(b"\n")
        return line + newline

    def at_eof(self) -> bool:
        """Return False, because `read` reports the end."""
        return False

    def close(self) -> None:
        """Do nothing: nats-py calls `wait_closed` next."""

    async def wait_closed(self) -> None:
        """Send what is left and close. A closing handshake would have to wait behind unread messages."""
        with contextlib.suppress(OSError):
            async with asyncio.timeout(CLOSE_TIMEOUT):
                await self.drain()
                self._socket.transport.close()
                await self._socket.wait_closed()
        self.abort()

    def abort(self) -> None:
        """Release the socket at once."""
        if self._socket.state is not State.CLOSED:
            self._socket.transport.abort()
