"""Sends a single signed HTTP request and converts failures to exceptions.

Responses are untrusted: redirects are not followed, bodies are not decompressed, and their size is limited.
"""

import errno
import re
import secrets
import ssl
import time
from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import asynccontextmanager
from io import BytesIO
from typing import NamedTuple

import aiohttp
from yarl import URL

from unibus.client._backoff import PASSING
from unibus.client._http.server_nonces import ServerNonces
from unibus.client._http.tls import refused
from unibus.crypto.encoding import b64u
from unibus.crypto.httpsig import NONCE_HEADER, sign
from unibus.crypto.nkeys import SigningKey
from unibus.errors import (
    CertificateRejectedError,
    NonceUnknownError,
    RateLimitedError,
    UnibusError,
    UnreachableError,
    VerificationError,
    reason_by_number,
)
from unibus.model.problem import from_problem

ENDED = "the connection to the bus is closed"
ANSWER_LIMIT = 64 * 2**20
_MEMBERS_LIMIT = 100_000  # ten times the largest page; every invalid item costs memory during validation
_SLICE = 512 * 1024
"""Bytes of a large body that are passed to the transport at a time."""
_SECONDS = re.compile(r"[0-9]{1,9}")


def unreachable(url: URL, error: aiohttp.ClientError | OSError) -> UnreachableError | CertificateRejectedError:
    """Convert a connection failure to an error that names the likely cause."""
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        found = error.certificate_error
        if isinstance(found, ssl.SSLCertVerificationError):
            return refused(str(url).rstrip("/"), found)
    cause = error.os_error if isinstance(error, aiohttp.ClientConnectorError) else error
    asked = isinstance(cause, ssl.SSLError) and "CERTIFICATE_REQUIRED" in str(cause)
    cut_off = isinstance(cause, aiohttp.ServerDisconnectedError | ConnectionResetError) or (
        isinstance(cause, OSError) and cause.errno == errno.ECONNRESET  # aiohttp's ClientOSError
    )
    if asked or (url.scheme == "https" and cut_off):
        # In TLS 1.3 the client finishes its handshake first, so a missing client certificate can look like a reset.
        return UnreachableError(
            f"{str(url).rstrip('/')} closed the connection; if it requires a client certificate, pass --client-cert"
        )
    if isinstance(cause, ssl.SSLError):
        why = (cause.reason or str(cause)).replace("_", " ").lower()
        return UnreachableError(
            f"TLS handshake with {str(url).rstrip('/')} failed: {why}; if the node has no TLS, use http://"
        )
    ask = "is the daemon (unibus-membershipd) running there?"
    if cut_off:
        reason = "connection closed by the server"
        ask += " if it has TLS, use https://"
    elif isinstance(cause, OSError):
        reason = reason_by_number(cause) or "timed out"  # TimeoutError has no message
    elif isinstance(cause, aiohttp.ClientResponseError):  # its message would include the raw response
        reason = "the response is not HTTP"
        ask = "use the daemon's HTTP port, not the NATS port"
    else:
        reason = str(cause)
    return UnreachableError(f"cannot reach {str(url).rstrip('/')}: {reason}; {ask}")


def new_session(tls: ssl.SSLContext | None, timeout: aiohttp.ClientTimeout) -> aiohttp.ClientSession:
    """Create an HTTP session for untrusted nodes. Without `tls`, the system's CAs are trusted."""
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(ssl=tls or True),
        timeout=timeout,
        headers={"Accept-Encoding": "identity"},  # prevents decompression bombs
        auto_decompress=False,
        cookie_jar=aiohttp.DummyCookieJar(),  # one node's cookies could make requests to the others too large
    )


class NamedBody(NamedTuple):
    """A request body whose hash is part of the URL. `on_sent` is called once the transport has all of it."""

    data: memoryview
    given: Callable[[], object]


class Exchange:
    """An HTTP session that signs requests with one key."""

    def __init__(
        self, key: SigningKey, clock: Callable[[], float], seconds: float, tls: ssl.SSLContext | None = None
    ) -> None:
        self._key = key
        self._clock = clock
        self._seconds = seconds
        self._tls = tls
        self._session: aiohttp.ClientSession | None = None
        self._nonces = ServerNonces(time.monotonic)

    async def open(self) -> None:
        """Open the session."""
        self._session = new_session(self._tls, aiohttp.ClientTimeout(total=self._seconds))

    async def close(self) -> None:
        """Close the session. Idempotent."""
        session, self._session = self._session, None
        if session is not None:
            await session.close()

    def opened(self) -> aiohttp.ClientSession:
        """Return the aiohttp session, or fail if it is closed."""
        if self._session is None:
            raise UnreachableError(ENDED)
        return self._session

    @asynccontextmanager
    async def ask(
        self,
        node: URL,
        method: str,
        path: URL,
        body: bytes = b"",
        headers: Mapping[str, str] | None = None,
        *,
        bus: str | None,
        patience: aiohttp.ClientTimeout | None = None,
        named: NamedBody | None = None,
    ) -> AsyncGenerator[aiohttp.ClientResponse, None]:
        """Send one request. If the node rejects its own cached nonce, sign the request again without it.

        Args:
            node: The node's base URL.
            method: The HTTP method.
            path: Path and query.
            body: The body, which the signature covers.
            headers: Additional headers.
            bus: The bus id to sign for, or None for an unsigned request.
            timeout: Overrides the session's timeout.
            prehashed: A body that is signed through its hash in `path`. It must not change until the response arrives.

        Yields:
            The successful response, with its body unread.

        Raises:
            UnreachableError: The connection failed, possibly while the body was being read.
            UnibusError: The node rejected the request.
        """
        url, at_hand = node.join(path), None if bus is None else self._nonces.of(node)

        async def answer(server_nonce: str | None) -> aiohttp.ClientResponse:
            session, sent = self.opened(), dict(headers or {})
            if bus is not None:
                sent |= sign(
                    self._key,
                    method,
                    str(url),
                    body,
                    bus=bus,
                    created=int(self._clock()),
                    nonce=b64u(secrets.token_bytes(16)),
                    server_nonce=server_nonce,
                )
            data: BytesIO | AsyncGenerator[memoryview, None] | None = BytesIO(body) if body else None
            if named is not None:
                data, sent["Content-Length"] = _slices(named), str(len(named.data))
            limits = session.timeout if patience is None else patience
            found = await session.request(method, url, data=data, headers=sent, allow_redirects=False, timeout=limits)
            self._nonces.heard(node, found.headers.getall(NONCE_HEADER, ()))
            if 200 <= found.status < 300:
                return found
            async with found:
                raise refusal(found, await read_whole(found))

        try:
            try:
                response = await answer(at_hand)
            except NonceUnknownError:
                if at_hand is None:
                    raise
                self._nonces.refused(node)
                response = await answer(None)
            async with response:
                yield response
        except (aiohttp.ClientError, OSError) as error:
            raise unreachable(node, error) from error


async def _slices(body: NamedBody) -> AsyncGenerator[memoryview, None]:
    for start in range(0, len(body.data), _SLICE):
        yield body.data[start : start + _SLICE]
    body.given()


async def read_whole(response: aiohttp.ClientResponse) -> bytes:
    """Read a response body.

    Raises:
        VerificationError: It exceeds the limit on bytes or JSON items.
    """
    answer = bytearray()
    async for chunk in response.content.iter_any():
        answer += chunk
        if len(answer) > ANSWER_LIMIT:
            raise VerificationError(f"response from {response.url} exceeds {ANSWER_LIMIT} bytes")
    if answer.count(b",") > _MEMBERS_LIMIT:
        raise VerificationError(f"response from {response.url} exceeds {_MEMBERS_LIMIT} JSON items")
    return bytes(answer)


def refusal(response: aiohttp.ClientResponse, body: bytes) -> UnibusError:
    """Convert an error response to an exception."""
    error = from_problem(response.status, body)
    if response.status == 429 and not isinstance(error, RateLimitedError):
        # A proxy gives the delay only in the header (RFC 9110 section 10.2.3).
        seconds = response.headers.get("Retry-After", "")
        return RateLimitedError(error.message, retry_after=int(seconds) if _SECONDS.fullmatch(seconds) else 0)
    if response.status in PASSING and error.status not in PASSING:
        return UnreachableError(error.message, **error.extra)  # an unknown problem type, but worth a retry
    return error
