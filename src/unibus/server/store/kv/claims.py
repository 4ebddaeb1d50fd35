"""Claims (names that can be taken only once) in the KV engine: create-only keys that nats-server deletes after expiry.

If a claim's key may have been deleted before its expiry, taking that name again must still fail; see `clock`.
"""

import asyncio
import math
from collections.abc import Callable

from unibus.errors import NoQuorumError, StorageUnavailableError
from unibus.server.store.kv.clock import TTL_MARGIN, ClaimClock, observe_time
from unibus.server.store.kv.entry import CLOCK_KEY, claim_key
from unibus.server.store.kv.node import KvNode
from unibus.server.store.kv.writer import OUTCOME_UNKNOWN, KvWriter, cluster_request

EXPIRED_CLAIM_TTL = 86_400
"""Seconds to keep a claim that was already expired when it was made, unless `prune` deletes it first."""
MAX_CLAIM_TTL = 10 * 365 * 86_400


class KvClaims:
    """Creates and prunes claims. `clock` returns Unix seconds."""

    def __init__(self, node: KvNode, writer: KvWriter, clock: Callable[[], float]) -> None:
        self._node = node
        self._writer = writer
        self._clock = clock
        self._expired: dict[str, int] = {}
        self._clock_lock = asyncio.Lock()

    @property
    def pruned_until(self) -> int:
        """See `Store.pruned_until`."""
        return self._node.clock.value.pruned_until

    async def claim(self, name: str, expires_at: int) -> bool:
        """See `Store.claim`."""
        key, now = claim_key(name), self._clock()
        if self._node.clock.value.rejects(expires_at):
            return False
        remaining = math.ceil(expires_at - now)
        ttl = remaining + TTL_MARGIN if remaining > 0 else EXPIRED_CLAIM_TTL
        if not await self._writer.claim(key, b"%d" % expires_at, ttl if ttl < MAX_CLAIM_TTL else None):
            return False
        if remaining <= 0:
            self._expired[key] = expires_at
        try:
            # Check after the write, when this node's copy of the shared clock is at least as new as the claim.
            await self._update_clock(lambda clock: observe_time(clock, int(max(now, self._clock()))))
        except NoQuorumError as error:
            raise StorageUnavailableError(OUTCOME_UNKNOWN) from error  # the claim itself was written
        return not self._node.clock.value.rejects(expires_at)

    async def prune(self, now: int) -> int:
        """Prune this node's claims that were already expired when made. nats-server expires the others."""
        expired = {key: expires_at for key, expires_at in self._expired.items() if expires_at < now}
        if expired:
            latest_expiry = max(expired.values())
            await self._update_clock(lambda clock: clock._replace(pruned_until=max(clock.pruned_until, latest_expiry)))
        for key in expired:
            async with cluster_request(OUTCOME_UNKNOWN):
                await self._node.bucket.purge(key)
            del self._expired[key]
        return len(expired)

    async def _update_clock(self, update: Callable[[ClaimClock], ClaimClock]) -> None:
        """Update the shared clock with a compare-and-swap loop."""
        while update(self._node.clock.value) != self._node.clock.value:
            async with self._clock_lock, cluster_request(OUTCOME_UNKNOWN):
                node = self._node
                old_clock = node.clock.value
                if (new_clock := update(old_clock)) == old_clock:
                    return  # the previous lock holder wrote it
                sequence = await node.bucket.replace(CLOCK_KEY, new_clock.encode(), node.clock.sequence)
                if sequence is None:  # another node was faster
                    await node.sync()
                else:
                    await node.wait_applied(sequence)
