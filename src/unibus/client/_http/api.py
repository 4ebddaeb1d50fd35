"""The client of the node's HTTP API: sends signed requests and converts problem details to exceptions.

Every call is idempotent (a node responds to a duplicate record as it did the first time), so after a transient failure
it is signed again and retried, on any node, until the timeout. Two calls are pinned to one node: creating a bus,
because the token belongs to that node, and reading the audit log, because each node has its own. Responses are only
parsed here; callers must verify them.
"""

import asyncio
import logging
import ssl
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager

import aiohttp
from pydantic import ValidationError
from yarl import URL

from unibus._errors import LogRolledBackError, NonceReplayedError, ServerTimeoutError, UnreachableError, WrongBusError
from unibus.client._http.bus_id import uninitialized_node_error
from unibus.client._http.failover import (
    CONNECT_TIMEOUT,
    MIN_LOG_BYTES_PER_SECOND,
    READ_TIMEOUT,
    FailureKind,
    RequestDeadline,
    RetryState,
    classify_failure,
)
from unibus.client._http.line import Line, NodeCaContext, uses_node_ca
from unibus.client._http.nodes import NodePool, parse_urls
from unibus.client._http.session import PrehashedBody, SignedSession, describe_response, read_body
from unibus.crypto.encoding import b64u, dump_json
from unibus.crypto.nkeys import SigningKey
from unibus.errors import NotFoundError, RateLimitedError, UnavailableError, UnibusError, VerificationError
from unibus.errors._remedies import Advice, Remedy
from unibus.model.api.problem import printable
from unibus.model.api.response import Response
from unibus.model.api.schemas import (
    AppendRequest,
    AppendView,
    AuditPage,
    BusView,
    CreateBusRequest,
    HeadView,
    InvitationList,
    JoinRequest,
    JoinView,
    KeysPage,
    LatestPage,
    RecordsPage,
    RemovedNodeView,
    ReplicaCountView,
    RoomsPage,
)
lazy from unibus.model.api.health import Health

DEFAULT_TIMEOUT = 30.0  # seconds per call, including retries; see `RequestDeadline`
WAIT_NOTICE_DELAY = 1.0  # seconds of failover after which the cause is logged
MAX_VIEW_AGE = 5.0  # seconds for which `locate` may reuse the response to `get_bus`
JSON_HEADERS = {"Content-Type": "application/json"}

log = logging.getLogger("unibus.client")
wait_log = logging.getLogger("unibus.client.waits")
"""Logs, at INFO level, why an operation is taking longer than usual."""


class ControlApi:
    """Calls the nodes of one bus with one signing key.

    Requests are unsigned until `bus` is set. From then on, failover skips nodes that serve another bus.

    Args:
        url: One or more node URLs, separated by commas.
        key: The key that signs requests.
        clock: Returns Unix seconds.
        timeout: Seconds per call, including retries.
        tls: The TLS context, or None to trust the system's CAs.
    """

    def __init__(
        self,
        url: str,
        key: SigningKey,
        clock: Callable[[], float],
        timeout: float = DEFAULT_TIMEOUT,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.nodes = NodePool(parse_urls(url))
        self.tls = tls
        self.timeout = timeout
        self._key = key
        self._session = SignedSession(key, clock, timeout, tls)
        self._bus_by_node: dict[URL, str] = {}
        self._audit_node: URL | None = None
        self._unused_view: tuple[URL, BusView, float] | None = None  # node, `get_bus` response, expiry time
        self.bus: str | None = None
        self.public_url: str | None = None
        """The URL that a single node advertises. It is unverified."""
        self.advertised_ca: str | None = None
        """The digest that the node gives for its own CA. It is unverified, even on loopback."""
        self.last_failure: UnibusError | None = None
        """The latest failure since `locate` was called, for a caller that cancels the retries."""

    @property
    def line(self) -> Line:
        """The CA that encrypts requests to an `http://` address of another machine."""
        return self._session.line

    @line.setter
    def line(self, line: Line) -> None:
        self._session.line = line

    @property
    def url(self) -> URL:
        """The current node's URL."""
        return self.nodes.current

    @property
    def has_clock_stepped(self) -> bool:
        """Whether the wall clock has jumped since a node last accepted a signed request."""
        return self._session.has_clock_stepped

    async def open(self) -> None:
        """Open the HTTP session."""
        await self._session.open(self.url)

    def check_open(self) -> None:
        """Fail if the session is closed, so that callers stop retrying."""
        self._session.require_open()

    async def close(self) -> None:
        """Close the HTTP session. Idempotent."""
        await self._session.close()

    @asynccontextmanager
    async def signing_with(self, key: SigningKey) -> AsyncIterator[ControlApi]:
        """Open another session with the same nodes, whose requests `key` signs."""
        api = ControlApi(str(self.url), key, time.time, self.timeout, self.tls)
        api.nodes = self.nodes
        api.line = self.line
        async with self._open_sibling(api):
            yield api

    @asynccontextmanager
    async def on_new_line(self, node: URL) -> AsyncIterator[ControlApi]:
        """Open another session with one node, which starts with whatever CA that node offers."""
        api = ControlApi(str(node), self._key, time.time, self.timeout, self.tls)
        api.line = Line(was_confirmed=self.line.was_confirmed)
        async with self._open_sibling(api):
            yield api

    @asynccontextmanager
    async def _open_sibling(self, api: ControlApi) -> AsyncIterator[None]:
        api.bus = self.bus
        await api.open()
        try:
            yield
        finally:
            await api.close()

    async def get_ca(self, node: URL) -> NodeCaContext | None:
        """Return the node's own CA, or None if the line to this address does not use it."""
        return await self._session.get_ca(node)

    async def get_bus(self) -> BusView:
        """Fetch the bus's public description."""
        node, view = await self._fetch_view()
        self._unused_view = node, view, time.monotonic() + MAX_VIEW_AGE
        return view

    async def locate(self) -> tuple[URL, BusView]:
        """Return a working node and its description of the bus, which includes its NATS address.

        A recent response to `get_bus` is reused only once, so a reconnect always asks again.
        """
        self.last_failure = None
        if self._unused_view is not None:
            node, view, expires_at = self._unused_view
            self._unused_view = None
            if node == self.nodes.current and time.monotonic() < expires_at:
                return node, view
        return await self._fetch_view()

    async def _fetch_view(self) -> tuple[URL, BusView]:
        async def attempt(node: URL, timeout: aiohttp.ClientTimeout | None) -> tuple[URL, BusView]:
            return node, await self._call_node(node, BusView, "GET", URL("/v1/bus"), timeout=timeout)

        node, view = await self._with_failover(attempt, is_read=True)
        if view.bus is not None:
            self._bus_by_node[node] = view.bus
            if self.bus in {None, view.bus}:
                self.nodes.record_peers(node, view.nodes)
        self.nodes.update(view.nodes)
        self.public_url = None if view.nodes else view.public_url
        self.advertised_ca = view.ca
        return node, view

    async def create_bus(self, token: str, record: bytes) -> HeadView:
        """Create the bus, using the bootstrap token of the first configured node."""
        body = CreateBusRequest(record=record.decode("ascii")).model_dump_json().encode()
        headers = {"Authorization": f"Bearer {token}"}
        return await self.call(HeadView, "POST", URL("/v1/bus"), body, headers, pinned_node=self.nodes.configured[0])

    async def get_records(self, log_name: str, after: int, min_sequence: int = 0) -> RecordsPage:
        """Fetch a page of a log.

        Args:
            log_name: The directory or a room log.
            after: Return the records after this sequence number.
            min_sequence: The log's known length. A node that reports less is lagging or dishonest, so other nodes, if
                there are any, are tried until the timeout.

        Raises:
            LogRolledBackError: No node has `min_sequence` records.
        """

        def check(page: RecordsPage) -> None:
            if page.head.sequence < min_sequence:
                raise LogRolledBackError(
                    f"the node's {log_name} log ends at {page.head.sequence}, but {min_sequence} records were verified"
                )

        path = URL(_log_path(log_name, "records")) % {"after": str(after)}
        return await self.call(RecordsPage, "GET", path, check=check, min_response_rate=MIN_LOG_BYTES_PER_SECOND)

    async def append(self, log_name: str, record: bytes, sealed: Mapping[str, bytes]) -> HeadView:
        """Append a record with the sealed keys that it commits to, and warn if a node may not enforce it yet."""
        request = AppendRequest(record=record.decode("ascii"), sealed={user: b64u(key) for user, key in sealed.items()})
        path = URL(_log_path(log_name, "records"))
        view = await self.call(AppendView, "POST", path, request.model_dump_json().encode())
        if view.unconfirmed:
            log.warning(
                "the change is stored, but node %s did not confirm it. If that node is running, whoever lost access "
                "can send through it for 5 s and stay connected for about 20 s, or for as long as it hangs: "
                "run `unibus cluster posture`",
                printable(" and node ".join(view.unconfirmed)),
            )
        return view

    async def get_keys(self, log_name: str, after: int, limit: int) -> KeysPage:
        """Fetch the first `limit` room keys that were sealed to this identity after record `after`."""
        return await self.call(KeysPage, "GET", URL(_log_path(log_name, "keys")) % {"after": after, "limit": limit})

    async def get_latest(self, room: str, after: str) -> LatestPage:
        """Fetch a page with the last frames of the members whose user ids sort after `after`."""
        return await self.call(LatestPage, "GET", URL(f"/v1/rooms/{room}/latest") % {"after": after})

    async def get_invite(self) -> JoinView:
        """Fetch the invite that belongs to this client's signing key."""
        return await self.call(JoinView, "GET", URL("/v1/join"))

    async def join(self, record: bytes) -> HeadView:
        """Redeem the invite that belongs to this client's signing key."""
        body = JoinRequest(record=record.decode("ascii")).model_dump_json().encode()
        return await self.call(HeadView, "POST", URL("/v1/join"), body)

    async def get_audit_log(self, after: int, wait: int) -> AuditPage:
        """Fetch a page of one node's audit log, waiting up to `wait` seconds for a new entry."""
        self._audit_node = self._audit_node or self.nodes.current
        target = URL("/v1/audit") % {"after": str(after), "wait": str(wait)}
        return await self.call(AuditPage, "GET", target, pinned_node=self._audit_node)

    async def get_node_audit_log(self, node: str, after: int) -> AuditPage:
        """Fetch a page of the audit log of `node` from any node. Without a name, that node returns its own log."""
        return await self.call(AuditPage, "GET", URL("/v1/audit") % {"after": str(after), "node": node})

    async def list_rooms(self, after: str, name: str = "", *, former: bool = False) -> RoomsPage:
        """Fetch a page of the ids of this identity's accepted rooms.

        `name` restricts the page to rooms with that name. `former` includes rooms that this identity is no longer in.
        """
        query = {key: value for key, value in (("after", after), ("name", name), ("former", former and "1")) if value}
        return await self.call(RoomsPage, "GET", URL("/v1/rooms") % query)

    async def list_invitations(self) -> InvitationList:
        """Fetch the records of this identity's unanswered invitations."""
        return await self.call(InvitationList, "GET", URL("/v1/invitations"))

    async def get_health(self, node: URL) -> Health:
        """Fetch one node's full health report, without retries or failover."""
        return await self._call_node(node, Health, "GET", URL("/v1/health"), timeout=None)

    async def set_replicas(self, replicas: int) -> None:
        """Raise the cluster's replica count. Requires the admin role."""
        await self.call(ReplicaCountView, "POST", URL("/v1/cluster/replicas"), dump_json({"replicas": replicas}))

    async def remove_peer(self, node: str) -> None:
        """Remove a permanently lost node from the cluster. Requires the admin role."""
        await self.call(RemovedNodeView, "POST", URL("/v1/cluster/remove"), dump_json({"node": node}))

    async def delete(self, path: URL) -> None:
        """Delete a resource. A 404 counts as success if an earlier attempt may have deleted it."""
        maybe_deleted = False

        async def attempt(node: URL, timeout: aiohttp.ClientTimeout | None) -> None:
            nonlocal maybe_deleted
            try:
                async with self._session.request(node, "DELETE", path, bus=self.bus, timeout=timeout):
                    pass
            except NotFoundError:
                if not maybe_deleted:
                    raise
            except UnreachableError, ServerTimeoutError:
                maybe_deleted = True
                raise

        await self._with_failover(attempt)

    async def call[Model: Response](
        self,
        model: type[Model],
        method: str,
        path: URL,
        body: bytes = b"",
        headers: Mapping[str, str] | None = None,
        *,
        check: Callable[[Model], None] = lambda _: None,
        pinned_node: URL | None = None,
        min_response_rate: int | None = None,
    ) -> Model:
        """Send a request with retries and failover, and parse the response as `model`.

        An error raised by `check` counts as a failure of the responding node. `pinned_node` disables failover.
        `min_response_rate` admits a slower response than usual, in bytes per second.
        """
        deadline = RequestDeadline(self.timeout, len(body), min_response_rate)

        async def attempt(node: URL, timeout: aiohttp.ClientTimeout | None) -> Model:
            is_reported = False

            def on_received(size: int) -> None:
                nonlocal is_reported
                deadline.extend(size)
                if min_response_rate and deadline.is_slow and not is_reported:
                    is_reported = True
                    wait_log.info("the response from %s is arriving slowly", node)

            try:
                response = await self._call_node(
                    node, model, method, path, body, headers or {}, timeout=timeout, on_received=on_received
                )
            finally:
                if min_response_rate and deadline.is_slow:
                    self.nodes.demote(node)  # the node may be trickling, and would then delay every later call too
            check(response)
            return response

        return await self._with_failover(attempt, pinned_node, deadline, is_read=method == "GET")

    @asynccontextmanager
    async def stream(
        self,
        method: str,
        path: URL,
        body: bytes = b"",
        headers: Mapping[str, str] | None = None,
        *,
        timeout: aiohttp.ClientTimeout | None = None,
        prehashed: PrehashedBody | None = None,
    ) -> AsyncGenerator[aiohttp.ClientResponse]:
        """Send one request to the current node, without retries, and yield the streaming response.

        If the node fails, the next request goes to another one. See `SignedSession.request` for the arguments.
        """
        node = self.nodes.current
        try:
            await self._verify_node(node)
            request = self._session.request(
                node, method, path, body, headers, bus=self.bus, timeout=timeout, prehashed=prehashed
            )
            async with request as response:
                yield response
        except UnibusError as error:
            if classify_failure(error) is not FailureKind.FINAL:
                self.nodes.demote(node)
            raise

    def is_resumable(self, error: UnibusError) -> bool:
        """Return whether a transfer should be resumed after `error`."""
        transient = isinstance(error, UnreachableError | NonceReplayedError | RateLimitedError)
        return transient or (self.nodes.can_fail_over and isinstance(error, UnavailableError))

    async def _with_failover[T](
        self,
        attempt: Callable[[URL, aiohttp.ClientTimeout | None], Awaitable[T]],
        pinned_node: URL | None = None,
        deadline: RequestDeadline | None = None,
        *,
        is_read: bool = False,
    ) -> T:
        nodes = self.nodes if pinned_node is None else NodePool([pinned_node])
        retries = RetryState(nodes, is_read=is_read)
        deadline = deadline or RequestDeadline(self.timeout)
        try:
            async with deadline.timeout:
                while True:
                    self._session.require_open()
                    node = nodes.current
                    timeout = deadline.socket_timeouts(nodes, retries.timeout_factor)
                    deadline.start_attempt()
                    try:
                        await self._verify_node(node)
                        return await self._attempt(attempt, node, timeout)
                    except UnibusError as error:
                        delay = retries.record_failure(node, error)
                        self.last_failure = retries.best_error
                        remaining = deadline.remaining
                        if delay is None or delay > remaining:
                            raise (retries.best_error or error) from None
                        if nodes.can_fail_over:
                            log.info("request to %s failed: %s (%s)", node, error.message, error.code)
                            if delay and self.timeout - remaining + delay > WAIT_NOTICE_DELAY:
                                wait_log.info("%s", (retries.best_error or error).message)
                    await asyncio.sleep(delay)
        except TimeoutError:
            raise retries.best_error or UnreachableError(
                Advice(f"request to {nodes.current} timed out after {self.timeout:g} s", Remedy.CHECK_NETWORK)
            ) from None

    async def _attempt[T](
        self,
        attempt: Callable[[URL, aiohttp.ClientTimeout | None], Awaitable[T]],
        node: URL,
        timeout: aiohttp.ClientTimeout | None,
    ) -> T:
        """Make one attempt, and distinguish a node that is being restored from a node that serves another bus."""
        try:
            return await attempt(node, timeout)
        except WrongBusError as error:
            if self.nodes.can_fail_over:
                self._bus_by_node.pop(node, None)  # `_verify_node` asks for the node's bus again in the next round
                raise UnreachableError(f"{node}: {error.message}") from error
            view = await self._call_node(node, BusView, "GET", URL("/v1/bus"), timeout=timeout, signed=False)
            if view.bus is None:
                raise uninitialized_node_error(node) from error
            if view.bus != self.bus:
                raise
        return await attempt(node, timeout)  # the restore has just finished

    async def _verify_node(self, node: URL) -> None:
        """Check with an unsigned request that a failover candidate serves this bus, before anything is signed."""
        if self.bus is None or not self.nodes.can_fail_over or self._bus_by_node.get(node) == self.bus:
            return
        if uses_node_ca(node):  # a line keeps its first CA, which must not be that of another bus's node
            try:
                async with self.on_new_line(node) as api:
                    await api._require_bus(node, self.bus)  # noqa: SLF001 - same class
            except UnibusError as error:
                raise self.line.soften(error) from error.__cause__
        else:
            await self._require_bus(node, self.bus)
        self._bus_by_node[node] = self.bus

    async def _require_bus(self, node: URL, bus: str) -> None:
        timeout = aiohttp.ClientTimeout(sock_connect=CONNECT_TIMEOUT, sock_read=READ_TIMEOUT)
        try:
            view = await self._call_node(node, BusView, "GET", URL("/v1/bus"), timeout=timeout, signed=False)
            if view.bus is None:
                raise uninitialized_node_error(node)
            bus_id: str | None = view.bus
        except UnibusError as error:
            if classify_failure(error) is not FailureKind.FINAL:
                raise
            bus_id = None
        if bus_id != bus:
            raise WrongBusError(f"{node} does not serve the bus {bus[:12]}…; check the URL")

    async def _call_node[Model: Response](
        self,
        node: URL,
        model: type[Model],
        method: str,
        path: URL,
        body: bytes = b"",
        extra_headers: Mapping[str, str] | None = None,
        *,
        timeout: aiohttp.ClientTimeout | None,
        signed: bool = True,
        on_received: Callable[[int], None] = lambda _: None,
    ) -> Model:
        headers = {**(extra_headers or {}), **JSON_HEADERS} if body else extra_headers
        bus = self.bus if signed else None
        async with self._session.request(node, method, path, body, headers, bus=bus, timeout=timeout) as response:
            content = await read_body(response, on_received)
            if response.headers.get("Connection", "").lower() == "close":
                self.nodes.demote(node)  # the node is shutting down
        try:
            return model.model_validate_json(content)
        except ValidationError as error:
            if response.content_type == "text/html":  # a web site that responds to every path
                raise VerificationError(describe_response(response)) from error
            raise VerificationError(
                f"invalid response from {path}: expected a {model.__name__}; is it a unibus node?"
            ) from error


def _log_path(log_name: str, resource: str) -> str:
    kind, _, room = log_name.partition("/")
    return f"/v1/rooms/{room}/{resource}" if kind == "room" else f"/v1/directory/{resource}"
