"""Applies the bucket's messages to this node's replica in stream order.

The stream republishes each message as it is stored. Gaps caused by a lost connection or leader are fetched explicitly.
The follower never skips a sequence that may hold an entry, and never modifies an entry.
"""

import asyncio
import hashlib
from collections import deque
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import NamedTuple

from structlog.typing import FilteringBoundLogger

from unibus._errors import StorageUnavailableError
from unibus.server.store.interface import Append, PositionConflictError
from unibus.server.store.jetstream import StreamMessage
from unibus.server.store.kv.bucket import RecordBucket
from unibus.server.store.kv.entry import DecodeError, parse_log_key, unpack
from unibus.server.store.kv.progress import ReplicaProgress
from unibus.server.store.kv.replica import SqliteReplica
from unibus.server.store.kv.roster import Roster
from unibus.server.store.sqlite.plan import Checkpoint

MAX_QUEUED_BYTES = 64 * 1024 * 1024
"""Messages beyond this limit are dropped from the queue and fetched later."""
_CONCURRENT_GAP_CHECKS = 64
_MAX_BATCH = 512
_REMEMBERED_MESSAGES = 4096  # a duplicate of an older message causes a needless resynchronization
_OVERHEAD = 2048  # approximate memory per message, excluding its payload
REPLACED = "the cluster's record bucket was replaced"
_RECORDS_LOST = (
    "the cluster has lost records that this node has applied, so this node refuses all clients: restore a backup. "
    "to continue without those records instead, move the node's data directory aside (on a single node, "
    "only replica.sqlite3) and repeat recent removals"
)
_POLL_INTERVAL = 0.02  # seconds between polls of a lagging replica


class AppliedEntry(NamedTuple):
    """An entry that is now in the replica, its position, and the tag of its writer."""

    append: Append
    position: int
    tag: bytes


def digest(message: StreamMessage) -> bytes:
    """Return a hash that identifies a message."""
    return hashlib.sha256(message.key.encode() + b"\0" + message.data).digest()


def _decode(message: StreamMessage) -> AppliedEntry:
    try:
        log, position = parse_log_key(message.key)
        append, tag = unpack(log, position, message.data)
    except DecodeError as error:
        raise StorageUnavailableError(
            f"cannot decode record {message.key}: upgrade this node, or restore a backup if it is up to date"
        ) from error
    return AppliedEntry(append, position, tag)


class StreamReplacedError(StorageUnavailableError):
    """A sequence number was reused, which means that the stream was replaced."""


class RecordsLostError(StorageUnavailableError):
    """The stream no longer contains a record that the replica has applied."""


class BucketFollower:
    """Replicates `bucket` while `run` is active, calling `on_applied` with entries once they are readable."""

    def __init__(
        self,
        bucket: RecordBucket,
        replica: SqliteReplica,
        progress: ReplicaProgress,
        stream: str,
        roster: Roster,
        on_applied: Callable[[Sequence[AppliedEntry]], None],
        log: FilteringBoundLogger,
    ) -> None:
        self._bucket = bucket
        self._replica = replica
        self._progress = progress
        self._stream = stream
        self._roster = roster
        self._on_applied = on_applied
        self._log = log
        self._queue: deque[StreamMessage] = deque()
        self._queued_bytes = 0
        self._target = 0
        self._replay_until = 0
        self._recent: deque[tuple[int, float]] = deque(maxlen=_REMEMBERED_MESSAGES)  # sequences and timestamps
        self._wake = asyncio.Event()

    async def resume(self, replay_until: int) -> None:
        """Continue after the local replica's checkpoint.

        If `replay_until` is not 0, replay the stream from its start instead, to find entries that the local replica
        missed up to that sequence.

        Raises:
            RecordsLostError: The stream no longer contains the checkpoint.
        """
        sequence = await self._verify_checkpoint()
        if replay_until:
            self._progress.invalidate()
            self._replay_until = replay_until
            sequence = 0
        self._progress.restart(sequence)

    async def _verify_checkpoint(self) -> int:
        checkpoint = await self._replica.checkpoint()
        if checkpoint.sequence:
            message = await self._bucket.get_message(checkpoint.sequence) if checkpoint.stream == self._stream else None
            if message is None or digest(message) != checkpoint.digest:
                self._progress.invalidate()
                raise RecordsLostError(_RECORDS_LOST)
        return checkpoint.sequence

    async def load_roster(self, until: int) -> None:
        """Load the removed names, and the nodes that registered up to the sequence `until`.

        They are read from the leader, because a replica might omit a node. A node's newer heartbeat replaces its
        registration, so reading continues past `until`. Reading stops at the end of the stream, or when a node appears
        for the second time after `until`.
        """
        messages: dict[str, StreamMessage] = {}
        sequence = 0
        while (message := await self._bucket.next_from_leader(sequence, "node.*")) is not None:
            if message.key in messages and messages[message.key].sequence > until:
                break
            messages[message.key] = message
            sequence = message.sequence
        sequence = 0
        while (message := await self._bucket.next_from_leader(sequence, "removed.*")) is not None:
            messages[message.key] = message
            sequence = message.sequence
        self._roster.load(messages.values())

    def on_message(self, message: StreamMessage) -> None:
        """Queue a republished message.

        Raises:
            StreamReplacedError: The message is new but reuses an applied sequence.
        """
        if message.sequence <= self._progress.applied and not self._is_late(message):
            raise StreamReplacedError(REPLACED)
        if not message.deleted:
            self._roster.refresh(message.key, message.data, direct=False)
        self._enqueue(message)

    def _is_late(self, message: StreamMessage) -> bool:
        """Return whether this message was already applied, or was skipped because it had been replaced.

        Timestamps are compared only for equality, because each leader uses its own clock.
        """
        for sequence, timestamp in reversed(self._recent):
            if sequence <= message.sequence:
                return sequence < message.sequence or timestamp == message.timestamp
        return not self._recent

    async def run(self) -> None:
        """Apply messages until cancelled or until storage or the connection fails."""
        while True:
            if messages := self._dequeue():
                await self._apply(messages)
            elif self._target <= self._progress.applied:
                await self._wake.wait()
                self._wake.clear()
            elif messages := await self._fetch():
                await self._apply(messages)
            else:
                await asyncio.sleep(_POLL_INTERVAL)

    async def _fetch(self) -> list[StreamMessage]:
        """Fetch the next messages from any replica. A damaged replica omits messages, so each gap is checked."""
        start = self._progress.applied
        messages = await self._bucket.fetch_after(start)
        if messages:  # the stream may have been rolled back, and have grown again, while this node was cut off
            await self._verify_checkpoint()
        return await self._check_gaps(start, messages)

    async def _check_gaps(self, start: int, messages: list[StreamMessage]) -> list[StreamMessage]:
        """Return `messages`. If the leader has a record in a gap between them, end the list with that record."""
        bounds = pairwise([start, *(message.sequence for message in messages)])
        gaps = [(index, low, high) for index, (low, high) in enumerate(bounds) if high > low + 1]
        for first in range(0, len(gaps), _CONCURRENT_GAP_CHECKS):
            group = gaps[first : first + _CONCURRENT_GAP_CHECKS]
            records = await asyncio.gather(*(self._bucket.next_from_leader(low, "log.>") for _, low, _ in group))
            for (index, _, high), record in zip(group, records, strict=True):
                if record is not None and record.sequence < high:
                    return [*messages[:index], record]
        return messages

    def request_fetch(self, sequence: int) -> None:
        """Schedule a fetch up to `sequence`, whose republished message appears to be lost."""
        self._target = max(self._target, sequence)
        self._wake.set()

    def _enqueue(self, message: StreamMessage) -> None:
        if self._queued_bytes + len(message.data) + _OVERHEAD > MAX_QUEUED_BYTES:
            self.request_fetch(message.sequence)
            return
        self._queued_bytes += len(message.data) + _OVERHEAD
        self._queue.append(message)
        self._wake.set()

    def _dequeue(self) -> list[StreamMessage]:
        """Dequeue the messages that directly follow the applied sequence."""
        messages: list[StreamMessage] = []
        sequence = self._progress.applied
        while self._queue and len(messages) < _MAX_BATCH and self._queue[0].sequence <= sequence + 1:
            message = self._queue.popleft()
            self._queued_bytes -= len(message.data) + _OVERHEAD
            if message.sequence > sequence:
                messages.append(message)
                sequence = message.sequence
        if self._queue and not messages:
            self._target = max(self._target, self._queue[0].sequence)
        return messages

    async def _apply(self, messages: Sequence[StreamMessage]) -> None:
        batch: list[tuple[StreamMessage, AppliedEntry]] = []
        self._recent.extend((message.sequence, message.timestamp) for message in messages)
        for message in messages:
            if message.key.startswith("log."):
                if message.deleted:
                    self._log.error("record was deleted from the cluster; keeping the local copy", key=message.key)
                    continue
                batch.append((message, _decode(message)))
            else:
                self._roster.apply(message)
        batch = await self._skip_replayed(batch)
        entries = await self._commit(batch) if batch else []
        self._advance(messages[-1], entries)

    async def _skip_replayed(
        self, batch: list[tuple[StreamMessage, AppliedEntry]]
    ) -> list[tuple[StreamMessage, AppliedEntry]]:
        """During a replay, leave out the entries that the local replica already has."""
        if not batch or batch[0][0].sequence > self._replay_until:
            return batch
        lengths = await self._replica.lengths({entry.append.log for _, entry in batch})
        return [(message, entry) for message, entry in batch if entry.position > lengths.get(entry.append.log, 0)]

    def _advance(self, message: StreamMessage, entries: Sequence[AppliedEntry]) -> None:
        self._progress.advance(message.sequence)
        self._on_applied(entries)

    async def _commit(self, batch: Sequence[tuple[StreamMessage, AppliedEntry]]) -> list[AppliedEntry]:
        last, _ = batch[-1]
        entries = [entry for _, entry in batch]
        try:
            checkpoint = Checkpoint(self._stream, last.sequence, digest(last))
            await self._replica.apply((entry.append for entry in entries), checkpoint)
        except PositionConflictError:
            if len(batch) > 1:
                for item in batch:  # report each immediately, because the next may fail
                    self._advance(item[0], await self._commit([item]))
                return []
            await self._report_conflict(entries[0])
            return []
        return entries

    async def _report_conflict(self, entry: AppliedEntry) -> None:
        """Raise if the entries before `entry` are missing. Otherwise log that `entry` overwrote another entry."""
        append, position, _ = entry
        if position > await self._replica.length(append.log):
            raise StorageUnavailableError(
                f"the cluster lacks records of {append.log} before position {position}: restore a backup"
            ) from None
        # Nodes never overwrite a key, so someone else must be using the cluster's credentials.
        self._log.error(
            "record was overwritten in the cluster; keeping the original",
            log=append.log,
            position=position,
        )
