"""Writes entries and claims to the cluster in atomic batches (NATS ADR-50).

A batch costs one disk sync on a quorum of nodes, whatever its size. A write succeeds only once it is acknowledged and
readable on this node, and is never reported as rejected if it may have been applied.
"""

import asyncio
import contextlib
import os
from collections import OrderedDict
from collections.abc import AsyncIterator, Sequence
from typing import Any, NamedTuple

import nats.errors

from unibus._util.tasks import resolve_future, retrieve_exception
from unibus.errors import InvalidInputError, StorageUnavailableError, TooLargeError
from unibus.server.store.interface import INVALID_UNICODE, Append, PositionConflictError
from unibus.server.store.kv.bucket import REQUEST_TIMEOUT, NewKey
from unibus.server.store.kv.entry import MAX_ENTRY_BYTES, TAG_BYTES, log_key, pack
from unibus.server.store.kv.follower import AppliedEntry
from unibus.server.store.kv.node import KvNode
from unibus.server.store.kv.queue import QUEUE_TIMED_OUT, BatchQueue, QueuedWrite
from unibus.server.store.sqlite.plan import AppendGroup, assign_positions

OUTCOME_UNKNOWN = "the cluster did not respond, so the outcome of the write is unknown: it is safe to retry"
MAX_BATCH_APPENDS = 128
MAX_BATCH_CLAIMS = 256
MAX_UNBATCHED_CLAIMS = 8
"""Up to this many, concurrent single writes are faster than one batch."""
_MAX_RECENT_CLAIMS = 16_384
_RETRY_INTERVAL = 0.25  # before retrying a position that conflicted but was never written

QueuedAppend = QueuedWrite[AppendGroup, None]
QueuedClaim = QueuedWrite[NewKey, bool]


class _EntryMessage(NamedTuple):
    """An entry and its place in its log. The random `tag` identifies this writer's message."""

    log: str
    position: int
    tag: bytes
    entry: bytes


def _build_message(append: Append, position: int) -> _EntryMessage:
    tag = os.urandom(TAG_BYTES)
    return _EntryMessage(append.log, position, tag, pack(append, tag))


class KvWriter:
    """Writes through `node`. The owner must pass every replicated entry to `on_applied`."""

    def __init__(self, node: KvNode) -> None:
        self._node = node
        self._appends: BatchQueue[AppendGroup, None] = BatchQueue(
            self._write_all, MAX_BATCH_APPENDS, MAX_ENTRY_BYTES, REQUEST_TIMEOUT
        )
        self._claims: BatchQueue[NewKey, bool] = BatchQueue(
            self._claim_all, MAX_BATCH_CLAIMS, MAX_ENTRY_BYTES, REQUEST_TIMEOUT
        )
        self._pending_tags: dict[tuple[str, int], asyncio.Future[bytes]] = {}
        self._recent_claims: OrderedDict[str, None] = OrderedDict()

    async def append(self, group: AppendGroup) -> None:
        """Append entries atomically; see `Store.append`."""
        await self._appends.put(group, group.size)

    async def claim(self, key: str, value: bytes, ttl: int | None) -> bool:
        """Create `key` with a lifetime of `ttl` seconds. Return False if it already exists."""
        new_key = NewKey(key, value, ttl)
        if key in self._recent_claims:
            # Send known replays separately, so that they cannot fail other callers' batches.
            return await self._create([new_key])
        is_new = await self._claims.put(new_key)
        self._recent_claims[key] = None
        if len(self._recent_claims) > _MAX_RECENT_CLAIMS:
            self._recent_claims.popitem(last=False)
        return is_new

    def discard_claim(self, key: str) -> None:
        """Remove a pruned claim from the cache of recent claims."""
        self._recent_claims.pop(key, None)

    def on_applied(self, entries: Sequence[AppliedEntry]) -> None:
        """Notify pending writes that these entries have reached the replica."""
        for append, position, tag in entries:
            winning_tag = self._pending_tags.get((append.log, position))
            if winning_tag is not None and not winning_tag.done():
                winning_tag.set_result(tag)

    async def _claim_all(self, claims: Sequence[QueuedClaim]) -> None:
        unique: dict[str, QueuedClaim] = {}
        for waiter in claims:
            unique.setdefault(waiter.item.key, waiter)
        duplicates = [waiter for waiter in claims if unique[waiter.item.key] is not waiter]
        if len(unique) > MAX_UNBATCHED_CLAIMS and await self._create([waiter.item for waiter in unique.values()]):
            for waiter in unique.values():
                resolve_future(waiter.future, True)
        # A rejected batch does not say which key conflicted, so retry each on its own.
        await asyncio.gather(*(self._claim_alone(waiter) for waiter in unique.values() if not waiter.future.done()))
        await asyncio.gather(*(self._claim_alone(waiter) for waiter in duplicates))

    async def _claim_alone(self, waiter: QueuedClaim) -> None:
        try:
            resolve_future(waiter.future, await self._create([waiter.item]))
        except StorageUnavailableError as error:
            resolve_future(waiter.future, error)

    async def _create(self, new_keys: Sequence[NewKey]) -> bool:
        async with cluster_request(OUTCOME_UNKNOWN):
            started_at = self._node.now()
            sequence = await self._node.bucket.create(new_keys)
            if sequence is not None:
                await self._wait_readable(sequence, started_at)
        return sequence is not None

    async def _wait_readable(self, sequence: int, started_at: float) -> None:
        self._node.progress.record_ack(sequence, started_at)
        await self._node.wait_applied(sequence)

    async def _write_all(self, appends: Sequence[QueuedAppend]) -> None:
        if await self._write(appends):
            return
        remaining = [waiter for waiter in appends if not waiter.future.done()]
        if len(remaining) > 1:
            # Retry separately, so that one conflict does not block the other appends.
            for waiter in remaining:
                try:
                    await self._write_all([waiter])
                except StorageUnavailableError as error:
                    resolve_future(waiter.future, error)
            return
        async with cluster_request(QUEUE_TIMED_OUT):
            while not await self._write(remaining):  # noqa: ASYNC110 - a competing write can fail without any event
                await asyncio.sleep(_RETRY_INTERVAL)

    async def _write(self, appends: Sequence[QueuedAppend]) -> bool:
        """Try the batch once. Return True if all appends are resolved, or sync and return False on a conflict."""
        placements = await self._assign_positions(appends)
        if not placements:
            return True
        packed = [
            _build_message(append, position)
            for waiter, positions in placements
            for append, position in zip(waiter.item.appends, positions, strict=True)
        ]
        if await self._commit(packed):
            for waiter, _ in placements:
                resolve_future(waiter.future, None)
            return True
        async with cluster_request(QUEUE_TIMED_OUT):
            await self._node.sync()
        return False

    async def _assign_positions(self, appends: Sequence[QueuedAppend]) -> list[tuple[QueuedAppend, tuple[int, ...]]]:
        """Assign positions, failing conflicting appends with `PositionConflictError`."""
        results = await self._plan_positions(appends)
        if any(
            isinstance(positions, PositionConflictError) and _is_ahead_of_replica(waiter.item, positions)
            for waiter, positions in results
        ):
            async with cluster_request("this node did not catch up with the cluster in time: try again"):
                await self._node.sync()
            results = await self._plan_positions(appends)
        placements = []
        for waiter, positions in results:
            if isinstance(positions, PositionConflictError):
                resolve_future(waiter.future, positions)
            else:
                placements.append((waiter, positions))
        return placements

    async def _plan_positions(
        self, appends: Sequence[QueuedAppend]
    ) -> list[tuple[QueuedAppend, tuple[int, ...] | PositionConflictError]]:
        lengths = await self._node.replica.lengths({append.log for waiter in appends for append in waiter.item.appends})
        return [(waiter, assign_positions(waiter.item.appends, lengths)) for waiter in appends]

    async def _commit(self, packed: Sequence[_EntryMessage]) -> bool:
        """Write the entries atomically. Return False on a conflict."""
        new_keys = [NewKey(log_key(item.log, item.position), item.entry) for item in packed]
        last = packed[-1]
        slot = last.log, last.position
        winning_tag = self._pending_tags[slot] = asyncio.get_running_loop().create_future()
        started_at = self._node.now()
        request = asyncio.create_task(self._node.bucket.create(new_keys))
        request.add_done_callback(retrieve_exception)
        try:
            async with cluster_request(OUTCOME_UNKNOWN):
                # The replica reveals who won the position, even if the acknowledgement is lost.
                futures: list[asyncio.Future[Any]] = [request, winning_tag]
                await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
                if winning_tag.done():
                    return bool(winning_tag.result() == last.tag)
                sequence = await request
                if sequence is None:
                    return False
                await self._wait_readable(sequence, started_at)
                return True
        finally:
            request.cancel()
            del self._pending_tags[slot]
            winning_tag.cancel()


def _is_ahead_of_replica(group: AppendGroup, conflict: PositionConflictError) -> bool:
    """Return whether the conflict may be due only to replica lag."""
    return any(append.position is not None and append.position > conflict.length + 1 for append in group.appends)


def check_appends(appends: Sequence[Append]) -> None:
    """Check that each entry can be stored as one message.

    Raises:
        InvalidInputError: A log name is too long, or a name is not valid Unicode.
        TooLargeError: An entry exceeds `MAX_ENTRY_BYTES`.
    """
    for append in appends:
        log_key(append.log, 1)
        try:
            size = len(pack(append, bytes(TAG_BYTES)))
        except UnicodeEncodeError as error:
            raise InvalidInputError(INVALID_UNICODE) from error
        if size > MAX_ENTRY_BYTES:
            raise TooLargeError(f"an entry of {append.log} has {size} bytes, but the limit is {MAX_ENTRY_BYTES}")


@contextlib.asynccontextmanager
async def cluster_request(message: str) -> AsyncIterator[None]:
    """Apply a timeout, and translate it and connection errors to `StorageUnavailableError(message)`."""
    try:
        async with asyncio.timeout(REQUEST_TIMEOUT):
            yield
    except (TimeoutError, nats.errors.Error, OSError) as error:
        raise StorageUnavailableError(message) from error
