"""Opens and closes deliveries: a member requests one, the policy authorizes it, and a consumer is created.

Members cannot use the JetStream API, so all reading starts here. A consumer is deleted at once if its reader lost
access during its creation.

Each delivery has its own consumer. One consumer per user would have a single position for all rooms, and changing its
filters is slow: 57 ms for 1,000 filters.
"""

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from weakref import WeakValueDictionary

import nats.errors
from nats.aio.msg import Msg
from structlog.typing import FilteringBoundLogger

from unibus._errors import BrokerUnavailableError
from unibus._util.rate_limit import TokenBuckets
from unibus._util.tasks import BackgroundTasks, log_errors, resolve_future
from unibus.crypto.encoding import dump_json
from unibus.errors import NotFoundError, UnibusError
from unibus.model import subjects
from unibus.model.api.problem import to_error_reply
from unibus.model.numbering import Numbering
from unibus.server.broker.consumers import registry, seek
from unibus.server.broker.consumers.deleter import ConsumerDeleter
from unibus.server.broker.consumers.last_frame import LastFrameFinder
from unibus.server.broker.consumers.listing import consumer_host, is_stalled, list_consumers
from unibus.server.broker.lost_replies import ReplyLostError
from unibus.server.broker.settings.cluster import NodeIdentity
from unibus.server.broker.settings.options import BusAuth
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.frame_sizes import find_first_after, find_last_before
from unibus.server.broker.stream.read_gate import ReadGate
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import AccessPolicy, DeliveryRejectedHook, StreamState

ReplyCallback = Callable[[bytes], Awaitable[None]]

MAX_USER_REQUESTS = 64
"""Concurrent requests of one user."""
MAX_CONCURRENT_REQUESTS = 2 * MAX_USER_REQUESTS
"""Concurrent requests of all users. Higher than the limit per user, so that one user cannot block the others."""
OPEN_RATE = 20
"""Deliveries that a user may open per second. Limited because creating a consumer delays writes."""
OPEN_BURST = 2000
"""Deliveries that a user may open in a burst."""
REWIND_COST = 4
"""Extra deliveries that a rewind counts as, for the temporary consumers that it typically creates."""
MAX_CONCURRENT_SEEKS = 4
"""Searches for a delivery's start, at most one per user. Each loads a frame of up to 1 MB and creates consumers."""
_MAX_SEEK_TIME = 2**33  # Unix seconds; nats-server's timestamps overflow soon after
_MAX_TRACKED_USERS = 10_000
CREATE_TIMEOUT = 120.0
"""Seconds to wait for a new consumer from an external nats-server. A standalone node waits for `SCAN_TIMEOUT`.

Both outlast any stall that does not end the session. nats-server handles requests concurrently. After a timeout, it
could answer the deletion with "consumer not found" and then create the consumer, which no revocation would find.
"""
_DELETED_ADVISORY = f"$JS.EVENT.ADVISORY.CONSUMER.DELETED.{subjects.STREAM}.>"


class ConsumerManager:
    """The deliveries of one session.

    `identity` is None outside a cluster. `list_peers` returns the names of the other nodes that are up.
    `find_lost_until` returns the frame number up to which frames may be missing, if any node reports a loss.
    `allows_slow_heartbeats` may be set only if no consumer can end unseen: on a single node with its own nats-server.
    """

    def __init__(
        self,
        conns: SystemConnections,
        policy: AccessPolicy,
        mode: BusAuth,
        log: FilteringBoundLogger,
        identity: NodeIdentity | None,
        on_delivery_rejected: DeliveryRejectedHook,
        gate: ReadGate,
        list_peers: Callable[[], Iterable[str]],
        find_lost_until: Callable[[], int | None],
        *,
        allows_slow_heartbeats: bool,
    ) -> None:
        self._conns = conns
        self._policy = policy
        self._mode = mode
        self._log = log
        self._on_delivery_rejected = on_delivery_rejected
        self._find_lost_until = find_lost_until
        self._allows_slow_heartbeats = allows_slow_heartbeats
        self._gate = gate
        self._registry = registry.ConsumerRegistry()
        self._identity = identity
        self._deleter = ConsumerDeleter(conns, log, identity, list_peers)
        self._last_frames = LastFrameFinder(conns, gate)
        self._opening: dict[registry.Delivery, bool] = {}
        """The deliveries that are being opened, and whether `revoke` was called for each meanwhile."""
        self._workers = BackgroundTasks(log_errors(log.error))
        self._in_flight: Counter[str] = Counter()
        self._open_rates = TokenBuckets(OPEN_RATE, OPEN_BURST, _MAX_TRACKED_USERS)
        self._seek_slots = asyncio.Semaphore(MAX_CONCURRENT_SEEKS)
        self._seek_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._opening_locks: WeakValueDictionary[tuple[str, str], asyncio.Lock] = WeakValueDictionary()
        """By user and room. Keeps a reader's retry from starting another scan while its first scan still runs."""

    def __len__(self) -> int:
        return len(self._registry)

    async def start(self) -> None:
        """Subscribe to the events about deleted consumers."""
        await self._conns.core.subscribe(_DELETED_ADVISORY, cb=self._on_advisory)
        await self._conns.core.flush()

    async def close(self) -> None:
        """Stop opening deliveries."""
        await self._workers.close()
        await self._deleter.close()

    async def revoke(self, user: str, room: str | None = None) -> None:
        """Close a user's deliveries, or only those of `room`. Failures show in `has_pending_revocation`."""
        deliveries = self._registry.for_user(user, room)
        for delivery in deliveries:
            self._registry.remove(delivery.token)
        for delivery in self._opening:  # a delivery that was replaced meanwhile may still get its consumer
            if delivery.user == user and room in {None, delivery.room}:
                self._opening[delivery] = True
        # Include deletions in progress for other reasons: if one fails, it keeps delivering to a removed member.
        closing = self._deleter.list_unrevoked()
        deliveries += [delivery for delivery in closing if delivery.user == user and room in {None, delivery.room}]
        await asyncio.gather(*(self._deleter.delete(delivery, revoked=True) for delivery in deliveries))

    async def close_lagging(self, room: str, end: int) -> None:
        """Prepare a standalone node's purge of `room` up to the sequence `end`.

        This closes the room's deliveries that have not passed `end`. It also closes the stalled deliveries of all
        rooms, because nats-server counts their backlog again after each purge. Their readers open new deliveries.

        Raises:
            BrokerUnavailableError: A reader may still receive those frames.
        """
        for delivery in await self._find_deliveries_to_close(room, end):
            if delivery in self._registry:
                self._registry.remove(delivery.token)
                try:
                    await self._deleter.delete(delivery, revoked=False)
                finally:
                    self._announce_end(delivery)
        await self._deleter.finish_room(room)

    async def _find_deliveries_to_close(self, room: str, end: int) -> list[registry.Delivery]:
        deliveries = list(self._registry)
        consumers, _ = await list_consumers(self._conns)  # a delivery that is still being opened is not listed
        past_end = {consumer.name for consumer in consumers if consumer.delivered.stream_seq >= end}
        stalled = {consumer.name for consumer in consumers if is_stalled(consumer, time.time())}
        return [
            delivery
            for delivery in deliveries
            if delivery.token in stalled or (delivery.room == room and delivery.token not in past_end)
        ]

    async def send_busy_notices(self, host: str | None = None) -> None:
        """Ask all readers, or those of the node `host`, to keep waiting. This includes deliveries being opened."""
        deliveries = list(self._registry) if host is None else self._registry.for_host(host)
        with contextlib.suppress(nats.errors.Error):  # the supervisor reports a broken connection
            for delivery in deliveries:
                await self._conns.core.publish(subjects.delivery(delivery.user, delivery.token))

    def _announce_end(self, delivery: registry.Delivery) -> None:
        """Tell a reader to open a new delivery, if missing heartbeats would tell the reader too late."""

        async def send_status() -> None:
            subject = subjects.delivery(delivery.user, delivery.token)
            with contextlib.suppress(nats.errors.Error):  # the supervisor reports a broken connection
                await self._conns.core.publish(subject, headers={"Status": "409"})

        if delivery.heartbeat > registry.IDLE_HEARTBEAT_INTERVAL:
            self._workers.spawn(send_status(), "end of a delivery")

    def has_pending_revocation(self, user: str) -> bool:
        """Return whether a revoked delivery of `user` may still be active."""
        return user in self.list_pending_revocations()

    def list_pending_revocations(self) -> set[str]:
        """Return the users who have a revoked delivery that may still be active."""
        return self._deleter.list_revoked_users()

    def on_deleted(self, token: str) -> None:
        """Handle JetStream's report that the consumer `token` was deleted.

        If the delivery is still registered, it is closed and its consumer is deleted again. The report may concern an
        older consumer of the same name, and the newer consumer would otherwise keep delivering untracked.
        """
        if (delivery := self._registry.remove(token)) is not None:
            self._deleter.delete_later(delivery)
            self._announce_end(delivery)

    async def request(
        self, user: str, body: bytes, reply: ReplyCallback, *, wants_slow_heartbeat: bool = False
    ) -> None:
        """Start handling a request to open a delivery, or to look up its last frame. `reply` gets the response."""
        now = asyncio.get_running_loop().time()
        lookup = registry.parse_lookup(body)
        if (
            len(self._workers) >= MAX_CONCURRENT_REQUESTS
            or self._in_flight[user] >= MAX_USER_REQUESTS
            or (lookup is None and self._open_rates.acquire_or_delay(user, now) > 0)
        ):
            # Readers retry this error automatically.
            await reply(dump_json(to_error_reply(BrokerUnavailableError("too many delivery requests: try again"))))
        else:
            self._in_flight[user] += 1
            is_slow = wants_slow_heartbeat and self._allows_slow_heartbeats
            heartbeat = subjects.SLOW_HEARTBEAT_INTERVAL if is_slow else registry.IDLE_HEARTBEAT_INTERVAL
            work = self._handle(user, body, heartbeat, reply) if lookup is None else self._look_up(user, lookup, reply)
            self._workers.spawn(work, "delivery")

    async def _look_up(self, user: str, token: str, reply: ReplyCallback) -> None:
        """Reply with the sequence of an open delivery's last frame. A user who loses access has no open delivery."""
        response: dict[str, object]
        try:
            response = {"seq": await self._last_frames.find(self._registry.get_owned(user, token))}
        except UnibusError as error:
            response = to_error_reply(error)
        finally:
            self._in_flight -= Counter({user: 1})
        await reply(dump_json(response))

    async def _handle(self, user: str, body: bytes, heartbeat: int, reply: ReplyCallback) -> None:
        room = None
        try:
            request = registry.parse_request(user, body, heartbeat)
            room = request.delivery.room
            if request.replaces is not None:
                await self._close_replaced(user, request.replaces)
            response = await self._open(request)
        except UnibusError as error:
            self._on_delivery_rejected(user, room, error)
            response = to_error_reply(error)
        except Exception as error:  # noqa: BLE001 - the client gets a response in every case
            self._log.error("cannot open delivery", exc_info=error)
            response = to_error_reply(UnibusError())
        finally:
            self._in_flight -= Counter({user: 1})
        await reply(dump_json(response))

    async def _close_replaced(self, user: str, token: str) -> None:
        """Close a replaced delivery, which would otherwise count towards the user's limit until it expires."""
        previous = self._registry.remove_owned(user, token)
        if previous is not None:
            await self._deleter.delete(previous, revoked=False)

    async def _open(self, request: registry.DeliveryRequest) -> dict[str, object]:
        delivery = request.delivery
        await self._authorize(delivery)
        self._registry.add(delivery)
        self._opening[delivery] = False
        try:
            async with self._wait_for_turn(delivery):
                self._check_open(delivery)  # a later retry may have replaced this request
                return await self._start_delivery(request)
        except BaseException as error:
            self._registry.remove(delivery.token)
            # Any error but a broker failure may mean that the reader has lost access.
            revoked = self._opening[delivery] or not isinstance(error, BrokerUnavailableError)
            await self._deleter.delete(delivery, revoked=revoked)
            raise
        finally:
            del self._opening[delivery]

    def _wait_for_turn(self, delivery: registry.Delivery) -> asyncio.Lock:
        key = (delivery.user, delivery.room)
        if self._identity is not None and not self._conns.scan_deadlines.is_postponed:
            self._opening_locks.pop(key, None)  # a retry must not wait for a request that an election has lost
        return self._opening_locks.setdefault(key, asyncio.Lock())

    async def _start_delivery(self, request: registry.DeliveryRequest) -> dict[str, object]:
        """Make JetStream push the room's frames to the reader, and return the response."""
        delivery = request.delivery

        # 1. Find the frame to start after.
        state = await rooms_stream.fetch_state(self._conns)
        numbering = state.numbering
        after, response = await self._find_start(request, state)
        wants_history = after < numbering.end(state.last)
        hidden_end = await self._gate.find_hidden_end(delivery.room)
        if hidden_end and numbering.number(hidden_end) > after:
            response["purged_through"] = numbering.number(hidden_end)
        start = await self._gate.choose_start(delivery.room, max(numbering.sequence(after), hidden_end), state)

        # 2. Create the consumer.
        async with self._deleter.creating(delivery):
            self._check_open(delivery)  # a consumer starts delivering at once
            try:
                info = await self._create_consumer(delivery, start)
            except ReplyLostError:
                # The same request returns the consumer if it exists. A new delivery would read the store again.
                self._check_open(delivery)
                info = await self._create_consumer(delivery, start)

        # 3. Check the consumer's replica. Damage on disk cannot affect a reader who wants only new messages.
        if wants_history:
            await self._gate.check_replica(consumer_host(info))

        # 4. Check that no purge has begun meanwhile. Another node's purge could have missed the new consumer.
        if await self._gate.find_hidden_end(delivery.room) > max(start, hidden_end):
            raise BrokerUnavailableError("the room's oldest messages are being deleted: try again")

        # 5. Check that access was not revoked meanwhile. The policy knows of a removal before `revoke` is called.
        self._check_open(delivery)
        self._registry.set_host(delivery, consumer_host(info))
        if log_sequence := await self._authorize(delivery):
            response["log"] = log_sequence  # the reader must know every deletion before it reads
        if delivery.heartbeat > registry.IDLE_HEARTBEAT_INTERVAL:
            response["slow_heartbeat"] = True
        return {"after": after, **response}

    async def _find_start(self, request: registry.DeliveryRequest, state: StreamState) -> tuple[int, dict[str, object]]:
        """Return the frame number to start after, and the other response fields that describe the stream."""
        delivery = request.delivery
        numbering = state.numbering
        last = numbering.end(state.last)
        # Starting beyond the end would skip the next frames to arrive.
        after = last if request.after is None else min(request.after, last)
        response: dict[str, object] = {"discontinuities": numbering.to_json()} if numbering.discontinuities else {}
        if (lost_until := self._find_lost_until()) is not None:
            response["lost_until"] = min(lost_until, last)
        if state.last_loss:
            response["last_loss"] = min(state.last_loss, last)
        wants_seek = request.wants_last or request.rewind or request.time is not None
        if wants_seek or request.checkpoint:
            async with self._seek_locks.setdefault(delivery.user, asyncio.Lock()), self._seek_slots:
                self._check_open(delivery)
                if wants_seek:
                    await self._gate.check_replica()  # a damaged leader would report that the room ends early
                    after, response["last"] = await self._seek(request, after, numbering)
                if request.checkpoint:
                    after, fields = await self._resume(request.checkpoint, after, numbering, state.last)
                    response |= fields
        return after, response

    async def _create_consumer(self, delivery: registry.Delivery, after_sequence: int) -> dict[str, object]:
        """Create the delivery's consumer and return JetStream's consumer info."""
        server_id = self._identity.server_id if self._identity else None
        conns = self._conns
        js = conns.scan_js() if self._identity else conns.scan_js(CREATE_TIMEOUT)
        try:
            # nats.js cannot send the action "create", which stops a user from taking over an existing consumer.
            info = await js.request_or_none(
                f"CONSUMER.CREATE.{subjects.STREAM}.{delivery.token}.{delivery.subject}",
                registry.build_consumer_request(delivery, after_sequence, server_id),
            )
        except BrokerUnavailableError as error:
            # While nobody sends, nats-server answers the health polls during a creation, however long that takes.
            if self._identity is None and isinstance(error.__cause__, TimeoutError):
                timeout = conns.scan_timeout(CREATE_TIMEOUT)
                resolve_future(conns.lost, f"nats-server did not create a consumer within {timeout:g} s")
            raise
        if info is None:
            raise BrokerUnavailableError("the message stream is missing: restore a backup")
        return info

    def _check_open(self, delivery: registry.Delivery) -> None:
        if self._opening[delivery]:
            raise NotFoundError
        if delivery not in self._registry:
            raise BrokerUnavailableError("the delivery was closed while it was being opened: try again")

    async def _seek(self, request: registry.DeliveryRequest, after: int, numbering: Numbering) -> tuple[int, int]:
        """Return the frame number to start after, and a number beyond which the room has no frame."""
        conns = self._conns
        room = request.delivery.room
        can_find_last = await self._gate.can_find_last(room)
        if request.time is not None:
            timestamp = min(request.time / 1000, _MAX_SEEK_TIME)
            after = numbering.number(await find_last_before(conns, room if can_find_last else "*", timestamp))
        if not can_find_last:
            # Without a rewind, the reader needs the last frame only if that frame follows the reader's start.
            start = await self._gate.admit(room, 0 if request.rewind else numbering.sequence(after))
            if not request.rewind and await find_first_after(conns, room, start) is None:
                return after, after
        last = await seek.find_last(conns, room)
        if request.rewind is not None:
            start = await seek.rewind_from(
                conns, room, numbering.sequence(after), last, request.rewind, self._gate.admit
            )
            # A refused rewind is not charged, or its retries would use up the rate of the user's other readers.
            self._open_rates.charge(request.delivery.user, REWIND_COST, asyncio.get_running_loop().time())
            after = numbering.number(start)
        return after, numbering.number(last)

    async def _resume(
        self, checkpoint: registry.Checkpoint, after: int, numbering: Numbering, last_sequence: int
    ) -> tuple[int, dict[str, object]]:
        """Return the frame number to start after, and the response fields that replace a missing or lost checkpoint."""
        if checkpoint.frame:
            sequence = numbering.sequence(checkpoint.frame)
            if numbering.number(sequence) != checkpoint.frame:
                return after, {}  # lost in a discontinuity, so its number was not used again
            start = await seek.find_rollback(self._conns, sequence, checkpoint.stored_at, last_sequence)
            if start is None:
                return after, {}
            await self._gate.check_replica()
            after = min(after, numbering.number(start))
        stored_at = await seek.find_stored_at(self._conns, numbering.sequence(after))
        return after, {"stored_at": stored_at or int(time.time() * seek.MICROSECONDS)}

    async def _authorize(self, delivery: registry.Delivery) -> int:
        """Return the sequence of the room's last record, or 0 if the auth mode does not consult its log."""
        return await self._policy.require_read(delivery.user, delivery.room) if self._mode is BusAuth.ENFORCE else 0

    async def _on_advisory(self, message: Msg) -> None:
        self.on_deleted(message.subject.rpartition(".")[2])
