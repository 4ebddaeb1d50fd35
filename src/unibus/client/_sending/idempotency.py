"""Stores a message once per idempotency key.

The key is a header of its message, so a client learns which keys were used by reading the room. The node limits how
often a user may start to read, so a client that keeps sending keys follows its user's messages instead.

Two processes can still store one key at the same moment. For jobs, `key_index` then decides which one counts.
"""

import asyncio
import re
import time
from collections import OrderedDict
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple, Protocol, Unpack, cast
from weakref import WeakValueDictionary

from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import cancel_tasks, retrieve_exception
from unibus.client._http.session import CLOSED_MESSAGE
from unibus.client._sending.batching import PublishFuture
from unibus.client._sending.key_index import KEY_LIFETIME, MAX_KEYS, KeyedJob, KeyIndex
from unibus.client._state.frame_order import MAX_CLOCK_SKEW
from unibus.client.messages import (
    Message,
    Payload,
    Receipt,
    RejectedFrame,
    SendOptions,
    frame_of,
    ignore_expiry,
    is_for_queue,
)
from unibus.crypto.nkeys import DeviceId
from unibus.errors import InvalidInputError, UnibusError
from unibus.errors._remedies import Advice, Remedy
from unibus.model.headers import HEADER_NAME

RECENT_MESSAGES = 250
"""How many of the latest messages are searched whatever their age, for callers that accept older keys."""
RECENT_BYTES = 16 * 2**20
"""Limit for the total size of the `RECENT_MESSAGES` that are searched."""
BUSY_INTERVAL = 30.0
"""A client starts to follow its user's messages when it reads the room twice within this many seconds."""


class _Follower(Protocol):
    @property
    def has_stopped(self) -> bool: ...

    async def catch_up(self) -> bool: ...

    async def wait_for_frame(self, sequence: int) -> bool: ...

    async def close(self) -> None: ...


class _Retention(Protocol):
    @property
    def max_age(self) -> int | None: ...


class _Room(Protocol):
    @property
    def retention(self) -> _Retention: ...

    def messages(
        self, since: Message | datetime, *, follow: bool, on_rejected: Callable[[RejectedFrame], None]
    ) -> AsyncGenerator[Message]: ...

    async def history(self, limit: int, *, max_bytes: int) -> list[Message]: ...

    async def frame_messages(self, position: Receipt) -> list[Message]: ...

    def _follow_own(self, since: Message | datetime, on_message: Callable[[Message], None]) -> _Follower: ...

    async def _delete_repeat(self, receipt: Receipt) -> None: ...

    def _is_deleted(self, sender_id: str, message_id: str) -> bool: ...

    def _is_revoked(self, device: DeviceId) -> bool: ...


class _Attempt(NamedTuple):
    """The latest send with a key. Times are Unix seconds. Retries renew `used_at` while the outcome is unknown."""

    outcome: Receipt | PublishFuture
    sent_at: float
    used_at: float
    device: DeviceId | None  # the message's signer, if the message was read from the room


@dataclass(slots=True)
class SentKeys:
    """What a client knows about its user's keys in one room. A send waits `timeout` seconds for them to be read."""

    timeout: float
    queue: str | None  # the queue whose jobs have these keys, or None for ordinary messages
    attempts: OrderedDict[str, _Attempt] = field(default_factory=OrderedDict)
    locks: WeakValueDictionary[str, asyncio.Lock] = field(default_factory=WeakValueDictionary)
    loader: asyncio.Task[None] | None = None
    loading: asyncio.Lock = field(default_factory=asyncio.Lock)
    loaded_at: float = 0.0  # when the last successful load began, in Unix seconds
    last_read: Message | None = None  # the user's keys up to this message are known, and the next load continues here
    follower: _Follower | None = None
    jobs: KeyIndex | None = field(init=False)

    def __post_init__(self) -> None:
        self.jobs = None if self.queue is None else KeyIndex(self.queue)

    @property
    def searched(self) -> int:
        """The last frame up to which the user's keys are known."""
        return self.last_read.position.sequence if self.last_read else 0

    async def close(self) -> None:
        """Stop reading keys."""
        await cancel_tasks(self.loader)
        if self.follower is not None:
            await self.follower.close()


class IdempotentSender:
    """The steps of `Room.send` with an `idempotency_key`. Get it from `Room.idempotent_sender`. Provisional.

    Keys, payloads, options and errors are the same as for `Room.send`. A room's senders share what they know about
    keys.
    """

    def __init__(
        self, room: _Room, user: str, keys: SentKeys, enqueue: Callable[[Payload, SendOptions, str], PublishFuture]
    ) -> None:
        self._room = room
        self._user = user
        self._keys = keys
        self._enqueue = enqueue

    async def load(self, *, catch_up: bool = False) -> None:
        """Read the keys of earlier processes from the room, once. Reading continues if the caller is cancelled.

        Args:
            catch_up: Also read the keys that other processes have stored since the previous call.
        """
        if catch_up or not self._keys.loaded_at:
            await self._wait_for_read(self._share_next_read())

    async def find(self, key: str, max_age: float = KEY_LIFETIME) -> Receipt | None:
        """Return the receipt for a key that was used in the last `max_age` seconds, or None if nothing was stored."""
        receipt = await self._find_sent(key, max_age)
        if receipt is not None:
            receipt = await self._choose_job(key, receipt)
        if receipt is not None and self._is_cancelled(receipt):
            self._forget_message(key, receipt)
            return None
        return receipt

    async def _find_sent(self, key: str, max_age: float) -> Receipt | None:
        attempt = self._keys.attempts.get(key)
        if attempt is None or time.time() - attempt.used_at > max_age:
            return None
        if attempt.device is not None and self._room._is_revoked(attempt.device):  # noqa: SLF001 - not public
            self.forget(key)
            return None
        if isinstance(future := attempt.outcome, Receipt):
            return future
        self._remember(key, future, attempt.sent_at)
        try:
            self._remember(key, await future, attempt.sent_at)
        except UnibusError:
            if not future.withdraw():  # published but not acknowledged: read the room to see if it was stored
                await self._wait_for_read(self._read_since(_allow_for_skew(attempt.sent_at)))
        if (outcome := self._keys.attempts.get(key, attempt).outcome) is future:
            self.forget(key)
        return outcome if isinstance(outcome, Receipt) else None

    async def send(self, key: str, data: Payload, **options: Unpack[SendOptions]) -> Receipt:
        """Send a message unless `find` has its key. Call `load` first if another process may have used the key."""
        async with self._keys.locks.setdefault(check_key(key), asyncio.Lock()):
            if receipt := await self.find(key):
                return receipt
            sent_at = time.time() - 0.001  # frames have timestamps in whole milliseconds
            searched = self._keys.searched
            if self._keys.jobs is not None and self._keys.loaded_at:
                options |= cast("SendOptions", {"_searched": searched})
            future = self._enqueue(data, options, key)
            self._remember(key, future, sent_at)
            try:
                receipt = await future
            finally:
                if future.withdraw():
                    self.forget(key)
            self._remember(key, receipt, sent_at)
            return receipt if receipt.sequence == searched + 1 else await self._choose_job(key, receipt)

    async def _choose_job(self, key: str, receipt: Receipt) -> Receipt:
        """Return the job that counts. If another process was first with the key, delete the job at `receipt`."""
        keys = self._keys
        if keys.jobs is None or not keys.loaded_at:
            return receipt
        job = keys.jobs.find(self._user, key, receipt)
        if job is None:
            await self._read_through(receipt)
            job = keys.jobs.find(self._user, key, receipt)
        original = job and keys.jobs.find_original(key, job, self._is_void)
        if original is None:
            return receipt
        self._remember(key, original.receipt, time.time(), device=original.device)
        with suppress(UnibusError):  # workers skip the repeat anyway, unless the original is cancelled before it runs
            await self._room._delete_repeat(receipt)  # noqa: SLF001 - not public
        return original.receipt

    async def _read_through(self, receipt: Receipt) -> None:
        follower = self._keys.follower
        if follower is None or follower.has_stopped or not await follower.wait_for_frame(receipt.sequence):
            await self.load(catch_up=True)

    def _is_void(self, job: KeyedJob) -> bool:
        return self._is_cancelled(job.receipt) or self._room._is_revoked(job.device)  # noqa: SLF001 - not public

    def _is_cancelled(self, receipt: Receipt) -> bool:
        """Return whether a job is deleted. The key of a deleted message that is no job stays known."""
        return self._keys.queue is not None and self._room._is_deleted(self._user, receipt.id)  # noqa: SLF001 - not public

    def _forget_message(self, key: str, receipt: Receipt) -> None:
        """Forget a key, unless a concurrent call has already sent it again."""
        attempt = self._keys.attempts.get(key)
        if attempt is not None and isinstance(attempt.outcome, Receipt) and attempt.outcome.id == receipt.id:
            self.forget(key)

    def forget(self, key: str) -> None:
        """Free the memory of a key that will not be used again."""
        self._keys.attempts.pop(key, None)
        if self._keys.jobs is not None:  # after a restore, a lost job must not pass for the original of a new one
            self._keys.jobs.forget(self._user, key)

    async def find_stored(self, key: str) -> Receipt | None:
        """Like `find`, but read the room to notice if the job was cancelled, or a restore has lost the message."""
        receipt = await self.find(key)
        attempt = self._keys.attempts.get(key)
        if receipt is None or attempt is None:
            return receipt
        messages = await self._wait_for_read(self._room.frame_messages(receipt))
        is_stored = any(message.id == receipt.id for message in messages)
        max_age = self._room.retention.max_age
        has_expired = max_age is not None and time.time() - attempt.sent_at > max_age
        is_deleted = self._room._is_deleted(self._user, receipt.id)  # noqa: SLF001 - not public
        if (is_stored or has_expired or is_deleted) and not self._is_cancelled(receipt):
            return receipt
        self._forget_message(key, receipt)
        return None

    def _remember(
        self,
        key: str,
        outcome: Receipt | PublishFuture,
        sent_at: float,
        used_at: float = 0,
        device: DeviceId | None = None,
    ) -> None:
        attempts = self._keys.attempts
        attempts[key] = _Attempt(outcome, sent_at, used_at or time.time(), device)
        attempts.move_to_end(key)
        if len(attempts) > MAX_KEYS:
            attempts.popitem(last=False)

    async def _wait_for_read[T](self, read: Awaitable[T]) -> T:
        try:
            async with asyncio.timeout(self._keys.timeout):  # this is part of a send, which has its own timeout
                return await read
        except TimeoutError:
            failure = (
                f"cannot read the room within {self._keys.timeout:g} s to look for the idempotency key (the bus is "
                "unavailable or still loading its history, or the last hour's messages take too long to download)"
            )
            raise BrokerUnavailableError(Advice(failure, Remedy.RESEND_WITH_KEY)) from None

    async def _share_next_read(self) -> None:
        """Wait for a read that begins after this call. A read that is already running may miss a new key."""
        keys = self._keys
        earlier = keys.loader
        async with keys.loading:  # callers continue in the order in which they came
            task = keys.loader
            if task is not None and not task.done():
                await asyncio.wait([task])
            if task is None or task is earlier:
                task = keys.loader = asyncio.create_task(self._load(), name="load idempotency keys")
                task.add_done_callback(retrieve_exception)
                await asyncio.wait([task])
        if task.cancelled():
            raise BrokerUnavailableError(CLOSED_MESSAGE)
        task.result()

    async def _load(self) -> None:
        """Learn every key that was stored before this call."""
        keys = self._keys
        now = time.time()
        if not (keys.follower and await keys.follower.catch_up()):
            await self._read_new_keys(now)
        keys.loaded_at = now

    async def _read_new_keys(self, now: float) -> None:
        keys = self._keys
        if not keys.loaded_at:
            for message in await self._room.history(RECENT_MESSAGES, max_bytes=RECENT_BYTES):
                self._record(message)
        if now - keys.loaded_at > KEY_LIFETIME:
            keys.last_read = None
        start = keys.last_read or _allow_for_skew(now - KEY_LIFETIME)
        keys.last_read = await self._read_since(start) or keys.last_read
        is_busy = now - keys.loaded_at < BUSY_INTERVAL
        if is_busy and (keys.follower is None or keys.follower.has_stopped):
            keys.follower = self._room._follow_own(keys.last_read or start, self._record_followed)  # noqa: SLF001 - not public

    def _record_followed(self, message: Message) -> None:
        self._record(message)
        self._keys.last_read = message

    async def _read_since(self, start: Message | datetime) -> Message | None:
        """Record the keys up to the room's end, and return the last message that was read."""
        message = None
        async with aclosing(self._room.messages(start, follow=False, on_rejected=ignore_expiry())) as messages:
            async for message in messages:
                self._record(message)
        return message

    def _record(self, message: Message) -> None:
        # Every member can read and copy a key. Ignore the keys of other users and of revoked devices, which could
        # otherwise suppress this user's messages.
        if (key := message.idempotency_key) is None or message.sender_id != self._user or message.device_revoked:
            return
        if not is_for_queue(message, self._keys.queue):
            return
        if (jobs := self._keys.jobs) is not None:
            jobs.add(message)
            if jobs.find_original(key, KeyedJob.of(message), self._is_void):
                return
        known = self._keys.attempts.get(key)
        sent_at = message.sent_at.timestamp()
        is_free = known is not None and isinstance(known.outcome, Receipt) and self._is_cancelled(known.outcome)
        if known is None or is_free or known.sent_at <= sent_at:
            used_at = max(sent_at, known.used_at) if known else sent_at
            frame = frame_of(message)
            self._remember(key, Receipt(*message.position, frame.id), sent_at, used_at, frame.envelope.device)


def _allow_for_skew(since: float) -> datetime:
    """Return a start time early enough to include `since`, even if the node's clock is behind ours."""
    return datetime.fromtimestamp(since - MAX_CLOCK_SKEW, UTC)


def check_key(key: str) -> str:
    """Return `key`, or raise `InvalidInputError` if it is not a valid idempotency key."""
    if type(key) is not str or not re.fullmatch(HEADER_NAME, key):
        raise InvalidInputError(f"invalid idempotency_key {key!r:.80}: use 1 to 64 ASCII characters, without spaces")
    return key
