"""Tracks and disconnects the members connected to one node.

A connection that is revoked during login is closed as soon as it opens. A connection counts as closed only when
nats-server reports it.
"""

import asyncio
import contextlib
import json
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import datetime
from functools import partial

from nats.aio.msg import Msg

from unibus._errors import BrokerUnavailableError
from unibus.errors import RateLimitedError
from unibus.server.broker.connections.registry import ConnectionRegistry
from unibus.server.broker.connections.traffic import TrafficCounters, TrafficLimiter
from unibus.server.broker.consumers.manager import ConsumerManager
from unibus.server.broker.context import SessionContext
from unibus.server.broker.process.config import MEMBER_ACCOUNT
from unibus.server.broker.system_connections import SystemConnections

RELAY_CLOSE_DELAY = 1.0
"""Seconds in which a relay can still pass on the error with which nats-server has disconnected its client."""


class MemberConnections:
    """The members' connections to one node, and their traffic.

    Args:
        context: The node's clock, log and hooks.
        conns: The daemon's connections to nats-server.
        server_id: nats-server's id (`N…`).
        consumers: Deletes the consumers of removed members.
        on_revocation_failed: Called when nats-server does not carry out a disconnect.
    """

    def __init__(
        self,
        context: SessionContext,
        conns: SystemConnections,
        server_id: str,
        consumers: ConsumerManager,
        on_revocation_failed: Callable[[BrokerUnavailableError], Awaitable[None]],
    ) -> None:
        self._context = context
        self._conns = conns
        self._server_id = server_id
        self._consumers = consumers
        self._on_revocation_failed = on_revocation_failed
        self._disconnected = asyncio.Event()
        self._locked_out_until: dict[str, float] = {}
        self.registry = ConnectionRegistry()
        self.traffic = TrafficLimiter()
        self.may_have_leftovers = asyncio.Event()
        """Set by each disconnect, after which nats-server may keep the socket."""

    async def watch(self, ingest_login: str) -> None:
        """Subscribe to the connect and disconnect events of the members' account.

        `ingest_login` is the nkey of the daemon's own connections in that account, which are not tracked.
        """
        await self._conns.system.subscribe(
            f"$SYS.ACCOUNT.{MEMBER_ACCOUNT}.*", cb=partial(self._on_connection_event, ingest_login)
        )
        await self._conns.system.flush()

    async def disconnect(self, user: str, room: str | None) -> None:
        """Close a user's connections and then their deliveries, for `room` or for all rooms."""
        try:
            await self._kick(self.registry.revoke(user, room))
            await self._consumers.revoke(user, room)
            if self._consumers.has_pending_revocation(user):  # a leftover consumer cannot reach a disconnected user
                await self._kick(self.registry.revoke(user))
        except BrokerUnavailableError as error:
            await self._on_revocation_failed(error)

    async def lock_out(self, user: str, seconds: float) -> None:
        """Disconnect a user for `seconds`, because another node cannot delete the user's revoked consumer yet."""
        if not self.is_locked_out(user):
            self._context.log.warning("user locked out", user=user, reason="a busy node has yet to delete a consumer")
        self._locked_out_until[user] = self._context.monotonic() + seconds
        try:
            await self._kick(self.registry.revoke(user))
        except BrokerUnavailableError as error:
            await self._on_revocation_failed(error)

    def is_locked_out(self, user: str) -> bool:
        """Return whether `user` must not log in, because a revoked consumer could still deliver to them."""
        locked_out_until = self._locked_out_until.get(user, -math.inf)
        return self._context.monotonic() < locked_out_until or self._consumers.has_pending_revocation(user)

    async def ban(self, user: str) -> None:
        """Disconnect a user who exceeded a limit, and reject their logins temporarily."""
        if not self.traffic.is_banned(user, self._context.monotonic()):
            self._context.log.warning("user temporarily banned", user=user)
            self._context.hooks.on_limit_exceeded(
                user,
                RateLimitedError(
                    "temporarily banned for exceeding a traffic or memory limit: send less, and try again later"
                ),
            )
        self.traffic.ban(user, self._context.monotonic())
        await self._kick(self.registry.revoke(user))

    async def disconnect_all(self) -> int:
        """Close all connections and return how many were not already revoked."""
        cids = self.registry.revoke_all()
        await self._conns.kick(self._server_id, cids)
        return len(cids)

    async def wait_disconnected(self, timeout: float) -> None:
        """Wait until nobody is connected, for at most `timeout` seconds."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                while len(self.registry):
                    self._disconnected.clear()
                    await self._disconnected.wait()

    async def _kick(self, cids: Sequence[int]) -> None:
        await self._conns.kick(self._server_id, cids)
        for cid in cids:
            self._abort_relay(cid)

    def _abort_relay(self, cid: int) -> None:
        # nats-server keeps reading from a disconnected client for as long as a write to that client blocks.
        if abort := self.registry.relay_aborts.get(cid):
            abort()

    async def _on_connection_event(self, ingest_login: str, message: Msg) -> None:
        event = json.loads(message.data)
        if event["server"]["id"] != self._server_id:
            return  # connection ids are per nats-server
        cid = int(event["client"]["id"])
        if event["client"].get("user") == ingest_login and self.registry.get(cid) is None:
            return
        if message.subject.endswith(".DISCONNECT"):
            # The event takes the client's point of view.
            sent = TrafficCounters(event["sent"]["msgs"], event["sent"]["bytes"])
            self._on_disconnect(cid, sent, event["received"]["bytes"])
        elif message.subject.endswith(".CONNECT"):
            self._record_origin(cid, event["client"])
            await self._on_connect(cid)

    def _record_origin(self, cid: int, client: Mapping[str, str]) -> None:
        if (connection := self.registry.get(cid)) is not None:
            connection.address = self.registry.relayed.get(cid) or client.get("host", "")
            connection.started_at = int(datetime.fromisoformat(client["start"]).timestamp())

    def _on_disconnect(self, cid: int, counters: TrafficCounters, output_bytes: int) -> None:
        user = self.registry.user_of(cid)
        now = self._context.monotonic()
        self.traffic.on_disconnect(cid, user, counters, now)
        self.traffic.record_closed_output(user, output_bytes, now)
        self.registry.remove(cid)
        self._disconnected.set()
        self.may_have_leftovers.set()
        asyncio.get_running_loop().call_later(RELAY_CLOSE_DELAY, self._abort_relay, cid)

    async def _on_connect(self, cid: int) -> None:
        """Mark a connection as open, and close it if it is unknown or was revoked during its login."""
        if not self.registry.mark_open(cid):
            try:
                await self._kick([cid])
            except BrokerUnavailableError as error:
                await self._on_revocation_failed(error)
