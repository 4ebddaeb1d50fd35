"""Tracks and disconnects the members connected to one server.

A connection that is revoked during login is closed as soon as it opens. A connection counts as closed only when the
server reports it.
"""

import asyncio
import contextlib
import json
from collections.abc import Awaitable, Callable
from functools import partial

from nats.aio.msg import Msg
from structlog.typing import FilteringBoundLogger

from unibus.errors import BrokerUnavailableError, RateLimitedError, UnibusError
from unibus.server.broker.connections.registry import Registry
from unibus.server.broker.connections.traffic import Pace, Received
from unibus.server.broker.consumers.manager import ConsumerManager
from unibus.server.broker.process.config import MEMBERS
from unibus.server.broker.system_connections import SystemConnections


class Members:
    """The members' connections to one server, and their traffic.

    Args:
        conns: The daemon's connections to the server.
        server_id: The server's id (`N…`).
        consumers: Deletes the consumers of removed members.
        monotonic: A monotonic clock, in seconds.
        on_revocation_failed: Called when the server does not carry out a disconnect.
        on_limit_exceeded: Called with each banned user and the reason.
        log: Receives bans.
    """

    def __init__(
        self,
        links: SystemConnections,
        server: str,
        deliveries: ConsumerManager,
        monotonic: Callable[[], float],
        disobeyed: Callable[[BrokerUnavailableError], Awaitable[None]],
        cut_off: Callable[[str, UnibusError], None],
        log: FilteringBoundLogger,
    ) -> None:
        self._links = links
        self._server = server
        self._deliveries = deliveries
        self._monotonic = monotonic
        self._disobeyed = disobeyed
        self._cut_off = cut_off
        self._log = log
        self._left = asyncio.Event()
        self.registry = Registry()
        self.pace = Pace()

    async def watch(self, ingest_login: str) -> None:
        """Subscribe to connect and disconnect events. `ingest_login` is the daemon's own nkey in their account."""
        await self._links.system.subscribe(f"$SYS.ACCOUNT.{MEMBERS}.*", cb=partial(self._came_or_went, ingest_login))
        await self._links.system.flush()

    async def cut(self, user: str, room: str | None) -> None:
        """Close a user's connections and then their deliveries, for `room` or for all rooms."""
        try:
            await self._links.kick(self._server, self.registry.revoke(user, room))
            await self._deliveries.end(user, room)
            if self._deliveries.lingers(user):  # a leftover consumer cannot reach a disconnected user
                await self._links.kick(self._server, self.registry.revoke(user))
        except BrokerUnavailableError as error:
            await self._disobeyed(error)

    async def keep_out(self, user: str) -> None:
        """Disconnect a user who exceeded a limit, and reject their logins temporarily.

        Raises:
            BrokerUnavailableError: The request to nats-server failed.
        """
        if not self.pace.kept_out(user, self._monotonic()):
            self._log.warning("user temporarily banned", user=user)
            self._cut_off(user, RateLimitedError("temporarily banned for exceeding a traffic or memory limit"))
        self.pace.keep_out(user, self._monotonic())
        await self._links.kick(self._server, self.registry.revoke(user))

    async def send_away(self) -> int:
        """Close all connections and return how many were not already revoked.

        Raises:
            BrokerUnavailableError: The request to nats-server failed.
        """
        cids = self.registry.revoke_all()
        await self._links.kick(self._server, cids)
        return len(cids)

    async def wait_gone(self, seconds: float) -> None:
        """Wait until nobody is connected, for at most `timeout` seconds."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while len(self.registry):
                    self._left.clear()
                    await self._left.wait()

    async def _came_or_went(self, ingest_login: str, message: Msg) -> None:
        event = json.loads(message.data)
        if event["server"]["id"] != self._server:
            return  # connection ids are per server
        cid = int(event["client"]["id"])
        if event["client"].get("user") == ingest_login and self.registry.known(cid) is None:
            return
        if message.subject.endswith(".DISCONNECT"):
            sent = Received(event["sent"]["msgs"], event["sent"]["bytes"])
            self.pace.gone(cid, self.registry.user_of(cid), sent, self._monotonic())
            self.registry.gone(cid)
            self._left.set()
        elif message.subject.endswith(".CONNECT") and not self.registry.came_up(cid):
            try:
                await self._links.kick(self._server, [cid])
            except BrokerUnavailableError as error:
                await self._disobeyed(error)
