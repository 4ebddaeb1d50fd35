"""How far this node's replica has caught up with the bucket, and whether it can be proven to be current.

The proof: a write of this node that began at time T was acknowledged, and has reached the replica. Then the replica had
everything that was acknowledged before T. Times are seconds of one monotonic clock, passed in by the callers. Must
never take a write for a proof before the replica has it.
"""

import asyncio
import heapq
import itertools


class Progress:
    """`lease` is how many seconds a proof holds."""

    def __init__(self, lease: float) -> None:
        self._lease = lease
        self._proven: float | None = None
        self._proofs: list[tuple[int, float]] = []
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._ids = itertools.count()
        self._changed = asyncio.Event()
        self.applied = 0

    def current(self, now: float) -> bool:
        """Whether a proof holds now."""
        return self._proven is not None and now - self._proven <= self._lease

    def proven_since(self, moment: float) -> bool:
        """Whether there is a proof from after `moment`."""
        return self._proven is not None and self._proven > moment

    def acknowledged(self, sequence: int, began: float) -> None:
        """A write that began at `began` was acknowledged with `sequence`."""
        if sequence <= self.applied:
            self._prove(began)
        else:
            heapq.heappush(self._proofs, (sequence, began))

    def advance(self, applied: int) -> None:
        """The replica has everything up to `applied`."""
        self.applied = applied
        while self._proofs and self._proofs[0][0] <= applied:
            self._prove(heapq.heappop(self._proofs)[1])
        while self._waiting and self._waiting[0][0] <= applied:
            future = heapq.heappop(self._waiting)[2]
            if not future.done():
                future.set_result(None)

    def restart(self, applied: int) -> None:
        """The replica continues from `applied`; sequences from before may be those of another stream."""
        self._proofs.clear()
        self.advance(applied)

    def void(self) -> None:
        """Forget all proofs: the replica was replaced, or its stream was."""
        self._proven = None
        self._proofs.clear()
        self._tell()

    async def reach(self, sequence: int) -> None:
        """Return once the replica has everything up to `sequence`."""
        if sequence > self.applied:
            future = asyncio.get_running_loop().create_future()
            heapq.heappush(self._waiting, (sequence, next(self._ids), future))
            await future

    async def proof(self) -> None:
        """Wait for the next proof, or until all are void."""
        await self._changed.wait()

    def _prove(self, began: float) -> None:
        self._proven = began if self._proven is None else max(self._proven, began)
        self._tell()

    def _tell(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()
