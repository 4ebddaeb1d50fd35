"""The members connected to one server: who comes and goes, and how they are disconnected.

Must never miss a connection that was revoked while it came up, nor take one for closed before the server has said so.
If the server does not obey, `disobeyed` has to deal with it.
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
    """The members at the server with the id `server`: their connections, and how much they send.

    `disobeyed` is called with the reason when the server does not do what it was told, `cut_off` with each user who is
    kept out for asking too much, and the reason. `monotonic` gives seconds of a monotonic clock.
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
        """End everything of `user`, or only what concerns `room`: connections first, then deliveries."""
        try:
            await self._links.kick(self._server, self.registry.revoke(user, room))
            await self._deliveries.end(user, room)
            if self._deliveries.lingers(user):  # what is fed to nobody is heard by nobody
                await self._links.kick(self._server, self.registry.revoke(user))
        except BrokerUnavailableError as error:
            await self._disobeyed(error)

    async def keep_out(self, user: str) -> None:
        """Disconnect `user`, who asked too much, and refuse new connections for a while.

        Raises BrokerUnavailableError.
        """
        if not self.pace.kept_out(user, self._monotonic()):
            self._log.warning("a member asks too much of the bus and is kept out for a while", user=user)
            self._cut_off(
                user, RateLimitedError("sent too much, or had too much kept for it, and is kept out for a while")
            )
        self.pace.keep_out(user, self._monotonic())
        await self._links.kick(self._server, self.registry.revoke(user))

    async def send_away(self) -> int:
        """End all connections; how many of them had not been ended before. Raises BrokerUnavailableError."""
        cids = self.registry.revoke_all()
        await self._links.kick(self._server, cids)
        return len(cids)

    async def wait_gone(self, seconds: float) -> None:
        """Return when nobody is connected any more, or after `seconds`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while len(self.registry):
                    self._left.clear()
                    await self._left.wait()

    async def _came_or_went(self, ingest_login: str, message: Msg) -> None:
        event = json.loads(message.data)
        if event["server"]["id"] != self._server:
            return  # another node's connection, which has a number of its own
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
