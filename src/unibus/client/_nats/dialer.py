"""Chooses between a node's NATS port and the WebSocket on its HTTP port.

The preferred address gets a head start, as in Happy Eyeballs (RFC 8305). A cleartext address never follows an encrypted
one, so blocking a port cannot downgrade a connection.
"""

import asyncio
import ssl
import time
from collections.abc import Callable, Coroutine, Sequence, Set
from typing import Any, NamedTuple

from nats.errors import Error as NatsError
from yarl import URL

from unibus._errors import TlsDowngradedError, advice_of, describe_errno
from unibus._util.addresses import RELAY_PATH, host_port, try_parse_url
from unibus._util.proxy import proxy_for
from unibus._util.tasks import cancel_tasks
from unibus.client._http.api import ControlApi
from unibus.client._http.line import NodeCaContext
from unibus.client._http.nodes import endpoint_url
from unibus.client._http.tls import create_tls_context
from unibus.client._logs.follower import LogFollower
from unibus.client._nats.connection import BrokerConnection
from unibus.client._state.flusher import StateFlusher
from unibus.errors import VerificationError
from unibus.model.api.problem import printable
from unibus.model.api.schemas import BusView

FALLBACK_DELAY = 1.0
"""Seconds of silence after which the next address is tried too."""
_CLEANUP_TIMEOUT = 0.25  # nats-py hangs when it is closed during a TLS handshake
_AUTH_TIMEOUT_MESSAGE = "authentication timeout"  # nats-server's error when the auth callout does not reply in time


class NatsAddress(NamedTuple):
    """A NATS URL, with the TLS context and the forward proxy to use for it."""

    url: str
    tls: ssl.SSLContext | None = None
    proxy: URL | None = None

    @property
    def is_websocket(self) -> bool:
        """Whether this is the relay on the HTTP port."""
        return self.url.startswith("ws")

    def __str__(self) -> str:
        return self.url if self.proxy is None else f"{self.url} through the proxy {self.proxy.origin()}"


def nats_addresses(
    node: URL,
    view: BusView,
    tls: ssl.SSLContext | None,
    *,
    node_ca: NodeCaContext | None = None,
    allow_plaintext: bool = False,
    prefer_websocket: bool = False,
) -> list[NatsAddress]:
    """Return the acceptable NATS addresses of a node, in the order in which to try them.

    `node_ca` is given if that CA encrypts the line to an `http://` address.

    Raises:
        TlsDowngradedError: A node that is reached with TLS offers NATS only in cleartext.
        VerificationError: The advertised host is invalid.
    """
    https = node.scheme == "https" or node_ca is not None
    direct = host_port(view.nats_host or node.host or "", view.nats_port)
    if (parsed := try_parse_url(f"nats://{direct}")) is None or parsed.port != view.nats_port or "@" in direct:
        raise VerificationError(f"the node advertises NATS at {direct!r}; its operator must correct --nats-advertise")
    if tls is None and (node.scheme == "https" or view.nats_tls):
        tls = create_tls_context()
    addresses = []
    if view.nats_tls:
        addresses.append(NatsAddress(f"tls://{direct}", tls))
    elif allow_plaintext or not https:
        addresses.append(NatsAddress(f"nats://{direct}"))
    if view.nats_relay and (https or not view.nats_tls):
        url = endpoint_url(node, URL(RELAY_PATH)).with_scheme("wss" if https else "ws").with_port(node.port)
        proxy = proxy_for(node)
        addresses.append(NatsAddress(str(url), (node_ca or tls) if https else None, proxy))
        if (prefer_websocket or proxy is not None) and https == view.nats_tls:
            addresses.reverse()
    if not addresses:
        raise TlsDowngradedError(
            f"the node offers NATS only at {direct}, without TLS; "
            "ask its operator to start it with --nats-relay on, or with --tls-cert"
        )
    return addresses


class BrokerLocator:
    """Finds the NATS addresses of the current node. `node` is the node that `locate` last found."""

    def __init__(self, api: ControlApi, follower: LogFollower, flusher: StateFlusher, *, allow_plaintext: bool) -> None:
        self._api = api
        self._follower = follower
        self._flusher = flusher
        self._allow_plaintext = allow_plaintext
        self.node = api.nodes.current

    @property
    def node_count(self) -> int:
        """The number of known nodes."""
        return len(self._api.nodes)

    def describe_delay(self) -> str:
        """Return why the latest call of `locate` has not finished."""
        error = self._api.last_failure
        return "the node's HTTP port is not responding" if error is None else advice_of(error).failure

    async def locate(self) -> list[NatsAddress]:
        """Return the node's NATS addresses, with the preferred address first.

        Also tell the log follower whether announcements from these addresses are authenticated as strongly as HTTP
        responses, so that the follower may use the records in the announcements.
        """
        self.node, view = await self._api.locate()
        node_ca = await self._api.get_ca(self.node)
        addresses = nats_addresses(
            self.node,
            view,
            self._api.tls,
            node_ca=node_ca,
            allow_plaintext=self._allow_plaintext,
            prefer_websocket=self._flusher.trust_store.prefers_websocket(time.time()),
        )
        encrypted = all(address.tls is not None for address in addresses)
        is_http_plain = self.node.scheme == "http" and node_ca is None
        self._follower.accepts_records = view.nats_private and (encrypted or is_http_plain)
        return addresses

    def demote_node(self) -> None:
        """Make `locate` prefer another node, if there is one."""
        self._api.nodes.demote(self.node)

    def record_fallback(self, address: NatsAddress) -> None:
        """Remember that `address` worked although it was not the preferred one."""
        self._flusher.trust_store.record_fallback(time.time(), websocket=address.is_websocket)
        self._flusher.mark_dirty()


class Dialer:
    """One attempt to connect to a node. `connect` takes an address and the `on_challenge` of `open_connection`."""

    def __init__(
        self, connect: Callable[[NatsAddress, Callable[[], None]], Coroutine[Any, Any, BrokerConnection]]
    ) -> None:
        self._connect = connect
        self._errors: dict[NatsAddress, Exception] = {}
        self._challenged: set[NatsAddress] = set()

    @property
    def failure(self) -> str:
        """Every address that was tried and why it failed. Also valid after `dial` was cancelled."""
        return "; ".join(describe_failure(address, error) for address, error in self._errors.items())

    async def dial(self, addresses: Sequence[NatsAddress]) -> tuple[NatsAddress, BrokerConnection]:
        """Return the first connection that logs in, or raise an error of `open_connection`."""
        untried = list(addresses)
        running: dict[asyncio.Task[BrokerConnection], NatsAddress] = {}
        try:
            while untried or running:
                # A nats-server that has sent its nonce is reachable but busy, and a second login would add to its load.
                if untried and self._challenged.isdisjoint(running.values()):
                    address = untried.pop(0)
                    self._errors[address] = TimeoutError()
                    running[asyncio.create_task(self._attempt(address), name="nats dial")] = address
                done, _ = await asyncio.wait(running, timeout=FALLBACK_DELAY, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    address = running[task]
                    try:
                        connection = task.result()
                    except (NatsError, OSError, VerificationError) as error:
                        self._errors[running.pop(task)] = error
                        if address in self._challenged and is_overload_error(error):
                            raise
                    else:
                        await _abandon(running.keys() - {task})
                        running.clear()  # only now, so that a cancellation above closes `connection` too
                        return address, connection
        finally:
            await _abandon(running.keys())
        # The caller stops reconnecting after a verification error, and does not check for a revocation after a timeout.
        # Raise either kind of error only if no address failed in another way.
        raise min(
            self._errors.values(), key=lambda error: (isinstance(error, VerificationError), is_overload_error(error))
        )

    async def _attempt(self, address: NatsAddress) -> BrokerConnection:
        connection = await self._connect(address, lambda: self._challenged.add(address))
        if (task := asyncio.current_task()) and task.cancelling():  # nats-py swallowed the cancellation
            await connection.close()
            raise asyncio.CancelledError
        # A node's nats-server always sends a nonce. Behind port forwarding, the advertised port may lead to an
        # unrelated nats-server.
        if "nonce" not in connection.nats.server_info:
            await connection.close()
            raise ConnectionError("this nats-server does not belong to a bus; check the node's --nats-advertise")
        return connection


async def _abandon(attempts: Set[asyncio.Task[BrokerConnection]]) -> None:
    """Cancel connection attempts, and close the connections of those that have succeeded."""
    await cancel_tasks(*attempts, retry_interval=_CLEANUP_TIMEOUT)
    for attempt in attempts:
        if not attempt.cancelled() and attempt.exception() is None:
            await attempt.result().close()


def describe_failure(address: NatsAddress, error: Exception) -> str:
    """Name an address and the reason why connecting to it failed."""
    if isinstance(error, ssl.SSLError):
        cause = "the TLS handshake failed"
    elif isinstance(error, TimeoutError):
        cause = "timed out"
    elif isinstance(error, OSError):
        cause = describe_errno(error) or "connection closed"
    else:
        cause = str(error).removeprefix("nats: ")
    return printable(f"cannot connect to {address}: {cause}")


def is_overload_error(error: Exception) -> bool:
    """Return whether a connection attempt timed out before it was authenticated.

    A timeout does not suggest that this identity has lost access, and checking the identity's access over HTTP would
    add load during a reconnect storm.
    """
    return isinstance(error, TimeoutError) or _AUTH_TIMEOUT_MESSAGE in str(error).lower()
