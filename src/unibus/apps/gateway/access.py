"""Authenticates requests, and limits what each secret may cost.

A token and its ping URL have separate limits, because the URL is less secret and must not block the token's alerts.

Tokens are required on loopback too, because other local users and web pages can reach it. Failed logins never block a
valid token: tokens cannot be guessed, and behind a proxy everyone shares an address.
"""

import asyncio
import base64
import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial

from aiohttp import hdrs, web
from aiohttp.typedefs import Handler

from unibus import Client, Room
from unibus._errors import RequestTimeoutError
from unibus._util.rate_limit import TokenBuckets, address_key
from unibus.apps._json_file import hash_secret
from unibus.apps._lenient_base64 import decode_base64
from unibus.apps._sources.tokens import Access, Token, TokenStore
from unibus.apps._web import mark_authenticated
from unibus.apps.gateway.bus import Bus
from unibus.apps.gateway.formats.ntfy import parse_options, refuse_job_options
from unibus.client.room import sync_logs

BURST_SECONDS = 10
BYTES_PER_REQUEST = 2048  # of text or JSON, which count as one more request
READ_RATE = 1  # rooms per second; all tokens share the gateway's allowance on the node
READ_BURST = 100
POLL_SYNC_INTERVAL = 0.1  # seconds; the polls of one interval share the requests that check their users' access
FAILURE_RATE = 0.2  # per second and address
FAILURE_BURST = 30
MAX_LOAD = 256  # per secret, in requests in flight
STREAM_LOAD = 4  # per room that is read
FILE_LOAD = 48  # per file that is transferred
WAIT_LOAD = 8  # per request that waits for a decision
BODY_TIMEOUT = 30.0  # seconds without data
MIN_BODY_RATE = 2048  # bytes per second: text or JSON must end within BODY_TIMEOUT, plus its size at this rate
MAX_TURN_SECONDS = 0.05  # for which one secret may go on starting work before other requests get the event loop
REST_SECONDS = 0.2  # after a longer turn; another secret's alert needs many iterations of the event loop
PING_SECRET = "ping_secret"  # noqa: S105 - the name of a part of the path
_MAX_BUCKETS = 10_000
_LIMIT_KEY = web.RequestKey("limit_key", str)  # the hash of the request's secret
TokenHandler = Callable[[web.Request, Token], Awaitable[web.StreamResponse]]


class AccessControl:
    """Checks tokens and ping URLs, each of which may make `rate` requests per second."""

    def __init__(self, tokens: TokenStore, rate: float, bus: Bus) -> None:
        self._tokens = tokens
        self._bus = bus
        self._requests = TokenBuckets(rate, max(1, rate * BURST_SECONDS), _MAX_BUCKETS)
        self._reads = TokenBuckets(READ_RATE if rate else 0, READ_BURST, _MAX_BUCKETS)
        self._failures = TokenBuckets(FAILURE_RATE, FAILURE_BURST, _MAX_BUCKETS)
        self._load: Counter[tuple[str, bool]] = Counter()
        self._turns: dict[str, float] = {}  # when the turn of each working or resting secret began

    def protect(self, handler: TokenHandler, *, takes_job_options: bool = False) -> Handler:
        """Wrap a handler so that it runs only for a valid token within its limits, before the body is read.

        A request with a queue or a delay is refused, unless the handler `takes_job_options`.
        """

        async def protected(request: web.Request) -> web.StreamResponse:
            token = self.authenticate(request)
            request[_LIMIT_KEY] = hash_secret(read_secret(request))
            if delay := self._requests.acquire_or_delay(request[_LIMIT_KEY], time.monotonic()):
                raise too_many_requests(f"token {token.name!r} exceeds the gateway's --rate", delay)
            if request.headers.get(hdrs.CONTENT_ENCODING, "identity") != "identity":
                raise web.HTTPUnsupportedMediaType(text="Content-Encoding is not supported: send the body unencoded")
            with self.reserve(request, token, 1):
                mark_authenticated(request)
                await self._wait_for_turn(request)
                if not takes_job_options:
                    refuse_job_options(parse_options((*request.query.items(), *request.headers.items())))
                return await handler(request, token)

        return protected

    def authenticate(self, request: web.Request) -> Token:
        """Return the request's token."""
        token = find_token(self._tokens, request)
        if token is not None:
            return token
        if PING_SECRET in request.match_info:
            raise self.reject(request, "unknown ping URL: its token was revoked, or its check was removed")
        raise self.reject(
            request, "missing or unknown token: send 'Authorization: Bearer TOKEN' (see unibus gateway token add)"
        )

    async def authorize(
        self, request: web.Request, token: Token, access: Access, room_ids: Iterable[str], *, is_poll: bool = False
    ) -> Callable[[], None]:
        """Check that the token is still valid, and that its user, if it has one, has access to the rooms now.

        Set `is_poll` for a request that is otherwise free, so that many cannot use up the gateway's rate on the node.

        Returns:
            A check of the token and its user without I/O on the bus, for a long request to call before each step.
        """
        checks: list[Callable[[], None]] = []
        if token.user is not None:
            client = await self._bus.client()
            # An announcement of the revocation may be late or lost.
            rooms = await (self._sync_in_next_interval(room_ids) if is_poll else self._sync(client, room_ids))
            checks = [partial(token.check_user, access, client, room) for room in rooms]

        def check_access() -> None:
            self.authenticate(request)
            for check in checks:
                check()

        check_access()
        return check_access

    async def _sync(self, client: Client, room_ids: Iterable[str]) -> list[Room]:
        await self._bus.call(client.users())
        return [await self._bus.call(client.room(room_id)) for room_id in room_ids]

    async def _sync_in_next_interval(self, room_ids: Iterable[str]) -> list[Room]:
        arrived_at = time.monotonic()
        await asyncio.sleep(POLL_SYNC_INTERVAL - arrived_at % POLL_SYNC_INTERVAL)
        rooms = [await self._bus.room(room_id) for room_id in room_ids]
        for room in rooms:
            await self._bus.call(sync_logs(room, arrived_at))
        return rooms

    def reject(self, request: web.Request, reason: str) -> web.HTTPError:
        """Count a failed login and return its error.

        Valid secrets are never blocked by this limit: they are too long to guess, and behind a proxy a stranger shares
        an address with every phone.
        """
        if delay := self._failures.acquire_or_delay(address_key(request.remote) or "", time.monotonic()):
            return too_many_requests(f"too many failed logins from this address ({reason})", delay)
        # No Basic challenge: a browser would cache the answer and attach it to requests from other sites.
        return web.HTTPUnauthorized(text=reason, headers={hdrs.WWW_AUTHENTICATE: "Bearer"})

    @contextmanager
    def reserve(self, request: web.Request, token: Token, load: int, *, waiting: bool = False) -> Iterator[None]:
        """Count `load` against the secret's work in flight. Waits have their own limit, so they block no alert."""
        key = (request[_LIMIT_KEY], waiting)
        work = "questions" if waiting else "requests, subscriptions or transfers"
        if self._load[key] + load > MAX_LOAD:
            raise too_many_requests(f"token {token.name!r} has too many {work} in flight", 1)
        self._load[key] += load
        try:
            yield
        finally:
            self._load[key] -= load

    def charge_reads(
        self, request: web.Request, token: Token, rooms: int, advice: str = "keep a subscription open instead"
    ) -> None:
        """Count the rooms that a request starts to read."""
        if delay := self._reads.acquire_or_delay(request[_LIMIT_KEY], time.monotonic(), rooms):
            raise too_many_requests(f"token {token.name!r} polls too often: {advice}", delay)

    async def read_body(self, request: web.Request, limit: int) -> bytes:
        """Read until the body ends or exceeds `limit` bytes, no faster than the secret's rate allows."""
        body = bytearray()
        deadline = time.monotonic() + BODY_TIMEOUT
        while len(body) <= limit and (chunk := await read_chunk(request, deadline)):
            deadline += len(chunk) / MIN_BODY_RATE
            cost = (len(body) + len(chunk)) // BYTES_PER_REQUEST - len(body) // BYTES_PER_REQUEST
            body += chunk
            while cost and (delay := self._requests.acquire_or_delay(request[_LIMIT_KEY], time.monotonic(), cost)):
                deadline += delay
                await asyncio.sleep(delay)
        await self._wait_for_turn(request)
        return bytes(body)

    async def _wait_for_turn(self, request: web.Request) -> None:
        """Call this before parsing, so that a burst of expensive requests cannot occupy the event loop."""
        key = request[_LIMIT_KEY]
        while self._has_overrun(key):  # noqa: ASYNC110 - a rest ends with time
            await asyncio.sleep(MAX_TURN_SECONDS)
        if key not in self._turns:
            self._turns[key] = time.monotonic()
            asyncio.get_running_loop().call_soon(self._end_turn, key)

    def _has_overrun(self, key: str) -> bool:
        return key in self._turns and time.monotonic() - self._turns[key] > MAX_TURN_SECONDS

    def _end_turn(self, key: str) -> None:
        if self._has_overrun(key):
            asyncio.get_running_loop().call_later(REST_SECONDS, self._turns.pop, key)
        else:
            del self._turns[key]


async def read_chunk(request: web.Request, deadline: float = math.inf) -> bytes:
    """Return the next part of the body, or nothing at its end. `deadline` is a time of `time.monotonic`."""
    if request.content.is_eof():
        return request.content.read_nowait()
    try:
        async with asyncio.timeout(min(BODY_TIMEOUT, deadline - time.monotonic())):
            return await request.content.readany()
    except TimeoutError as error:
        raise RequestTimeoutError(f"the body is incomplete after at least {BODY_TIMEOUT:g} s: send it again") from error


def find_token(tokens: TokenStore, request: web.Request) -> Token | None:
    """Return a request's token. A ping's secret works only in a ping URL, and nothing else works there."""
    secret = read_secret(request)
    return tokens.find_by_ping(secret) if PING_SECRET in request.match_info else tokens.find(secret)


def read_secret(request: web.Request) -> str:
    """Return a ping URL's secret, or the token from any of the places in which ntfy and Gotify clients send it."""
    if PING_SECRET in request.match_info:
        return request.match_info[PING_SECRET]
    authorization = request.headers.get(hdrs.AUTHORIZATION, "")
    with suppress(ValueError):
        if not authorization and (encoded := request.query.get("auth") or request.query.get("authorization")):
            authorization = decode_base64(encoded).decode()
        scheme, _, credentials = authorization.strip().partition(" ")
        if scheme.lower() == "bearer":
            return credentials.strip()
        if scheme.lower() == "basic":
            user, _, password = base64.b64decode(credentials).partition(b":")
            return (password or user).decode()
    return request.headers.get("X-Gotify-Key") or request.query.get("token", "")


def too_many_requests(reason: str, delay: float) -> web.HTTPTooManyRequests:
    """Return a 429 that asks the sender to retry after `delay` seconds."""
    seconds = str(math.ceil(delay))
    return web.HTTPTooManyRequests(text=f"{reason}; retry in {seconds} s", headers={hdrs.RETRY_AFTER: seconds})
