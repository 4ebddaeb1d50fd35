"""Claims in the KV engine: create-only keys that nats-server deletes some time after they expire.

A claim that may have been deleted early must never succeed again; see `clock`.
"""

import asyncio
import math
from collections.abc import Callable

from unibus.errors import NoQuorumError, StorageUnavailableError
from unibus.server.store.kv.clock import MARGIN, Clock, seen_at
from unibus.server.store.kv.entry import CLOCK, claim_key
from unibus.server.store.kv.node import KvNode
from unibus.server.store.kv.writer import UNKNOWN, KvWriter, told

KEPT_PAST = 86_400
"""Seconds to keep a claim that was already expired when it was made, unless `prune` deletes it first."""
LONGEST_CLAIM = 10 * 365 * 86_400


class KvClaims:
    """Creates and prunes claims. `clock` returns Unix seconds."""

    def __init__(self, node: KvNode, writer: KvWriter, clock: Callable[[], float]) -> None:
        self._node = node
        self._writer = writer
        self._clock = clock
        self._past: dict[str, int] = {}
        self._changing = asyncio.Lock()

    @property
    def forgotten(self) -> int:
        """See `Store.pruned_until`."""
        return self._node.clock.value.forgotten

    async def claim(self, name: str, expires_at: int) -> bool:
        """See `Store.claim`."""
        key, now = claim_key(name), self._clock()
        if self._node.clock.value.refuses(expires_at):
            return False
        left = math.ceil(expires_at - now)
        kept = left + MARGIN if left > 0 else KEPT_PAST
        if not await self._writer.claim(key, b"%d" % expires_at, kept if kept < LONGEST_CLAIM else None):
            return False
        if left <= 0:
            self._past[key] = expires_at
        try:
            # Check after the write, when this node's copy of the shared clock is at least as new as the claim.
            await self._change(lambda clock: seen_at(clock, int(max(now, self._clock()))))
        except NoQuorumError as error:
            raise StorageUnavailableError(UNKNOWN) from error  # the claim itself was written
        return not self._node.clock.value.refuses(expires_at)

    async def forget(self, now: int) -> int:
        """Prune this node's claims that were already expired when made. nats-server expires the others."""
        ended = {key: expires_at for key, expires_at in self._past.items() if expires_at < now}
        if ended:
            upto = max(ended.values())
            await self._change(lambda clock: clock._replace(forgotten=max(clock.forgotten, upto)))
        for key in ended:
            async with told(UNKNOWN):
                await self._node.bucket.purge(key)
            del self._past[key]
            self._writer.forget(key)
        return len(ended)

    async def _change(self, change: Callable[[Clock], Clock]) -> None:
        """Update the shared clock with a compare-and-swap loop."""
        while change(self._node.clock.value) != self._node.clock.value:
            async with self._changing, told(UNKNOWN):
                node = self._node
                known = node.clock.value
                if (wanted := change(known)) == known:
                    return  # the previous lock holder wrote it
                sequence = await node.bucket.replace(CLOCK, wanted.encode(), node.clock.sequence)
                if sequence is None:  # another node was faster
                    await node.sync()
                else:
                    await node.reach(sequence)
