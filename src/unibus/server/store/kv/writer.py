"""Writes entries and claims to the cluster. The entries of one append form an atomic batch (NATS ADR-50).

A write succeeds only once it is acknowledged and readable on this node, and is never reported as rejected if it may
have been applied.
"""

import asyncio
import contextlib
import math
import os
from collections.abc import AsyncIterator, Sequence
from typing import Any
from weakref import WeakValueDictionary

import nats.errors

from unibus._errors import StorageUnavailableError
from unibus._util.tasks import retrieve_exception
from unibus.errors import InvalidInputError, TooLargeError
from unibus.server.store.interface import INVALID_UNICODE, Append, PositionConflictError
from unibus.server.store.kv.bucket import REQUEST_TIMEOUT, NewKey
from unibus.server.store.kv.entry import MAX_ENTRY_BYTES, TAG_BYTES, claim_key, log_key, pack
from unibus.server.store.kv.follower import AppliedEntry
from unibus.server.store.kv.node import KvNode
from unibus.server.store.sqlite.plan import assign_positions

OUTCOME_UNKNOWN = "the cluster did not respond, so the outcome of the write is unknown: it is safe to retry"
_QUEUE_TIMED_OUT = "the write timed out behind other writes to the cluster: try again"
_CLAIM_TTL_MARGIN = 600
"""Seconds that a claim outlives its expiry, so that it holds for a node whose clock is behind or was set back."""
_MAX_CLAIM_TTL = 10 * 365 * 86_400
_RETRY_INTERVAL = 0.25  # before retrying a position that conflicted but was never written


class KvWriter:
    """Writes through `node`. The owner must pass every replicated entry to `on_applied`."""

    def __init__(self, node: KvNode) -> None:
        self._node = node
        self._log_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._pending_tags: dict[tuple[str, int], asyncio.Future[bytes]] = {}

    async def append(self, appends: Sequence[Append]) -> None:
        """Append entries atomically, after this node's earlier appends to the same logs."""
        async with contextlib.AsyncExitStack() as locks:
            # The timeout bounds the backlog that a burst of writes can put ahead of a revocation.
            async with cluster_request(_QUEUE_TIMED_OUT):
                for log in sorted({append.log for append in appends}):
                    await locks.enter_async_context(self._log_locks.setdefault(log, asyncio.Lock()))
            await self._write(appends)

    async def claim(self, name: str, lifetime: float) -> bool:
        """Claim `name` for `lifetime` seconds, after which nats-server deletes it. Return False if it is taken."""
        ttl = max(0, math.ceil(lifetime)) + _CLAIM_TTL_MARGIN
        new_key = NewKey(claim_key(name), b"", ttl if ttl < _MAX_CLAIM_TTL else None)
        async with cluster_request(OUTCOME_UNKNOWN):
            started_at = self._node.now()
            sequence = await self._node.bucket.create([new_key])
            return await self._confirm(sequence, started_at)

    async def sync(self) -> None:
        """Write this node's heartbeat, and wait until the heartbeat and every earlier write are readable."""
        async with cluster_request("this node did not catch up with the cluster in time: try again"):
            await self._node.sync()

    def on_applied(self, entries: Sequence[AppliedEntry]) -> None:
        """Notify pending writes that these entries have reached the replica."""
        for append, position, tag in entries:
            winning_tag = self._pending_tags.get((append.log, position))
            if winning_tag is not None and not winning_tag.done():
                winning_tag.set_result(tag)

    async def _write(self, appends: Sequence[Append]) -> None:
        deadline = self._node.now() + REQUEST_TIMEOUT
        positions = await self._assign_positions(appends)
        while not await self._commit(appends, positions):
            await self.sync()
            conflicted = positions
            positions = await self._assign_positions(appends)
            if self._node.now() > deadline:
                raise StorageUnavailableError(_QUEUE_TIMED_OUT)
            if positions == conflicted:
                await asyncio.sleep(_RETRY_INTERVAL)

    async def _assign_positions(self, appends: Sequence[Append]) -> tuple[int, ...]:
        """Return the position of each entry, or raise `PositionConflictError`."""
        logs = {append.log for append in appends}
        positions = assign_positions(appends, await self._node.replica.lengths(logs))
        if isinstance(positions, PositionConflictError) and _is_ahead_of_replica(appends, positions):
            await self.sync()
            positions = assign_positions(appends, await self._node.replica.lengths(logs))
        if isinstance(positions, PositionConflictError):
            raise positions
        return positions

    async def _commit(self, appends: Sequence[Append], positions: Sequence[int]) -> bool:
        """Write the entries atomically. Return False on a conflict."""
        tag = os.urandom(TAG_BYTES)
        new_keys = [
            NewKey(log_key(append.log, position), pack(append, tag))
            for append, position in zip(appends, positions, strict=True)
        ]
        started_at = self._node.now()
        request = asyncio.create_task(self._node.bucket.create(new_keys))
        request.add_done_callback(retrieve_exception)
        slot = appends[-1].log, positions[-1]
        winning_tag = self._pending_tags[slot] = asyncio.get_running_loop().create_future()
        try:
            async with cluster_request(OUTCOME_UNKNOWN):
                # The replica reveals who won the position, even if the acknowledgement is lost.
                futures: list[asyncio.Future[Any]] = [request, winning_tag]
                await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
                if winning_tag.done():
                    return bool(winning_tag.result() == tag)
                return await self._confirm(await request, started_at)
        finally:
            request.cancel()
            del self._pending_tags[slot]
            winning_tag.cancel()

    async def _confirm(self, sequence: int | None, started_at: float) -> bool:
        """Wait until an acknowledged write is readable. Return False if it conflicted instead."""
        if sequence is None:
            return False
        self._node.progress.record_ack(sequence, started_at)
        await self._node.wait_applied(sequence)
        return True


def _is_ahead_of_replica(appends: Sequence[Append], conflict: PositionConflictError) -> bool:
    """Return whether the conflict may be due only to replica lag."""
    return any(append.position is not None and append.position > conflict.length + 1 for append in appends)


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
    """Apply a timeout, and translate timeouts and connection errors to `StorageUnavailableError(message)`."""
    try:
        async with asyncio.timeout(REQUEST_TIMEOUT):
            yield
    except (TimeoutError, nats.errors.Error, OSError) as error:
        raise StorageUnavailableError(message) from error
