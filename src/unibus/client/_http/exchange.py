"""Sends one signed HTTP request to one node, once; gives the response, or the error that a failure means.

Answers are not trusted: no redirect is followed, nothing is decompressed, and their size is limited.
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
_MEMBERS_LIMIT = 100_000  # the longest pages have a tenth; each one that is amiss takes memory of its own
_SLICE = 512 * 1024
"""Bytes of a large body that are given to the connection at once, uncopied."""
_SECONDS = re.compile(r"[0-9]{1,9}")


def unreachable(url: URL, error: aiohttp.ClientError | OSError) -> UnreachableError | CertificateRejectedError:
    """Why the daemon at `url` was not reached, or not believed, in the system's own words where there are any."""
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        found = error.certificate_error
        if isinstance(found, ssl.SSLCertVerificationError):
            return refused(str(url).rstrip("/"), found)
    cause = error.os_error if isinstance(error, aiohttp.ClientConnectorError) else error
    asked = isinstance(cause, ssl.SSLError) and "CERTIFICATE_REQUIRED" in str(cause)
    cut_off = isinstance(cause, aiohttp.ServerDisconnectedError | ConnectionResetError) or (
        isinstance(cause, OSError) and cause.errno == errno.ECONNRESET  # aiohttp's own kind is no ConnectionResetError
    )
    if asked or (url.scheme == "https" and cut_off):
        # In TLS 1.3 a client has shaken hands before the server misses its certificate, and may just be cut off.
        return UnreachableError(
            f"{str(url).rstrip('/')} ended the connection: if it wants a certificate of yours, name it with"
            " --client-cert"
        )
    if isinstance(cause, ssl.SSLError):
        why = (cause.reason or str(cause)).replace("_", " ").lower()
        return UnreachableError(
            f"cannot speak tls with {str(url).rstrip('/')}: {why}; if it has none, its address begins with http://"
        )
    ask = "is the daemon (unibus-membershipd) running there?"
    if cut_off:
        reason = "it ended the connection"
        ask += " if it has tls, its address begins with https://"
    elif isinstance(cause, OSError):
        reason = reason_by_number(cause) or "it does not answer"  # of a time that is over nobody has words
    elif isinstance(cause, aiohttp.ClientResponseError):  # its own words show all that came
        reason = "what answers speaks no http"
        ask = "name the daemon's http port, not that of nats"
    else:
        reason = str(cause)
    return UnreachableError(f"cannot reach {str(url).rstrip('/')}: {reason}; {ask}")


def new_session(tls: ssl.SSLContext | None, timeout: aiohttp.ClientTimeout) -> aiohttp.ClientSession:
    """For requests to nodes; `tls` says which certificates are taken over https, None the system's."""
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(ssl=tls or True),
        timeout=timeout,
        headers={"Accept-Encoding": "identity"},  # what arrives compressed has no known size
        auto_decompress=False,
        cookie_jar=aiohttp.DummyCookieJar(),  # one node's cookies could go to others, and make each request too large
    )


class NamedBody(NamedTuple):
    """A body that the address of its request has the hash of. `given` is called when all of it is on its way."""

    data: memoryview
    given: Callable[[], object]


class Exchange:
    """Requests in the name of one key.

    `seconds` is how long a request may take unless it says otherwise; `tls` says which certificates are taken over
    https, None the system's.
    """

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
        """Make the HTTP session; `close` ends it."""
        self._session = new_session(self._tls, aiohttp.ClientTimeout(total=self._seconds))

    async def close(self) -> None:
        """End the session. Safe to call twice."""
        session, self._session = self._session, None
        if session is not None:
            await session.close()

    def opened(self) -> aiohttp.ClientSession:
        """The session. Raises Unreachable when there is none any more."""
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
        """The answer of `node`, which takes no longer than `patience`. It is signed for `bus`, or not at all for None.

        `named` is a body whose hash is in `path`, and so under the signature already; it must not change until the
        answer is there. What is signed with a nonce that the node gave out, and is refused for it, is signed once more
        without.

        Raises what a refusal stands for, and Unreachable when the connection fails, also while the answer is read.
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
    """All of the answer. Raises Untrusted for one above ANSWER_LIMIT bytes, or with more in it than any answer has."""
    answer = bytearray()
    async for chunk in response.content.iter_any():
        answer += chunk
        if len(answer) > ANSWER_LIMIT:
            raise VerificationError(f"{response.url} answered with more than {ANSWER_LIMIT} bytes")
    if answer.count(b",") > _MEMBERS_LIMIT:
        raise VerificationError(f"{response.url} answered with more members than any answer has")
    return bytes(answer)


def refusal(response: aiohttp.ClientResponse, body: bytes) -> UnibusError:
    """The error that an answer with the status of a refusal stands for."""
    error = from_problem(response.status, body)
    if response.status == 429 and not isinstance(error, RateLimitedError):
        # Something between here and the daemon: it tells when to go on in the header only (RFC 9110 section 10.2.3).
        seconds = response.headers.get("Retry-After", "")
        return RateLimitedError(error.message, retry_after=int(seconds) if _SECONDS.fullmatch(seconds) else 0)
    if response.status in PASSING and error.status not in PASSING:
        return UnreachableError(
            error.message, **error.extra
        )  # a reason to come back later that only a newer version knows
    return error
