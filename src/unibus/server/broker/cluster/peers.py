"""Waits until a removal has taken effect on all nodes, before it is answered: the daemons ask each other.

Must never let a removal fail, nor delay it for longer than the limits below: its record is stored, and a node that does
not answer will apply it together with all others. Only daemons can use these subjects.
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
"""Seconds that another node has to apply a record. After four seconds, a client would ask another node."""
END_WITHIN = 0.5
"""More seconds to end the deliveries of nodes that did not answer; what takes longer continues after the answer."""
UNREACHED = 1.0
"""Seconds to try a daemon that is unreachable: it has stopped, or learns of records in another way."""
_LATE = 0.5
"""Seconds after which the deliveries of slow nodes are looked up: that takes four if one of their servers hangs."""
_AGAIN = 0.1
_MOST_AT_ONCE = 1000

UntilFollowed = Callable[[str, int], Awaitable[None]]
"""Waits until the record at this position of a log has taken effect on this node."""


def subject(node: str) -> str:
    """The subject in CORE on which the daemon of `node` is asked."""
    return f"effect.{node}"


class Peers:
    """The other daemons, from the one on `node`. `alive` gives the nodes that have lately given a sign of life."""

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
        """Ask and answer over `links`, until the function that this returns is called."""
        answering = Workers("effect", _MOST_AT_ONCE, self._log)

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
        """See `server.services.interfaces.BusEffects`. A node that did not answer is not waited for again until it has answered."""
        links = self._links
        others = set(self._alive()) - {self._node}
        if links is None or not others:
            return
        body = dump_json({"log": log, "position": position})
        known = self._silent.keys() & others
        asking = [asyncio.create_task(self._ask(links, node, body), name="effect") for node in others - known]
        ending = asyncio.create_task(self._end_of_silent(links, others, taken, asking), name="effect")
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
            self._log.warning("what silent nodes deliver was not ended", reason=error.message)

    async def _ask(self, links: SystemConnections, node: str, body: bytes) -> None:
        """Return once `node` has answered, or counts as silent."""
        try:
            await _request(links, node, body)
        except (TimeoutError, nats.errors.NoRespondersError):
            if node not in self._silent:
                self._log.warning("a node does not say that a removal has taken effect there", node=node)
                self._silent[node] = asyncio.create_task(self._win_back(links, node, body), name="effect")
        except nats.errors.Error as error:
            self._log.warning("nobody can be asked whether a removal has taken effect", reason=str(error))

    async def _win_back(self, links: SystemConnections, node: str, body: bytes) -> None:
        """Keep asking until `node` has answered, or has stopped."""
        try:
            while node in self._alive():
                try:
                    await _request(links, node, body)
                    break
                except (TimeoutError, nats.errors.NoRespondersError):
                    continue
        except nats.errors.Error as error:
            self._log.warning("a silent node is asked no more", node=node, reason=str(error))
        finally:
            self._silent.pop(node, None)

    async def _answer(self, message: Msg) -> None:
        told = json.loads(message.data)
        try:
            async with asyncio.timeout(WITHIN):
                await self._followed(told["log"], told["position"])
            await message.respond(b"{}")
        except (TimeoutError, nats.errors.Error) as error:
            self._log.warning("a removal has no effect yet", log=told["log"], error=repr(error))


async def _request(links: SystemConnections, node: str, body: bytes) -> None:
    """Ask until there is an answer. Raises TimeoutError, errors of `nats.errors`."""
    loop = asyncio.get_running_loop()
    began = loop.time()
    while True:
        left = began + WITHIN - loop.time()
        try:
            # Twice, because a route that breaks loses what it has.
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
