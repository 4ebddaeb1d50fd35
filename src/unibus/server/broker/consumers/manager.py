"""Opens and closes deliveries: a member requests one, the policy authorizes it, and a consumer is created.

Members cannot use the JetStream API, so all reading starts here. A consumer is deleted again if its reader loses access
while it is being created. Deletion fails during a leader election or a reload; until it succeeds, the reader cannot log
in.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from nats.aio.msg import Msg
from structlog.typing import FilteringBoundLogger

from unibus.crypto.encoding import dump_json
from unibus.errors import BrokerUnavailableError, NotFoundError, UnibusError
from unibus.model import subjects
from unibus.model.problem import to_refusal
from unibus.model.rates import Rates
from unibus.server.broker.cluster_settings import Seat
from unibus.server.broker.consumers import registry
from unibus.server.broker.consumers.listing import consumer_host, consumer_names
from unibus.server.broker.options import BusAuth
from unibus.server.broker.process.posture import leading
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.broker.workers import Workers
from unibus.server.services.interfaces import BusPolicy, Undelivered
from unibus.tasks import end_tasks

Reply = Callable[[bytes], Awaitable[None]]

MOST_OF_ONE = 64
"""Concurrent requests of one user."""
MOST_AT_ONCE = 2 * MOST_OF_ONE
"""Higher than the limit per user, so that one user cannot block the others."""
OPENED, OPENED_AT_ONCE = 20, 2000
"""Per second and user, because creating a consumer delays writes. The burst is twice a user's delivery limit."""
_REMEMBERED = 10_000
END_WITHIN = 2.0
"""Seconds that JetStream has to delete a consumer before its user is disconnected instead."""
_AGAIN = 0.5
_CATCHES_UP = 3.0
"""Seconds after which a newly elected leader knows all consumers."""
_GONE = f"$JS.EVENT.ADVISORY.CONSUMER.DELETED.{subjects.STREAM}.>"


@dataclass(slots=True)
class _Ending:
    """A closed delivery whose consumer may still exist.

    Attributes:
        revoked: The reader has lost access, and deleting the consumer failed.
        leader: The leader that reported "consumer not found".
        not_found_at: When it first did.
    """

    delivery: registry.Delivery
    withheld: bool = False
    leader: str | None = None
    at: float = 0.0


class ConsumerManager:
    """The deliveries of one server session. `identity` is None outside a cluster."""

    def __init__(
        self,
        links: SystemConnections,
        policy: BusPolicy,
        mode: BusAuth,
        log: FilteringBoundLogger,
        seat: Seat | None,
        undelivered: Undelivered,
        check_replica: Callable[[str], Awaitable[None]],
    ) -> None:
        self._links = links
        self._policy = policy
        self._mode = mode
        self._log = log
        self._undelivered = undelivered
        self._check_replica = check_replica
        self._book = registry.ConsumerRegistry()
        self._seat = seat
        self._ending: dict[str, _Ending] = {}
        self._sweeping: asyncio.Task[None] | None = None
        self._workers = Workers("delivery", MOST_AT_ONCE, log)
        self._asking: Counter[str] = Counter()
        self._opened = Rates(OPENED, OPENED_AT_ONCE, _REMEMBERED)

    def __len__(self) -> int:
        return len(self._book)

    async def start(self) -> None:
        """Subscribe to the events about deleted consumers."""
        await self._links.core.subscribe(_GONE, cb=self._gone)
        await self._links.core.flush()

    async def close(self) -> None:
        """Stop opening deliveries."""
        await self._workers.close()
        await end_tasks(self._sweeping)

    async def end(self, user: str, room: str | None = None) -> None:
        """Close a user's deliveries, or only those of `room`. Failures show in `has_pending_revocation`."""
        lost = self._book.of(user, room)
        for delivery in lost:
            self._book.strike(delivery.token)
        # Include deletions in progress for other reasons: if one fails, it keeps delivering to a removed member.
        ending = (one.delivery for one in self._ending.values() if not one.withheld)
        lost += [delivery for delivery in ending if delivery.user == user and room in {None, delivery.room}]
        await asyncio.gather(*(self._delete(delivery, withheld=True) for delivery in lost))

    def lingers(self, user: str) -> bool:
        """Return whether a revoked delivery of `user` may still be active."""
        return any(one.withheld and one.delivery.user == user for one in self._ending.values())

    def gone(self, token: str) -> None:
        """Handle JetStream's report that the consumer `token` was deleted.

        If this manager did not delete it, it is deleted again: the event may concern an older consumer of the same
        name, which would leave the newer one untracked.
        """
        if (delivery := self._book.strike(token)) is not None:
            self._ending.setdefault(token, _Ending(delivery))
            self._sweep_soon()

    async def request(self, user: str, body: bytes, reply: Reply) -> None:
        """Start handling the request of `user` for a delivery. The response is passed to `reply` when it is ready."""
        now = asyncio.get_running_loop().time()
        if self._workers.full or self._asking[user] >= MOST_OF_ONE or self._opened.wait(user, now):
            # Readers retry this error automatically.
            await reply(dump_json(to_refusal(BrokerUnavailableError("too many delivery requests: try again"))))
        else:
            self._asking[user] += 1
            self._workers.run(self._handle(user, body, reply))

    async def _handle(self, user: str, body: bytes, reply: Reply) -> None:
        room = None
        try:
            wanted = registry.read_request(user, body)
            room = wanted.delivery.room
            if wanted.instead is not None and (left := self._book.strike_of(user, wanted.instead)) is not None:
                await self._delete(left, withheld=False)  # otherwise it counts until it expires
            answer = await self._open(wanted.delivery, wanted.after)
        except UnibusError as error:
            self._undelivered(user, room, error)
            answer = to_refusal(error)
        except Exception as error:  # noqa: BLE001 - the client gets a response in every case
            self._log.error("cannot open delivery", exc_info=error)
            answer = to_refusal(UnibusError())
        finally:
            self._asking -= Counter({user: 1})
        await reply(dump_json(answer))

    async def _open(self, delivery: registry.Delivery, asked_after: int | None) -> dict[str, object]:
        await self._check(delivery)
        self._book.enter(delivery)
        try:
            return await self._feed(delivery, asked_after)
        except BaseException as error:
            # Distinguish a rejection or concurrent revocation from a timeout.
            lost = self._book.strike(delivery.token) is None or not isinstance(error, BrokerUnavailableError)
            await self._delete(delivery, withheld=lost)
            raise

    async def _feed(self, delivery: registry.Delivery, asked_after: int | None) -> dict[str, object]:
        """Create the consumer, which pushes the room's frames to the reader, and return the response."""
        state = await rooms_stream.state(self._links)
        numbering = state.numbering
        last = numbering.end(state.last)
        # Starting beyond the end would skip the next frames to arrive.
        after = last if asked_after is None else min(asked_after, last)
        # nats.js cannot send the action "create", which stops a user from taking over an existing consumer.
        made = await self._links.js.request_or_none(
            f"CONSUMER.CREATE.{subjects.STREAM}.{delivery.token}.{subjects.room_messages(delivery.room)}",
            registry.consumer(delivery, numbering.sequence(after), self._seat.server if self._seat else None),
        )
        if made is None:
            raise BrokerUnavailableError("the message stream is missing: restore a backup")
        if after < last:  # damage on disk cannot affect a reader who wants only new messages
            await self._check_replica(consumer_host(made))
        # Access may have been revoked meanwhile, either in the registry or so far only in the policy.
        if delivery not in self._book:
            raise NotFoundError
        await self._check(delivery)
        return {"after": after, "jumps": numbering.to_json()} if numbering.jumps else {"after": after}

    async def _check(self, delivery: registry.Delivery) -> None:
        if self._mode is BusAuth.OFF:
            return
        try:
            await self._policy.may_read(delivery.user, delivery.room)
        except UnibusError as error:
            if self._mode is BusAuth.ENFORCE:
                raise
            self._log.warning(
                "enforce mode would reject this delivery", user=delivery.user, room=delivery.room, code=error.code
            )

    async def _delete(self, delivery: registry.Delivery, *, withheld: bool) -> None:
        ending = self._ending.setdefault(delivery.token, _Ending(delivery))
        ending.leader = None  # an earlier "not found" may concern an older consumer of this name
        try:
            await self._delete_for_all(ending)
        except BrokerUnavailableError as error:
            ending.withheld |= withheld
            self._log.warning("cannot delete consumer yet", user=delivery.user, reason=error.message)
        finally:
            if delivery.token in self._ending:
                self._sweep_soon()

    def _sweep_soon(self) -> None:
        if self._sweeping is None or self._sweeping.done():
            self._sweeping = asyncio.create_task(self._sweep(), name="consumer deletion retry")

    async def _sweep(self) -> None:
        while self._ending and not self._links.lost.done():
            for token in tuple(self._ending):
                with contextlib.suppress(BrokerUnavailableError):
                    if (ending := self._ending.get(token)) is not None:
                        await self._delete_for_all(ending)
            if self._seat is not None:
                with contextlib.suppress(BrokerUnavailableError):
                    await self._forget_unlisted(self._seat)
            await asyncio.sleep(_AGAIN)

    async def _delete_for_all(self, ending: _Ending) -> None:
        """Delete the consumer, and fail unless it is certainly gone.

        In a cluster, "consumer not found" proves nothing. It also comes from a leaderless server that does not host the
        consumer, from a new leader that has not caught up, and from a leader that proposed the deletion without a
        quorum.
        """
        seat, token = self._seat, ending.delivery.token
        leader = await leading(self._links, seat.node) if seat else None
        deleted = await self._links.js.with_timeout(END_WITHIN).delete_consumer(subjects.STREAM, token)
        if not deleted and seat is not None:
            if ending.leader != leader:
                ending.leader, ending.at = leader, asyncio.get_running_loop().time()
            raise BrokerUnavailableError("the cluster leader did not find the consumer; deletion is unconfirmed")
        self._ending.pop(token, None)

    async def _forget_unlisted(self, seat: Seat) -> None:
        """Treat consumers as deleted once a stable leader has neither found nor listed them for a while."""
        since = asyncio.get_running_loop().time() - _CATCHES_UP
        if not any(ending.leader is not None and ending.at <= since for ending in self._ending.values()):
            return
        leader = await leading(self._links, seat.node)
        listed = await consumer_names(self._links)
        if await leading(self._links, seat.node) == leader:
            for token, ending in tuple(self._ending.items()):
                if ending.leader == leader and ending.at <= since and token not in listed:
                    del self._ending[token]

    async def _gone(self, message: Msg) -> None:
        self.gone(message.subject.rpartition(".")[2])
