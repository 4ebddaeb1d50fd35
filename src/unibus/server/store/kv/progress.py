"""Tracks the replica's applied sequence and its read lease.

If a write that this node started at time T is acknowledged and applied locally, the replica has everything acknowledged
before T. That renews the lease from T; an acknowledgement alone does not. Callers pass times in seconds from one
monotonic clock.
"""

import asyncio
import heapq
import itertools


class Progress:
    """Replication progress, with a read lease that lasts `lease` seconds."""

    def __init__(self, lease: float) -> None:
        self._lease = lease
        self._proven: float | None = None
        self._proofs: list[tuple[int, float]] = []
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._ids = itertools.count()
        self._changed = asyncio.Event()
        self.applied = 0

    def current(self, now: float) -> bool:
        """Return whether the lease is valid."""
        return self._proven is not None and now - self._proven <= self._lease

    def proven_since(self, moment: float) -> bool:
        """Return whether a write that started after `timestamp` has renewed the lease."""
        return self._proven is not None and self._proven > moment

    def acknowledged(self, sequence: int, began: float) -> None:
        """Record an acknowledged write, which renews the lease once it is applied."""
        if sequence <= self.applied:
            self._prove(began)
        else:
            heapq.heappush(self._proofs, (sequence, began))

    def advance(self, applied: int) -> None:
        """Record that the replica has everything up to `applied`."""
        self.applied = applied
        while self._proofs and self._proofs[0][0] <= applied:
            self._prove(heapq.heappop(self._proofs)[1])
        while self._waiting and self._waiting[0][0] <= applied:
            future = heapq.heappop(self._waiting)[2]
            if not future.done():
                future.set_result(None)

    def restart(self, applied: int) -> None:
        """Resume from `applied`, discarding pending acknowledgements, which may belong to another stream."""
        self._proofs.clear()
        self.advance(applied)

    def void(self) -> None:
        """Revoke the lease after the replica or its stream was replaced."""
        self._proven = None
        self._proofs.clear()
        self._tell()

    async def reach(self, sequence: int) -> None:
        """Wait until the replica has everything up to `sequence`."""
        if sequence > self.applied:
            future = asyncio.get_running_loop().create_future()
            heapq.heappush(self._waiting, (sequence, next(self._ids), future))
            await future

    async def proof(self) -> None:
        """Wait until the lease is renewed or revoked."""
        await self._changed.wait()

    def _prove(self, began: float) -> None:
        self._proven = began if self._proven is None else max(self._proven, began)
        self._tell()

    def _tell(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()
