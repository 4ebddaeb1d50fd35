"""Tracks the replica's applied sequence and its read lease.

The read lease is the time for which the replica may serve reads without new proof that it is current. Writes are
applied in order, so once a write that this node started at time T is applied locally, the replica has everything that
was acknowledged before T. Applying the write therefore renews the lease from T, but its acknowledgement alone does not.
A poll that started at T also renews the lease, if it found every node at this replica's position. Callers pass times in
seconds from one monotonic clock.
"""

import asyncio
import heapq
import itertools


class ReplicaProgress:
    """Replication progress, with a read lease that lasts `lease` seconds."""

    def __init__(self, lease: float) -> None:
        self.lease = lease
        self._lease_start: float | None = None
        self._pending_acks: list[tuple[int, float]] = []
        self._waiters: list[tuple[int, int, asyncio.Future[None]]] = []
        self._ids = itertools.count()
        self._changed = asyncio.Event()
        self.applied = 0

    def is_current(self, now: float) -> bool:
        """Return whether the lease is valid."""
        return self._lease_start is not None and now - self._lease_start <= self.lease

    def renewed_since(self, timestamp: float) -> bool:
        """Return whether a write or poll that started after `timestamp` has renewed the lease."""
        return self._lease_start is not None and self._lease_start > timestamp

    def record_ack(self, sequence: int, started_at: float) -> None:
        """Record an acknowledged write, which renews the lease once it is applied."""
        if sequence <= self.applied:
            self.renew(started_at)
        else:
            heapq.heappush(self._pending_acks, (sequence, started_at))

    def advance(self, applied: int) -> None:
        """Record that the replica has everything up to `applied`."""
        self.applied = applied
        while self._pending_acks and self._pending_acks[0][0] <= applied:
            self.renew(heapq.heappop(self._pending_acks)[1])
        while self._waiters and self._waiters[0][0] <= applied:
            future = heapq.heappop(self._waiters)[2]
            if not future.done():
                future.set_result(None)

    def restart(self, applied: int) -> None:
        """Resume from `applied`, discarding pending acknowledgements, which may belong to another stream."""
        self._pending_acks.clear()
        self.advance(applied)

    def invalidate(self) -> None:
        """Revoke the lease after the replica or its stream was replaced."""
        self._lease_start = None
        self._pending_acks.clear()
        self._notify()

    async def wait_applied(self, sequence: int) -> None:
        """Wait until the replica has everything up to `sequence`."""
        if sequence > self.applied:
            future = asyncio.get_running_loop().create_future()
            heapq.heappush(self._waiters, (sequence, next(self._ids), future))
            await future

    async def wait_changed(self) -> None:
        """Wait until the lease is renewed or revoked."""
        await self._changed.wait()

    def renew(self, started_at: float) -> None:
        """Record that the replica has everything that was acknowledged before `started_at`."""
        self._lease_start = started_at if self._lease_start is None else max(self._lease_start, started_at)
        self._notify()

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()
