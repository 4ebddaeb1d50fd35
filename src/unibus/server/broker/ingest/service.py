"""Receives the frames and control requests that members publish on this node, and stores the frames in JetStream.

Members' headers and reply subjects never reach the JetStream account. The service keeps no durable state: it
acknowledges a frame only after JetStream has, and a frame that is retried after a crash is deduplicated.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple
from weakref import WeakValueDictionary

import nats.errors
from nats.aio.client import Client
from nats.aio.msg import Msg

from unibus._errors import BrokerUnavailableError, FrameInvalidError, StorageUnavailableError
from unibus._util.tasks import BackgroundTasks, log_errors
from unibus.crypto.encoding import dump_json
from unibus.crypto.frames import read_envelope
from unibus.errors import InvalidInputError, UnibusError, UnknownUserError
from unibus.model import subjects
from unibus.server.broker.connections.members import MemberConnections
from unibus.server.broker.consumers.manager import ConsumerManager
from unibus.server.broker.context import SessionContext
from unibus.server.broker.ingest import admission
from unibus.server.broker.ingest.admission import Rejection, SenderRateLimiter, unavailable
from unibus.server.broker.ingest.connections import IngestConnections
from unibus.server.broker.ingest.fair_queue import FairQueue, PendingFrame
from unibus.server.broker.ingest.group_commit import FreeSpace, GroupCommit
from unibus.server.broker.ingest.overload import OVERLOADED, SLOW_SECONDS, OverloadDetector
from unibus.server.broker.ingest.quota import MessageQuota
from unibus.server.broker.ingest.writer import FrameSummary, FrameWriter, Outcome, Refused, Stored
from unibus.server.broker.process.status import NatsStatus
from unibus.server.broker.settings.cluster import node_local
from unibus.server.broker.settings.options import BusAuth
from unibus.server.services.interfaces import RevokedAccess

QUEUE_TIMEOUT = 5.0
"""Seconds after which a frame that has not been sent to JetStream is rejected."""
IDLE_TIMEOUT = 30.0
"""Seconds for which a user's subscriptions are kept after their last login, at least."""
ACK_TIMEOUT = 2.0
"""Seconds to wait for JetStream. Short, because frames lost in a leader election stay in flight until then."""
STANDALONE_TIMEOUT = 30.0
"""Replaces `QUEUE_TIMEOUT` and `ACK_TIMEOUT` on a standalone node, where a retry would only add to the load."""
NOTICE_INTERVAL = 2.0
"""Seconds between a standalone node's notices that a frame is still pending. Clients retry after 3 s of silence."""
_OVERLOAD_LOG_INTERVAL = 600.0  # seconds
_ACCESS_CHANGED = unavailable("your access changed while the frame was waiting: try again")


class _Notice(NamedTuple):
    """The next notice to a frame's reply subject that the frame is still pending."""

    reply: str
    timer: asyncio.TimerHandle


class IngestService:
    """The ingest service for one run of nats-server.

    Args:
        context: The node's settings, access policy and loss detector, which numbers the stored frames.
        connections: The daemon's connections in the members' account.
        replies: The connection in the members' account on which replies are published.
        core: The daemon's connection in the JetStream account.
        members: Disconnects users who flood.
        consumers: Handles control requests.
        quota: Counts stored frames and tracks who may store no more; None if quotas are not enforced.
        get_status: Returns nats-server's status as of the last poll.
    """

    def __init__(
        self,
        context: SessionContext,
        connections: IngestConnections,
        replies: Client,
        core: Client,
        members: MemberConnections,
        consumers: ConsumerManager,
        quota: MessageQuota | None,
        get_status: Callable[[], NatsStatus],
    ) -> None:
        self._context = context
        self._connections = connections
        self._replies = replies
        self._idle: set[str] = set()
        self._members = members
        self._consumers = consumers
        self._quota = quota
        self._enforced = context.options.mode is BusAuth.ENFORCE
        self._limits = SenderRateLimiter()
        self._queue = FairQueue()
        self._order_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._workers = BackgroundTasks(log_errors(context.log.error))
        self._closed = False
        self._is_standalone = context.options.is_standalone
        self._queue_timeout = STANDALONE_TIMEOUT if self._is_standalone else QUEUE_TIMEOUT
        ack_timeout = STANDALONE_TIMEOUT if self._is_standalone else ACK_TIMEOUT
        self._writer = FrameWriter(core, context.loss_detector, ack_timeout, self._count_stored)
        self._free_space = FreeSpace(get_status)
        self._group_commit = GroupCommit(
            self._writer, self._check_not_revoked, self._free_space.estimate, get_status().version
        )
        self._notices: dict[str, _Notice] = {}  # by frame id, for each pending frame of a standalone node
        self._revoked_at: dict[RevokedAccess, float] = {}
        self._overload = OverloadDetector()
        self._overload_logged_at = -math.inf

    @property
    def is_overloaded(self) -> bool:
        return self._overload.is_overloaded(time.monotonic())

    async def start(self) -> None:
        """Start the service. Without authentication, senders cannot be told apart and share one subscription."""
        await self._writer.start()
        if self._enforced:
            self._workers.spawn(self._release_idle_users(), "idle user release")
        else:
            await self._subscribe("*")

    async def run_group_commit(self) -> None:
        """Write a standalone node's frames until cancelled. In a cluster, Raft already shares the syncs."""
        await self._group_commit.run()

    def revoke(self, user: str, room: str | None) -> None:
        """Reject the frames of `user` that have been received but not written, for `room` or for all rooms.

        For all rooms, the caller must disconnect the user at once: nothing is received until their next login.
        """
        self._revoked_at[user, room] = time.monotonic()
        for revoked_user, revoked_room in list(self._revoked_at):
            if not self._queue.has_pending(revoked_user):
                del self._revoked_at[revoked_user, revoked_room]
        if room is None and user in self._connections.users:
            # Discard the unread frames too. They may come from a revoked device of a user who can still write.
            self._connections.release(user)

    async def prepare(self, user: str) -> None:
        """Make sure that the messages of `user`, who is logging in, will be received.

        Raises:
            BrokerUnavailableError: nats-server does not accept another connection.
        """
        if self._enforced:
            self._idle.discard(user)
            await self._subscribe(user)

    async def close(self) -> None:
        """Abandon the pending frames; their senders retry."""
        self._closed = True
        for notice in self._notices.values():
            notice.timer.cancel()
        await self._workers.close()

    async def _subscribe(self, user: str) -> None:
        node = self._context.options.cluster_node
        frames = node_local(subjects.room_messages("*", user), node)
        control = node_local(subjects.control(user, subjects.DELIVER), node)
        await self._connections.subscribe(user, {frames: self._on_frame, control: self._on_control})

    async def _release_idle_users(self) -> None:
        users = self._connections.users
        registry = self._members.registry
        while True:
            self._idle = {user for user in users if not registry.count_for(user)}
            await asyncio.sleep(IDLE_TIMEOUT)
            for user in self._idle.intersection(users):
                self._connections.release(user)

    async def _on_frame(self, message: Msg) -> None:
        # nats-server's publish permissions have authenticated the user that the subject names.
        _, room, _, user, *_ = message.subject.split(".")
        if self._ignores(user):
            return
        if not self._accepts_reply(user, message.reply):
            self._context.hooks.on_frame_rejected(InvalidInputError.code)
            await self._ban_if_flooding(user, message)
            return
        if self._enforced:
            self._members.traffic.exempt(user, len(message.data))
        is_first = not self._queue.has_pending(user)
        frame = PendingFrame(user, room, message.data, message.reply, time.monotonic(), is_first=is_first)
        rejection = self._enqueue(frame)
        if rejection is None:
            self._dispatch()
            return
        if not rejection.pending:
            await self._reply(frame.reply, self._reject(rejection))
        elif frame.reply != self._notices[frame.id].reply:  # otherwise the first copy's replies answer this copy too
            await self._reply(frame.reply, rejection.encode())
        await self._ban_if_flooding(user, message)

    async def _on_control(self, message: Msg) -> None:
        user = message.subject.split(".")[1]
        if self._ignores(user):
            return
        if self._accepts_reply(user, message.reply):
            is_slow = subjects.SLOW_HEARTBEAT_HEADER in (message.headers or {})
            reply = partial(self._reply, message.reply)
            await self._consumers.request(user, message.data, reply, wants_slow_heartbeat=is_slow)
        await self._ban_if_flooding(user, message)

    def _ignores(self, user: str) -> bool:
        if self._closed:
            return True
        if self._enforced:
            return user not in self._connections.users
        return not admission.is_valid_subject_token(user)

    def _accepts_reply(self, user: str, reply: str) -> bool:
        return admission.is_valid_reply_subject(reply, user if self._enforced else None)

    async def _ban_if_flooding(self, user: str, message: Msg) -> None:
        """Count a rejected frame or a delivery request, and ban its sender for a flood.

        Handling a flood costs CPU time that other users need. A busy daemon may read too slowly to see the flood rate,
        so the number of unhandled messages counts as well.
        """
        if user in self._connections.users and (
            not self._limits.try_acquire_unstored(user, len(message.data), time.monotonic())
            or self._connections.backlog(user) > admission.FLOOD_BURST
        ):
            self._connections.release(user)
            self._workers.spawn(self._ban(user), "ban")
        await asyncio.sleep(0)  # otherwise nats-py handles this user's whole backlog before any other task runs

    async def _ban(self, user: str) -> None:
        with contextlib.suppress(BrokerUnavailableError):  # `watch_traffic` bans the user again if the flood goes on
            await self._members.ban(user)

    def _enqueue(self, frame: PendingFrame) -> Rejection | None:
        if rejection := admission.check_frame(frame.room, len(frame.data), self._context.options.max_payload):
            return rejection
        error = self._quota.exceeded.get(frame.user) if self._quota is not None else None
        if error and self._context.reserve.fits():  # below the reserve, every sender gets the reserve's error
            return admission.over_quota(error)
        if self._enforced and (rejection := self._limits.acquire(frame.user, len(frame.data), frame.received_at)):
            return rejection
        if frame.id in self._notices:
            return admission.STILL_PENDING
        if rejection := self._queue.put(frame):
            return rejection
        if self._is_standalone:
            self._schedule_notice(frame)
        return None

    def _schedule_notice(self, frame: PendingFrame) -> None:
        timer = asyncio.get_running_loop().call_later(NOTICE_INTERVAL, self._send_notice, frame)
        self._notices[frame.id] = _Notice(frame.reply, timer)

    def _send_notice(self, frame: PendingFrame) -> None:
        if frame.is_first:
            self._record_slow_frame()
        self._workers.spawn(self._reply(frame.reply, admission.STILL_PENDING.encode()), "pending notice")
        self._schedule_notice(frame)

    def _dispatch(self) -> None:
        while not self._closed and (frame := self._queue.take()):
            self._workers.spawn(self._process(frame), "ingest")

    async def _process(self, frame: PendingFrame) -> None:
        try:
            outcome = await self._authorize(frame) or await self._store(frame)
            await self._reply(frame.reply, self._build_reply(outcome))
        finally:
            if notice := self._notices.pop(frame.id, None):
                notice.timer.cancel()
            self._queue.finish(frame)
            self._dispatch()

    async def _authorize(self, frame: PendingFrame) -> Rejection | None:
        """Check the write permission when the frame leaves the queue, so that a removal applies to queued frames."""
        remaining = frame.received_at + self._queue_timeout - time.monotonic()
        if remaining <= 0:
            return unavailable(f"the frame was queued for more than {self._queue_timeout:g} s: try again")
        if not self._enforced:
            return None
        try:
            # The policy may have to load the room. The lock keeps later frames from overtaking this one meanwhile.
            async with asyncio.timeout(remaining), self._order_locks.setdefault(frame.user, asyncio.Lock()):
                allowed = await self._context.policy.may_write(frame.user, frame.room)
            if allowed:
                self._check_device(frame)
        except TimeoutError:
            return unavailable("the room is still being loaded: try again")
        except UnknownUserError:
            return admission.DEVICE_REVOKED
        except UnibusError as error:
            return unavailable(error.message)
        return None if allowed else admission.NOT_A_WRITER

    def _check_device(self, frame: PendingFrame) -> None:
        """Raise `UnknownUserError` if the frame names a revoked device as its signer.

        nats-server keeps reading from a kicked connection for as long as a write to that connection blocks. A frame's
        subject names only the user, who can still write. Readers reject a frame that names another signer than its own.
        """
        try:
            device = read_envelope(frame.data).device
        except FrameInvalidError:
            return  # the frame may have a newer version, so only readers judge it
        if self._context.policy.user_of(device) is not None:
            self._context.policy.require_device(device)

    def _check_not_revoked(self, frame: PendingFrame) -> Rejection | None:
        for room in (frame.room, None):
            if frame.received_at <= self._revoked_at.get((frame.user, room), -math.inf):
                return _ACCESS_CHANGED
        return None

    async def _store(self, frame: PendingFrame) -> Outcome:
        try:
            with self._context.reserve.hold(len(frame.data)):
                if self._is_standalone:
                    return await self._group_commit.write(frame)
                return self._check_not_revoked(frame) or await self._writer.write(frame)
        except StorageUnavailableError as error:
            return admission.over_quota(error)

    def _build_reply(self, outcome: Outcome) -> bytes:
        """Return a JetStream PubAck, in which `seq` is the frame number."""
        match outcome:
            case Stored(number, is_duplicate):
                ack = {"stream": subjects.STREAM, "seq": number}
                return dump_json({**ack, "duplicate": True} if is_duplicate else ack)
            case Refused(reply):
                self._context.hooks.on_frame_rejected(StorageUnavailableError.code)
                return reply
            case Rejection():
                return self._reject(outcome)

    def _count_stored(self, frame: FrameSummary) -> None:
        seconds = time.monotonic() - frame.received_at
        self._context.hooks.on_frame_stored(frame.size, seconds)
        if self._quota is not None:
            self._quota.count(frame.user, frame.room, frame.size)
        self._free_space.count(frame.size)
        if frame.is_first and seconds > SLOW_SECONDS:
            self._record_slow_frame()

    def _record_slow_frame(self) -> None:
        now = time.monotonic()
        self._overload.record_slow_frame(now)
        if self.is_overloaded and now - self._overload_logged_at > _OVERLOAD_LOG_INTERVAL:
            self._overload_logged_at = now
            self._context.log.warning("node is overloaded", reason=OVERLOADED)

    def _reject(self, rejection: Rejection) -> bytes:
        self._context.hooks.on_frame_rejected(rejection.type)
        return rejection.encode()

    async def _reply(self, subject: str, body: bytes) -> None:
        if subject:
            with contextlib.suppress(nats.errors.Error, OSError):  # a client retries when a reply is lost
                await self._replies.publish(subject, body)
