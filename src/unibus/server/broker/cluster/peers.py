"""Confirms with the other daemons that a removal has taken effect before it is acknowledged.

This never fails a removal or delays it beyond the timeouts below: the record is already stored, and an unresponsive
node applies it when it catches up. Only daemons can use these subjects.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable, Collection

import nats.errors
from nats.aio.msg import Msg
from structlog.typing import FilteringBoundLogger

from unibus.crypto.encoding import dump_json
from unibus.errors import BrokerUnavailableError
from unibus.server.broker.consumers.listing import deliveries_of, end_deliveries
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.broker.workers import Workers
from unibus.server.services.interfaces import Taken
from unibus.tasks import end_tasks

WITHIN = 3.0
"""Seconds that a peer has to apply a record. After four seconds the client would fail over."""
END_WITHIN = 0.5
"""Extra seconds to delete the consumers of unresponsive nodes. After that, deletion continues in the background."""
UNREACHED = 1.0
"""Seconds to retry a daemon that is not subscribed: it has stopped, or receives records in another way."""
_LATE = 0.5
"""Seconds before consumers are listed while peers are still pending. Listing takes four seconds if a server hangs."""
_AGAIN = 0.1
_MOST_AT_ONCE = 1000

UntilFollowed = Callable[[str, int], Awaitable[None]]
"""Waits until the record at this position of a log has taken effect on this node."""


def subject(node: str) -> str:
    """Return the subject in CORE on which the daemon of `node` receives confirmation requests."""
    return f"effect.{node}"


class Peers:
    """Requests and gives confirmations for `node`. `live_nodes` returns the nodes with a recent heartbeat."""

    def __init__(
        self, node: str, alive: Callable[[], Collection[str]], followed: UntilFollowed, log: FilteringBoundLogger
    ) -> None:
        self._node = node
        self._alive = alive
        self._followed = followed
        self._log = log
        self._links: SystemConnections | None = None
        self._silent: dict[str, asyncio.Task[None]] = {}
        self._ending: set[asyncio.Task[None]] = set()

    async def listen(self, links: SystemConnections) -> Callable[[], Awaitable[None]]:
        """Start exchanging confirmations, and return a function that stops it."""
        answering = Workers("removal confirmation", _MOST_AT_ONCE, self._log)

        async def asked(message: Msg) -> None:
            if not answering.full:
                answering.run(self._answer(message))

        async def close() -> None:
            self._links = None
            await end_tasks(*self._silent.values(), *self._ending)
            self._silent.clear()
            await answering.close()

        await links.core.subscribe(subject(self._node), cb=asked)
        await links.core.flush()
        self._links = links
        return close

    async def took_effect(self, log: str, position: int, taken: Collection[Taken]) -> None:
        """Wait until all live peers have applied a record. A peer that times out is skipped until it responds."""
        links = self._links
        others = set(self._alive()) - {self._node}
        if links is None or not others:
            return
        body = dump_json({"log": log, "position": position})
        known = self._silent.keys() & others
        asking = [
            asyncio.create_task(self._ask(links, node, body), name="removal confirmation") for node in others - known
        ]
        ending = asyncio.create_task(self._end_of_silent(links, others, taken, asking), name="peer consumer cleanup")
        self._ending.add(ending)
        ending.add_done_callback(self._ending.discard)
        if asking:
            await asyncio.wait(asking)
        if self._silent.keys() & others:
            await asyncio.wait([ending], timeout=END_WITHIN)
        else:
            await end_tasks(ending)

    async def _end_of_silent(
        self,
        links: SystemConnections,
        others: Collection[str],
        taken: Collection[Taken],
        asking: Collection[asyncio.Task[None]],
    ) -> None:
        try:
            if asking and not self._silent.keys() & others:
                await asyncio.sleep(_LATE)
            found = await deliveries_of(links, taken)
            if asking:
                await asyncio.wait(asking)
            if found and self._silent.keys() & others:
                await end_deliveries(links, found)
        except BrokerUnavailableError as error:
            self._log.warning("cannot delete the consumers of unresponsive nodes", reason=error.message)

    async def _ask(self, links: SystemConnections, node: str, body: bytes) -> None:
        """Wait until `node` has confirmed or is marked unresponsive."""
        try:
            await _request(links, node, body)
        except (TimeoutError, nats.errors.NoRespondersError):
            if node not in self._silent:
                self._log.warning("node did not confirm a removal", node=node)
                self._silent[node] = asyncio.create_task(
                    self._win_back(links, node, body), name="removal confirmation retry"
                )
        except nats.errors.Error as error:
            self._log.warning("cannot request removal confirmation", reason=str(error))

    async def _win_back(self, links: SystemConnections, node: str, body: bytes) -> None:
        """Retry until `node` responds or its heartbeats stop."""
        try:
            while node in self._alive():
                try:
                    await _request(links, node, body)
                    break
                except (TimeoutError, nats.errors.NoRespondersError):
                    continue
        except nats.errors.Error as error:
            self._log.warning("stopped retrying unresponsive node", node=node, reason=str(error))
        finally:
            self._silent.pop(node, None)

    async def _answer(self, message: Msg) -> None:
        told = json.loads(message.data)
        try:
            async with asyncio.timeout(WITHIN):
                await self._followed(told["log"], told["position"])
            await message.respond(b"{}")
        except (TimeoutError, nats.errors.Error) as error:
            self._log.warning("cannot confirm a removal yet", log=told["log"], error=repr(error))


async def _request(links: SystemConnections, node: str, body: bytes) -> None:
    loop = asyncio.get_running_loop()
    began = loop.time()
    while True:
        left = began + WITHIN - loop.time()
        try:
            # Leave time for a second attempt, because a broken route loses the messages in flight.
            await links.core.request(subject(node), body, timeout=max(_AGAIN, min(left, WITHIN / 2)))
        except nats.errors.NoRespondersError:
            if loop.time() - began > UNREACHED:
                raise
            await asyncio.sleep(_AGAIN)
        except nats.errors.TimeoutError:
            if loop.time() - began > WITHIN - _AGAIN:
                raise
        else:
            return
