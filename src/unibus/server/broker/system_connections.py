"""The daemon's own connections to nats-server, one per account. Every request has a timeout.

A broken connection ends the session, because a nats-server that the daemon cannot control could keep a removed member
connected. The AUTH connection and the ingest service's connections reconnect instead, because clients can overload
them. Nobody can log in while the AUTH connection is down.
"""

import asyncio
import contextlib
import json
import math
import re
import ssl
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

import nats.errors
from nats.aio.client import Client
from nats.js.errors import APIError
from pydantic import BaseModel, ValidationError
from structlog.typing import FilteringBoundLogger

from unibus._errors import BrokerUnavailableError
from unibus._transport import nats_compat
from unibus._util.tasks import cancel_tasks
from unibus.crypto.encoding import dump_json
from unibus.crypto.nkeys import SigningKey
from unibus.server.broker.lost_replies import wait_for_reply
from unibus.server.broker.scan_deadlines import ScanDeadlines
from unibus.server.broker.settings.keys import BrokerKeys, nonce_signer
from unibus.server.services.limits.log_throttle import LogBudget
from unibus.server.store.jetstream import JetStream

JETSTREAM_TIMEOUT = 5.0
SYSTEM_TIMEOUT = 2.0
"""Seconds to wait for a system request. Short, because such requests need no disk and revocations wait for them."""
_PING_INTERVAL = 5
_RETRY_INTERVAL = 0.01
_HANDSHAKE_RETRIES = 2
_MAX_CONCURRENT_KICKS = 32
_MAX_ERRORS_PER_HOUR = 60
"""Errors that are logged per hour for each connection. Limited because members can provoke connection errors."""
_MAX_ERROR_LENGTH = 300
"""Characters of a connection error that are logged."""
_NOT_RESPONDING = "nats-server is not responding"

Deadline = contextlib.AbstractAsyncContextManager[asyncio.Timeout]


class _Response[M](BaseModel):
    """nats-server's response to a system request."""

    data: M


@dataclass(frozen=True)
class SessionJetStream(JetStream):
    """A JetStream client that turns every failure into BrokerUnavailableError, and fails fast once `lost` is set.

    Attributes:
        start_deadline: Limits each request in place of `timeout`.
        is_idle: Lets a request fail with `ReplyLostError` before its deadline.
    """

    lost: asyncio.Future[str]
    start_deadline: Callable[[], Deadline] | None = None
    is_idle: Callable[[], Awaitable[bool]] | None = None

    async def _run[T](self, operation: Callable[[], Awaitable[T]]) -> T:
        send = super()._run

        def run_once() -> Awaitable[T]:
            return wait_for_reply(send(operation), self.is_idle) if self.is_idle else send(operation)

        deadline = self.start_deadline() if self.start_deadline else asyncio.timeout(self.timeout)
        return await _run_request(run_once, self.lost, deadline)


@dataclass(frozen=True, slots=True)
class SystemConnections:
    """Connections to the accounts CORE, AUTH and SYS.

    Attributes:
        lost: Resolves to the reason when any connection closes permanently.
        min_scan_timeout: The least number of seconds to wait for a request that may read much of the store. Only a
            standalone node sets it: any other nats-server may lose a request in an election.
        scan_deadlines: Lets a cluster wait longer for those requests, while a node is reading.
    """

    core: nats_compat.HardenedClient
    auth: nats_compat.HardenedClient
    system: Client
    lost: asyncio.Future[str]
    _closed: tuple[asyncio.Event, ...]
    min_scan_timeout: float = 0.0
    scan_deadlines: ScanDeadlines = field(default_factory=ScanDeadlines)

    @classmethod
    async def connect(
        cls,
        address: str,
        keys: BrokerKeys,
        log: FilteringBoundLogger,
        tls: ssl.SSLContext | None = None,
        hint: str = "",
    ) -> SystemConnections:
        """Connect to all three accounts.

        Raises:
            BrokerUnavailableError: A connection failed. `hint` is appended to the message.
        """
        lost: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        connections: list[tuple[nats_compat.HardenedClient, asyncio.Event]] = []
        try:
            for key in (keys.core, keys.auth, keys.system):
                connections.append(await _connect(address, key, lost, log, tls))
        except (OSError, TimeoutError, nats.errors.Error) as error:
            for client, _ in connections:
                await nats_compat.close(client)
            raise BrokerUnavailableError(f"the daemon cannot log in to nats-server ({error}){hint}") from error
        (core, auth, system), closed = zip(*connections, strict=True)
        auth.enable_reconnect()
        return cls(core, auth, system, lost, closed)

    async def close(self) -> None:
        """Close all three connections, even if nats-server is gone."""
        if not self.lost.done():
            self.lost.cancel()
        # close() does not wait for a connection that nats-py is already closing, and can hang on one that breaks during
        # the call.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(nats_compat.CLOSE_TIMEOUT):
                for client in (self.core, self.auth, self.system):
                    await client.close()
                for closed in self._closed:
                    await closed.wait()

    def set_tls(self, tls: ssl.SSLContext | None) -> None:
        """Use `tls` for reconnects, after the server's certificate was renewed."""
        self.auth.options["tls"] = tls  # the only connection that reconnects

    @property
    def js(self) -> SessionJetStream:
        """The JetStream client of the CORE account."""
        return SessionJetStream(self.core, JETSTREAM_TIMEOUT, self.lost)

    def scan_timeout(self, seconds: float) -> float:
        """Return the timeout for a request that may read much of the store, which is at least `seconds`."""
        return max(seconds, self.min_scan_timeout)

    def scan_deadline(self, seconds: float) -> Deadline:
        """Like `asyncio.timeout`, for a block that may wait for a long read of the store."""
        return self.scan_deadlines.timeout(self.scan_timeout(seconds))

    def scan_js(self, seconds: float | None = None) -> SessionJetStream:
        """Like `js`, for requests that may read much of the store. nats-server cannot cancel such a read."""
        start_deadline = partial(self.scan_deadline, seconds or JETSTREAM_TIMEOUT)
        is_idle = self._is_jetstream_idle if self.min_scan_timeout else None
        return SessionJetStream(self.core, math.inf, self.lost, start_deadline, is_idle)

    async def _is_jetstream_idle(self) -> bool:
        """Return whether a standalone nats-server has certainly finished all JetStream requests that were sent so far.

        nats-server counts a request as in flight from the moment that it is queued until its handler returns. In a
        cluster, the work would continue after that.
        """
        try:
            await self.whoami(self.core)  # nats-server reads a connection in order, so earlier requests are now counted
            response = await self.request_system(f"{self.server_id}.STATSZ")
        except BrokerUnavailableError:
            return False
        match response:
            case {"statsz": {"jetstream": {"stats": {"api": dict(counters)}}}}:
                return not counters.get("inflight")  # nats-server omits a count of zero
            case _:
                return False

    @property
    def system_js(self) -> SessionJetStream:
        """The JetStream client of the system account, for cluster administration."""
        return SessionJetStream(self.system, SYSTEM_TIMEOUT, self.lost)

    async def whoami(self, client: Client) -> dict[str, object]:
        """Return nats-server's USER.INFO for a connection: the connection's account and the `server_id`."""
        return await self._request_json(client, "$SYS.REQ.USER.INFO", None)

    @property
    def server_id(self) -> str:
        """nats-server's id (`N…`)."""
        return str(self.core.server_info["server_id"])

    @property
    def server_xkey(self) -> str:
        """nats-server's curve key (`X…`)."""
        return str(self.auth.server_info.get("xkey", ""))

    async def unless_lost[T](self, request: Awaitable[T]) -> T:
        """Await a request, but fail as soon as a connection is lost. nats-py would wait for the request's timeout.

        Raises:
            TimeoutError: A connection broke.
        """
        return await _unless_lost(request, self.lost)

    async def request_system(self, target: str, body: object = None) -> dict[str, object]:
        """Send a system request, such as `<id>.VARZ`, and return the response."""
        return await self._request_json(self.system, f"$SYS.REQ.SERVER.{target}", body)

    async def query[M: BaseModel](self, model: type[M], target: str, body: object = None) -> M:
        """Send a system request and parse the response's data as `model`.

        Raises:
            BrokerUnavailableError: The request failed or the response is malformed.
        """
        response = await self._request(self.system, f"$SYS.REQ.SERVER.{target}", body)
        try:
            # pydantic takes a type argument at run time, but mypy accepts no variable as a type.
            return _Response[model].model_validate_json(response).data  # type: ignore[valid-type]
        except ValidationError as error:
            raise BrokerUnavailableError(f"invalid {target.rpartition('.')[2]} response from nats-server") from error

    async def kick(self, server_id: str, cids: Sequence[int]) -> None:
        """Disconnect clients, ignoring unknown ids. nats-server closes them just after it responds."""
        for start in range(0, len(cids), _MAX_CONCURRENT_KICKS):
            kicks = (
                self.request_system(f"{server_id}.KICK", {"cid": cid})
                for cid in cids[start : start + _MAX_CONCURRENT_KICKS]
            )
            await asyncio.gather(*kicks)

    async def _request(self, client: Client, subject: str, body: object) -> bytes:
        data = b"" if body is None else dump_json(body)
        request = partial(client.request, subject, data, timeout=SYSTEM_TIMEOUT)
        reply = await _run_request(request, self.lost, asyncio.timeout(SYSTEM_TIMEOUT))
        return reply.data

    async def _request_json(self, client: Client, subject: str, body: object) -> dict[str, object]:
        response = await self._request(client, subject, body)
        try:
            return dict(json.loads(response))
        except (ValueError, TypeError) as error:
            raise BrokerUnavailableError(f"nats-server's response to {subject} is not a JSON object") from error


async def connect_core(address: str, keys: BrokerKeys, log: FilteringBoundLogger, tls: ssl.SSLContext | None) -> Client:
    """Open another connection to CORE. It does not reconnect, and the caller closes it.

    Raises:
        BrokerUnavailableError: nats-server cannot be reached or rejects the login.
    """
    try:
        client, _ = await _connect(address, keys.core, asyncio.get_running_loop().create_future(), log, tls)
    except (OSError, TimeoutError, nats.errors.Error) as error:
        raise BrokerUnavailableError(f"the daemon cannot log in to nats-server: {error}") from error
    return client


async def connect_ingest(
    address: str, keys: BrokerKeys, log: FilteringBoundLogger, tls: ssl.SSLContext | None
) -> Client:
    """Connect to the members' account. The caller closes the connection.

    The connection reconnects by itself, so that members who overload it cannot force a restart of nats-server.

    Raises:
        BrokerUnavailableError: nats-server cannot be reached or rejects the login.
    """
    try:
        client, _ = await _connect(address, keys.ingest, asyncio.get_running_loop().create_future(), log, tls)
    except (OSError, TimeoutError, nats.errors.Error) as error:
        raise BrokerUnavailableError(f"the ingest service cannot log in to nats-server: {error}") from error
    client.enable_reconnect()
    return client


async def _connect(
    address: str, key: SigningKey, lost: asyncio.Future[str], log: FilteringBoundLogger, tls: ssl.SSLContext | None
) -> tuple[nats_compat.HardenedClient, asyncio.Event]:
    """Return the client, and an event that is set once nats-py has finished closing it."""
    # On a stalled machine, nats-server stops waiting for the handshake and greets in plaintext. The greeting either
    # breaks the handshake or is dropped unread, after which both sides wait until a timeout. So retry.
    for _ in range(_HANDSHAKE_RETRIES if tls else 0):
        with contextlib.suppress(ssl.SSLError, TimeoutError, nats.errors.Error):
            return await _connect_once(address, key, lost, log, tls)
    return await _connect_once(address, key, lost, log, tls)


async def _connect_once(
    address: str, key: SigningKey, lost: asyncio.Future[str], log: FilteringBoundLogger, tls: ssl.SSLContext | None
) -> tuple[nats_compat.HardenedClient, asyncio.Event]:
    closed = asyncio.Event()
    throttle = LogBudget(_MAX_ERRORS_PER_HOUR)
    is_connected = False

    async def on_closed() -> None:
        if is_connected and not lost.done():
            is_stale = isinstance(client.last_error, nats.errors.StaleConnectionError)
            lost.set_result(_NOT_RESPONDING if is_stale else "lost the connection to nats-server")
        closed.set()

    async def on_error(error: Exception) -> None:
        # Exceptions from our subscription handlers arrive here too.
        if isinstance(error, OSError) and not client.is_connected:
            return  # a failed reconnect; the supervisor reports a nats-server that is down
        suppressed = throttle.record_event(asyncio.get_running_loop().time())
        if suppressed is not None:
            text = repr(error)[:_MAX_ERROR_LENGTH]
            log.warning("nats-server connection error", error=text, suppressed=suppressed)

    client = nats_compat.HardenedClient(nkey=key.public)
    try:
        await client.connect(
            address,
            signature_cb=nonce_signer(key),
            allow_reconnect=False,
            max_reconnect_attempts=1,  # without this the first connect tries for two minutes
            connect_timeout=5,
            flush_timeout=SYSTEM_TIMEOUT,  # otherwise a large publish hangs if the connection breaks
            ping_interval=_PING_INTERVAL,
            closed_cb=on_closed,
            error_cb=on_error,
            tls=tls,
            tls_handshake_first=tls is not None,
        )
    except BaseException:
        await nats_compat.close(client)  # nats-py leaves the socket of a failed connect open
        raise
    is_connected = True
    return client, closed


async def _run_request[T](request: Callable[[], Awaitable[T]], lost: asyncio.Future[str], deadline: Deadline) -> T:
    """Send a request to nats-server and turn any failure into BrokerUnavailableError.

    There are no responders while nats-server reloads its configuration. A request without responders had no effect, so
    it is retried.
    """
    try:
        async with deadline:
            while True:
                with contextlib.suppress(nats.errors.NoRespondersError):
                    return await _unless_lost(request(), lost)
                await asyncio.sleep(_RETRY_INTERVAL)
    except APIError as error:
        raise BrokerUnavailableError(
            f"JetStream rejected a request: {error.description} (error {error.err_code})"
        ) from error
    except (OSError, nats.errors.Error) as error:
        raise BrokerUnavailableError(_NOT_RESPONDING) from error


async def _unless_lost[T](request: Awaitable[T], lost: asyncio.Future[str]) -> T:
    task = asyncio.ensure_future(request)
    futures: list[asyncio.Future[T] | asyncio.Future[str]] = [task, lost]
    try:
        await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
        if not task.done():
            raise TimeoutError
        return task.result()
    finally:
        await cancel_tasks(task)


def parse_minor_version(version: str) -> tuple[int, ...]:
    """Return (2, 15) for the nats-server version "2.15.1"."""
    return tuple(map(int, re.findall(r"\d+", version)[:2]))
