"""The control plane client: sends signed HTTP requests and converts problem details to exceptions.

Every call is idempotent (a node responds to a duplicate record as it did the first time), so after a transient failure
it is signed again and retried, on any node, until the timeout. Two calls are pinned to one node: creating a bus,
because the token belongs to that node, and reading the audit log, because each node has its own. Responses are only
parsed here; callers must verify them.
"""

import asyncio
import logging
import ssl
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from typing import TypeVar

import aiohttp
from pydantic import ValidationError
from yarl import URL

from unibus.client._backoff import PASSING, waits
from unibus.client._http.exchange import Exchange, NamedBody, read_whole
from unibus.client._http.failover import ANSWER_SECONDS, CONNECT_SECONDS, Trying, Verdict, verdict
from unibus.client._http.nodes import Nodes, parse_urls
from unibus.client._http.served import served_bus
from unibus.crypto.encoding import b64u, dump_json
from unibus.crypto.nkeys import SigningKey
from unibus.errors import (
    LogRolledBackError,
    NonceReplayedError,
    NotFoundError,
    RateLimitedError,
    ServerTimeoutError,
    UnibusError,
    UnreachableError,
    VerificationError,
    WrongBusError,
)
from unibus.model.bodies import Strict
from unibus.model.wire import (
    AppendRequest,
    AuditPage,
    BusView,
    FoundRequest,
    HeadView,
    JoinRequest,
    JoinView,
    KeysPage,
    NodeName,
    RecordsPage,
    Replicas,
    RoomsPage,
)

DEADLINE = 30.0  # seconds per call, including retries
NOTICED = 1.0  # seconds of failover after which the cause is logged
Model = TypeVar("Model", bound=Strict)
T = TypeVar("T")

log = logging.getLogger("unibus.client")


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
        deadline: float = DEADLINE,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.nodes = Nodes(parse_urls(url))
        self.tls = tls
        self._deadline = deadline
        self._exchange = Exchange(key, clock, deadline, tls)
        self._serves: dict[URL, str] = {}
        self._audited: URL | None = None
        self.bus: str | None = None

    @property
    def url(self) -> URL:
        """The current node's URL."""
        return self.nodes.current

    async def open(self) -> None:
        """Open the HTTP session."""
        await self._exchange.open()

    def opened(self) -> None:
        """Fail if the session is closed, so that callers stop retrying."""
        self._exchange.opened()

    async def close(self) -> None:
        """Close the HTTP session. Idempotent."""
        await self._exchange.close()

    async def bus_view(self) -> BusView:
        """Fetch the bus's public description."""
        _, view = await self.locate()
        return view

    async def locate(self) -> tuple[URL, BusView]:
        """Return a working node and its description of the bus, which includes its NATS address."""

        async def attempt(node: URL, limits: aiohttp.ClientTimeout | None) -> tuple[URL, BusView]:
            return node, await self._once(node, BusView, "GET", URL("/v1/bus"), limits=limits)

        node, view = await self._anywhere(attempt)
        if view.bus is not None:
            self._serves[node] = view.bus
        self.nodes.learn(view.nodes)
        return node, view

    async def found(self, token: str, record: bytes) -> HeadView:
        """Create the bus, using the bootstrap token of the first configured node."""
        body = FoundRequest(record=record.decode("ascii")).model_dump_json().encode()
        headers = {"Authorization": f"Bearer {token}"}
        return await self.call(HeadView, "POST", URL("/v1/bus"), body, headers, only=self.nodes.given[0])

    async def records(self, log_name: str, after: int, known: int = 0) -> RecordsPage:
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
            if page.head.sequence < known:
                raise LogRolledBackError(
                    f"the server's {log_name} log ends at {page.head.sequence}, but {known} records were verified"
                )

        return await self.call(RecordsPage, "GET", URL(_path(log_name, "records")) % {"after": str(after)}, check=check)

    async def append(self, log_name: str, record: bytes, sealed: Mapping[str, bytes]) -> HeadView:
        """Append a record with the sealed keys that it commits to."""
        sent = AppendRequest(record=record.decode("ascii"), sealed={user: b64u(key) for user, key in sealed.items()})
        return await self.call(HeadView, "POST", URL(_path(log_name, "records")), sent.model_dump_json().encode())

    async def keys(self, log_name: str, after: int) -> KeysPage:
        """Fetch the room keys that were sealed to this identity after record `after`."""
        return await self.call(KeysPage, "GET", URL(_path(log_name, "keys")) % {"after": str(after)})

    async def invitation(self) -> JoinView:
        """Fetch the invite that belongs to this client's signing key."""
        return await self.call(JoinView, "GET", URL("/v1/join"))

    async def join(self, record: bytes) -> HeadView:
        """Redeem the invite that belongs to this client's signing key."""
        body = JoinRequest(record=record.decode("ascii")).model_dump_json().encode()
        return await self.call(HeadView, "POST", URL("/v1/join"), body)

    async def audit(self, after: int, wait: int) -> AuditPage:
        """Fetch a page of one node's audit log, waiting up to `wait` seconds for a new entry."""
        self._audited = self._audited or self.nodes.current
        target = URL("/v1/audit") % {"after": str(after), "wait": str(wait)}
        return await self.call(AuditPage, "GET", target, only=self._audited)

    async def rooms(self, after: str) -> RoomsPage:
        """Fetch a page of this identity's room ids."""
        return await self.call(RoomsPage, "GET", URL("/v1/rooms") % ({"after": after} if after else {}))

    async def keep_on(self, replicas: int) -> None:
        """Raise the cluster's replica count. Requires the admin role."""
        await self.call(Replicas, "POST", URL("/v1/cluster/replicas"), dump_json({"replicas": replicas}))

    async def give_up(self, node: str) -> None:
        """Remove a permanently lost node from the cluster. Requires the admin role."""
        await self.call(NodeName, "POST", URL("/v1/cluster/remove"), dump_json({"node": node}))

    async def remove(self, path: URL) -> None:
        """Delete a resource. A 404 counts as success if an earlier attempt may have deleted it."""
        unsure = False

        async def attempt(node: URL, limits: aiohttp.ClientTimeout | None) -> None:
            nonlocal unsure
            try:
                async with self._exchange.ask(node, "DELETE", path, bus=self.bus, patience=limits):
                    pass
            except NotFoundError:
                if not unsure:
                    raise
            except (UnreachableError, ServerTimeoutError):
                unsure = True
                raise

        await self._anywhere(attempt)

    async def call(
        self,
        model: type[Model],
        method: str,
        path: URL,
        body: bytes = b"",
        headers: Mapping[str, str] | None = None,
        *,
        check: Callable[[Model], None] = lambda _: None,
        only: URL | None = None,
    ) -> Model:
        """Send a request with retries and failover, and parse the response as `model`.

        An error raised by `check` counts as a failure of the responding node. `pinned_node` disables failover.
        """

        async def attempt(node: URL, limits: aiohttp.ClientTimeout | None) -> Model:
            answer = await self._once(node, model, method, path, body, headers or {}, limits=limits)
            check(answer)
            return answer

        return await self._anywhere(attempt, only)

    @asynccontextmanager
    async def exchange(
        self,
        method: str,
        path: URL,
        body: bytes = b"",
        headers: Mapping[str, str] | None = None,
        *,
        patience: aiohttp.ClientTimeout | None = None,
        named: NamedBody | None = None,
    ) -> AsyncGenerator[aiohttp.ClientResponse, None]:
        """Send one request to the current node, without retries, and yield the streaming response.

        If the node fails, the next request goes to another one. See `SignedSession.request` for the arguments.
        """
        node = self.nodes.current
        try:
            await self._meet(node)
            asked = self._exchange.ask(node, method, path, body, headers, bus=self.bus, patience=patience, named=named)
            async with asked as response:
                yield response
        except UnibusError as error:
            if verdict(error) is not Verdict.FINAL:
                self.nodes.leave(node)
            raise

    def may_go_on(self, error: UnibusError) -> bool:
        """Return whether a transfer should be resumed after `error`."""
        passing = isinstance(error, UnreachableError | NonceReplayedError | RateLimitedError)
        return passing or (self.nodes.several and error.status in PASSING)

    async def _anywhere(
        self, attempt: Callable[[URL, aiohttp.ClientTimeout | None], Awaitable[T]], only: URL | None = None
    ) -> T:
        nodes = self.nodes if only is None else Nodes([only])
        trying = Trying(nodes)
        try:
            async with asyncio.timeout(self._deadline) as deadline:
                while True:
                    self._exchange.opened()
                    node, limits = nodes.current, None
                    if nodes.several:
                        limits = aiohttp.ClientTimeout(
                            sock_connect=CONNECT_SECONDS * trying.patience, sock_read=ANSWER_SECONDS * trying.patience
                        )
                    try:
                        await self._meet(node)
                        return await attempt(node, limits)
                    except UnibusError as error:
                        pause = trying.failed(node, error)
                        left = (deadline.when() or 0) - asyncio.get_running_loop().time()
                        if pause is None or pause > left:
                            raise (trying.told or error) from None
                        if nodes.several:
                            log.info("request to %s failed: %s (%s)", node, error.message, error.code)
                            if pause and self._deadline - left + pause > NOTICED:
                                waits.info("%s", (trying.told or error).message)
                    await asyncio.sleep(pause)
        except TimeoutError:
            raise trying.told or UnreachableError(
                f"request to {nodes.current} timed out after {self._deadline:g} s"
            ) from None

    async def _meet(self, node: URL) -> None:
        """Check with an unsigned request that a failover candidate serves this bus, before anything is signed."""
        if self.bus is None or not self.nodes.several or self._serves.get(node) == self.bus:
            return
        limits = aiohttp.ClientTimeout(sock_connect=CONNECT_SECONDS, sock_read=ANSWER_SECONDS)
        try:
            view = await self._once(node, BusView, "GET", URL("/v1/bus"), limits=limits, signed=False)
            served: str | None = served_bus(view)
        except UnibusError as error:
            if verdict(error) is not Verdict.FINAL:
                raise
            served = None
        if served != self.bus:
            raise WrongBusError(f"{node} does not serve the bus {self.bus[:12]}…; check the URL")
        self._serves[node] = served

    async def _once(
        self,
        node: URL,
        model: type[Model],
        method: str,
        path: URL,
        body: bytes = b"",
        extra: Mapping[str, str] | None = None,
        *,
        limits: aiohttp.ClientTimeout | None,
        signed: bool = True,
    ) -> Model:
        headers = {**(extra or {}), "Content-Type": "application/json"} if body else extra
        bus = self.bus if signed else None
        async with self._exchange.ask(node, method, path, body, headers, bus=bus, patience=limits) as response:
            answer = await read_whole(response)
            if response.headers.get("Connection", "").lower() == "close":
                self.nodes.leave(node)  # the node is shutting down
        try:
            return model.model_validate_json(answer)
        except ValidationError as error:
            raise VerificationError(f"invalid response from {path}: expected a {model.__name__}") from error


def _path(log_name: str, what: str) -> str:
    kind, _, room = log_name.partition("/")
    return f"/v1/rooms/{room}/{what}" if kind == "room" else f"/v1/directory/{what}"
