"""Sends a single signed HTTP request and converts failures to exceptions.

Responses are untrusted: redirects are not followed, bodies are not decompressed, and their size is limited.
"""

import errno
import re
import secrets
import ssl
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from functools import lru_cache, partial
from io import BytesIO
from typing import NamedTuple

import aiohttp
from yarl import URL

from unibus._errors import (
    NonceUnknownError,
    RestoreCooldownError,
    SignatureStaleError,
    UnreachableError,
    UnrecognizedError,
    describe_errno,
)
from unibus._transport.connector import Connector, describe_proxy_failure
from unibus._util.proxy import proxy_for
from unibus._util.tasks import check_loop, running_loop
from unibus.client._http.line import Line, NodeCaContext, load_node_ca, uses_node_ca
from unibus.client._http.nodes import MAX_NODES, endpoint_url, format_url
from unibus.client._http.server_nonces import ServerNonceCache
from unibus.client._http.tls import certificate_error
from unibus.client.outages import outage_log
from unibus.crypto.encoding import b64u
from unibus.crypto.httpsig import MAX_CLOCK_SKEW, NONCE_HEADER, sign
from unibus.crypto.nkeys import SigningKey
from unibus.errors import (
    InvalidInputError,
    NotFoundError,
    RateLimitedError,
    UnavailableError,
    UnibusError,
    VerificationError,
    WrongUrlError,
)
from unibus.errors._remedies import Advice, Remedy
from unibus.model.api.client_header import CLIENT_HEADER
from unibus.model.api.problem import UNAVAILABLE_STATUSES, from_problem, printable

CLOSED_MESSAGE = "the connection to the bus is closed"
MAX_RESPONSE_BYTES = 64 * 2**20
_MAX_JSON_ITEMS = 100_000  # ten times the largest page; every invalid item costs memory during validation
_WRITE_SIZE = 512 * 1024
"""Bytes of a large body that are passed to the transport at a time."""
_MAX_LOCATION_LENGTH = 200
_NOT_TLS = {"WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"}  # OpenSSL's reasons, before and since 3.2
_OUTSIDE_VALIDITY = {9, 10}  # OpenSSL's verify codes for a certificate that is not yet valid, or has expired
_RETRY_AFTER = re.compile(r"[0-9]{1,9}")


def connection_error(url: URL, error: aiohttp.ClientError | OSError) -> UnibusError:
    """Convert a connection failure to an error that names the likely cause."""
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        verify_error = error.certificate_error
        if isinstance(verify_error, ssl.SSLCertVerificationError):
            return certificate_error(str(url).rstrip("/"), verify_error)
    if isinstance(error, aiohttp.ClientPayloadError):
        return UnreachableError(
            f"the response from {str(url).rstrip('/')} ended early; check that the node is running, and try again"
        )
    cause = error.os_error if isinstance(error, aiohttp.ClientConnectorError) else error
    if isinstance(
        error, aiohttp.ClientProxyConnectionError | aiohttp.ClientHttpProxyError | aiohttp.ClientConnectorDNSError
    ) and (proxy := proxy_for(url)):
        return _proxy_error(url, proxy, error)
    # An alert after the client's handshake has ended is an aiohttp.ClientOSError with OpenSSL's text.
    certificate_required = ("_ALERT_" if cause is error else "CERTIFICATE_REQUIRED") in str(cause)
    disconnected = isinstance(cause, aiohttp.ServerDisconnectedError | ConnectionResetError) or (
        isinstance(cause, OSError) and cause.errno == errno.ECONNRESET  # aiohttp's ClientOSError
    )
    if certificate_required or (url.scheme == "https" and disconnected):
        # In TLS 1.3 the client finishes its handshake first, so a missing client certificate can look like a reset.
        return UnreachableError(
            f"{str(url).rstrip('/')} closed the connection; if it requires a client certificate, pass --client-cert"
        )
    if isinstance(cause, ssl.SSLError):
        detail = (cause.reason or str(cause)).replace("_", " ").lower()
        return (WrongUrlError if cause.reason in _NOT_TLS else UnreachableError)(
            f"TLS handshake with {str(url).rstrip('/')} failed: {detail}; if the node has no TLS, use http://"
        )
    return _unreachable_error(url, cause, disconnected=disconnected)


def _unreachable_error(url: URL, cause: BaseException, *, disconnected: bool) -> UnibusError:
    failure = f"cannot reach {str(url).rstrip('/')}"
    if disconnected:
        return UnreachableError(Advice(f"{failure}: connection closed by the node", Remedy.START_NODE_OR_USE_TLS))
    if isinstance(cause, aiohttp.ClientResponseError):  # its message would include the raw response
        return WrongUrlError(f"{failure}: the response is not HTTP; use the node's HTTP port, not the NATS port")
    reason = str(cause)
    if isinstance(cause, OSError):
        reason = describe_errno(cause) or "timed out"  # TimeoutError has no message
    return UnreachableError(Advice(f"{failure}: {reason}", Remedy.START_NODE))


def _proxy_error(
    url: URL, proxy: URL, error: aiohttp.ClientConnectorError | aiohttp.ClientHttpProxyError
) -> UnreachableError:
    if isinstance(error, aiohttp.ClientConnectorError):
        cause = f"{describe_proxy_failure(error.os_error)}; check {url.scheme.upper()}_PROXY and NO_PROXY"
    else:
        cause = f"HTTP {error.status}; {_suggest_proxy_fix(url, error.status)}"
    return UnreachableError(f"cannot reach {str(url).rstrip('/')} through the proxy {proxy.origin()}: {cause}")


def new_session(tls: ssl.SSLContext | None, timeout: aiohttp.ClientTimeout, node: URL) -> aiohttp.ClientSession:
    """Create an HTTP session for an untrusted node and its peers. Without `tls`, the system's CAs are trusted."""
    is_cleartext = node.scheme == "http" and not uses_node_ca(node)
    return aiohttp.ClientSession(
        # Some forward proxies close after each cleartext response without saying so.
        connector=Connector(ssl=tls or True, force_close=proxy_for(node) is not None and is_cleartext),
        timeout=timeout,
        headers={**CLIENT_HEADER, "Accept-Encoding": "identity"},  # prevents decompression bombs
        auto_decompress=False,
        cookie_jar=aiohttp.DummyCookieJar(),  # one node's cookies could make requests to the others too large
    )


class PrehashedBody(NamedTuple):
    """A request body whose hash is part of the URL. `on_sent` is called once the transport has all of it."""

    data: memoryview
    on_sent: Callable[[], object]


class SignedSession:
    """An HTTP session that signs requests with one key."""

    def __init__(
        self, key: SigningKey, clock: Callable[[], float], timeout: float, tls: ssl.SSLContext | None = None
    ) -> None:
        self._key = key
        self._clock = clock
        self._timeout = timeout
        self._tls = tls
        self.line = Line()
        self._session: aiohttp.ClientSession | None = None
        self._proxy_for = lru_cache(MAX_NODES)(proxy_for)
        self._nonces = ServerNonceCache(time.monotonic)
        self._accepted_offset = self._read_clock_offset()  # at the last signed request that a node accepted

    @property
    def has_clock_stepped(self) -> bool:
        """Whether the wall clock has jumped since a node last accepted it. Waking from suspend can look the same."""
        return abs(self._read_clock_offset() - self._accepted_offset) > MAX_CLOCK_SKEW

    def _read_clock_offset(self) -> float:
        return self._clock() - time.monotonic()

    async def open(self, node: URL) -> None:
        """Open the session for `node` and its peers."""
        if (loop := running_loop()) is None:
            raise InvalidInputError("this call needs asyncio: with trio, call unibus.sync in a worker thread")
        self._loop = loop
        self._session = new_session(self._tls, aiohttp.ClientTimeout(total=self._timeout), node)

    async def close(self) -> None:
        """Close the session. Idempotent."""
        session, self._session = self._session, None
        if session is not None:
            await session.close()

    def require_open(self) -> aiohttp.ClientSession:
        """Return the aiohttp session, or fail if it is closed."""
        if self._session is None:
            raise UnreachableError(CLOSED_MESSAGE)
        check_loop(self._loop)
        return self._session

    @asynccontextmanager
    async def request(
        self,
        node: URL,
        method: str,
        path: URL,
        body: bytes = b"",
        headers: Mapping[str, str] | None = None,
        *,
        bus: str | None,
        timeout: aiohttp.ClientTimeout | None = None,
        prehashed: PrehashedBody | None = None,
    ) -> AsyncGenerator[aiohttp.ClientResponse]:
        """Send one request. If the node rejects the cached server nonce, sign and send again without that nonce.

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
        url = endpoint_url(node, path)
        if ca := await self.get_ca(node, timeout):
            url = url.with_scheme("https").with_port(url.port).extend_query(ca=ca.digest)
        explain = partial(self._line_error if ca else connection_error, node)

        async def send(server_nonce: str | None) -> aiohttp.ClientResponse:
            session = self.require_open()
            request_headers = dict(headers or {})
            now = self._clock()
            clock_offset = now - time.monotonic()
            created = int(now)
            middlewares = []
            if bus is not None:
                signer = partial(
                    sign, self._key, method, str(url), body, bus=bus, created=created, server_nonce=server_nonce
                )
                middlewares.append(partial(_sign_and_send, explain, signer))
            data: BytesIO | AsyncGenerator[memoryview] | None = BytesIO(body) if body else None
            if prehashed is not None:
                data = _slices(prehashed)
                request_headers["Content-Length"] = str(len(prehashed.data))
            request_timeout = session.timeout if timeout is None else timeout
            result = await session.request(
                method,
                url,
                data=data,
                headers=request_headers,
                allow_redirects=False,
                timeout=request_timeout,
                proxy=self._proxy_for(node),
                middlewares=middlewares,
                ssl=ca or True,
            )
            self._nonces.update(node, result.headers.getall(NONCE_HEADER, ()))
            if 200 <= result.status < 300:
                if bus is not None:  # an unsigned request succeeds despite a wrong clock
                    self._accepted_offset = clock_offset
                    outage_log().record_success("http")
                return result
            async with result:
                error = response_error(result, await read_body(result))
            if _was_signed_during_cooldown(error, created):
                raise RestoreCooldownError("the bus was just restored or migrated; retry shortly", retry_after=1.0)
            raise error

        try:
            response = await (send(None) if bus is None else self._send_signed(node, send))
            async with response:
                yield response
        except (aiohttp.ClientError, OSError) as error:
            raise explain(error) from error

    async def get_ca(self, node: URL, timeout: aiohttp.ClientTimeout | None = None) -> NodeCaContext | None:
        """Return the node's own CA, or None if the line to this address does not use it."""
        return await self.line.get_ca(node, partial(self._fetch_ca, node, timeout)) if uses_node_ca(node) else None

    async def _fetch_ca(self, node: URL, timeout: aiohttp.ClientTimeout | None) -> NodeCaContext:
        session = self.require_open()
        try:
            async with session.get(
                endpoint_url(node, URL("/v1/ca")),
                headers={"Connection": "close"},
                allow_redirects=False,
                timeout=timeout or session.timeout,
                proxy=self._proxy_for(node),
            ) as response:
                body = await read_body(response)
        except (aiohttp.ClientError, OSError) as error:
            raise connection_error(node, error) from error
        if response.status != 200:
            refusal = response_error(response, body)
            raise self.line.no_tls_error(node) if isinstance(refusal, NotFoundError) else refusal
        try:
            return load_node_ca(body)
        except (ValueError, ssl.SSLError) as error:
            raise VerificationError(describe_response(response)) from error

    def _line_error(self, node: URL, error: aiohttp.ClientError | OSError) -> UnibusError:
        """Convert a connection failure on a line that uses the node's own CA."""
        if not isinstance(error, aiohttp.ClientSSLError):
            return self.line.soften(connection_error(node, error))
        if not isinstance(error, aiohttp.ClientConnectorCertificateError):
            return self.line.soften(self.line.no_tls_error(node))
        self.line.record_rejected_certificate()
        reason = getattr(error.certificate_error, "verify_message", "invalid")
        if getattr(error.certificate_error, "verify_code", None) in _OUTSIDE_VALIDITY:
            return UnreachableError(
                f"the certificate of {format_url(node)} is not valid at this machine's time ({reason}): "
                "correct the clock of this machine or of the node"
            )
        return UnreachableError(
            f"the certificate of {format_url(node)} does not fit the node's key ({reason}): "
            "unless the node has just got a new key, someone may be impersonating the node"
        )

    async def _send_signed(
        self, node: URL, send: Callable[[str | None], Awaitable[aiohttp.ClientResponse]]
    ) -> aiohttp.ClientResponse:
        """Call `send` with or without a server nonce, whichever the node accepts."""
        if (nonce := self._nonces.get(node)) is not None:
            try:
                return await send(nonce)
            except NonceUnknownError:
                self._nonces.record_rejection(node)
        try:
            return await send(None)
        except RestoreCooldownError:  # a bus that was just migrated requires the nonce that came with this error
            if (nonce := self._nonces.latest(node)) is not None:
                with suppress(NonceUnknownError):  # a load balancer chose another node
                    return await send(nonce)
            raise


async def _sign_and_send(
    explain: Callable[[aiohttp.ClientError], UnibusError],
    signer: Callable[..., Mapping[str, str]],
    request: aiohttp.ClientRequest,
    send: aiohttp.ClientHandlerType,
) -> aiohttp.ClientResponse:
    """Sign each transmission of a request with a new nonce. This is an aiohttp middleware.

    If a connection closes before the response, aiohttp sends a GET, PUT or DELETE again. The node may have handled the
    first transmission, and would reject the same signature as a replay.
    """
    request.headers.update(signer(nonce=b64u(secrets.token_bytes(16))))
    try:
        return await send(request)
    except aiohttp.ClientConnectionError as error:
        if request.method == "GET":
            raise
        # aiohttp does not retry this error. The caller must know that its change may have taken effect.
        raise explain(error) from error


def _was_signed_during_cooldown(error: UnibusError, created: int) -> bool:
    """Return whether a signature is stale although the clocks agree, so that a new signature will be accepted.

    That happens to a request that is in flight when a restore's cooldown ends, and to a client whose clock is behind.
    """
    server_time = error.extra.get("server_time")
    if not isinstance(error, SignatureStaleError) or not isinstance(server_time, int):
        return False
    return abs(server_time - created) < MAX_CLOCK_SKEW


async def _slices(body: PrehashedBody) -> AsyncGenerator[memoryview]:
    for start in range(0, len(body.data), _WRITE_SIZE):
        yield body.data[start : start + _WRITE_SIZE]
    body.on_sent()


async def read_body(response: aiohttp.ClientResponse, on_received: Callable[[int], None] = lambda _: None) -> bytes:
    """Read a response body, and pass the size of each piece to `on_received`.

    Raises:
        VerificationError: The body exceeds the limit on bytes or JSON items.
    """
    body = bytearray()
    async for chunk in response.content.iter_any():
        body += chunk
        on_received(len(chunk))
        if len(body) > MAX_RESPONSE_BYTES:
            raise VerificationError(f"response from {response.url} exceeds {MAX_RESPONSE_BYTES} bytes")
    if body.count(b",") > _MAX_JSON_ITEMS:
        raise VerificationError(f"response from {response.url} exceeds {_MAX_JSON_ITEMS} JSON items")
    return bytes(body)


def describe_response(response: aiohttp.ClientResponse) -> str:
    """Describe a response that does not seem to come from a node, and suggest a fix."""
    url = response.url.with_query(None)
    status = response.status
    proxy = proxy_for(url.with_scheme("http") if "ca" in response.url.query else url)  # as the user wrote the address
    route = f" through the proxy {proxy.origin()}" if proxy else ""
    location = printable(response.headers.get("Location"))[:_MAX_LOCATION_LENGTH]
    redirect = f", redirecting to {location}" if location else ""
    # A forward proxy cannot respond inside a TLS tunnel.
    if proxy and url.scheme == "http" and (status in {401, 403, 407} or status >= 500):
        fix = _suggest_proxy_fix(url, status)
        if status != 407:  # the other statuses can also come from the node's reverse proxy
            fix += f"; otherwise, {_suggest_fix(url, status)}"
    else:
        fix = _suggest_fix(url, status)
    return f"unexpected response from {url}{route}: HTTP {status}{redirect}; {fix}"


def _suggest_fix(url: URL, status: int) -> str:
    if 300 <= status < 400:
        return "redirects are not followed, so use the node's own URL, with https:// if it has TLS"
    if status == 400 and url.scheme == "http":
        return "if that port has TLS, use https://"
    if status in {401, 403}:
        return "a reverse proxy must admit this client without a login (nginx: auth_basic off)"
    if status == 429:
        return "try again later, or raise the rate limit"
    if status >= 500:
        return "check that the node is running"
    return "is it a unibus node? check the URL, including any base path"


def _suggest_proxy_fix(url: URL, status: int) -> str:
    if status in {401, 407}:
        return f"check the user and password in {url.scheme.upper()}_PROXY"
    return f"check that the proxy can resolve and may connect to {url.host_port_subcomponent}, or set NO_PROXY"


def response_error(response: aiohttp.ClientResponse, body: bytes) -> UnibusError:
    """Convert an error response to an exception."""
    error = from_problem(response.status, body, describe_response(response))
    if response.status == 429 and not isinstance(error, RateLimitedError):
        # A proxy gives the delay only in the header (RFC 9110 section 10.2.3).
        seconds = response.headers.get("Retry-After", "")
        return RateLimitedError(error.message, retry_after=int(seconds) if _RETRY_AFTER.fullmatch(seconds) else 0)
    is_known_transient = isinstance(error, UnavailableError) and not isinstance(error, UnrecognizedError)
    if response.status in UNAVAILABLE_STATUSES and not is_known_transient:
        return UnreachableError(error.message, **error.extra)  # an unknown problem type, but worth a retry
    if error.code == UnibusError.code and response.status < 500 and response.status != 408:
        return WrongUrlError(error.message)
    return error
