"""Claims: names that can be taken only once in the whole cluster, such as request nonces."""

import time
from collections.abc import Callable

from unibus._util.rate_limit import TokenBuckets
from unibus.errors import RateLimitedError
from unibus.server.services.limits.reserve import SpaceReserve
from unibus.server.services.state.state_cache import StateCache
from unibus.server.store.interface import Store

LOW_SPACE_RATE = 1
"""Claims per second that one device may store while free space is below the reserve. Claims expire within minutes."""
LOW_SPACE_BURST = 100
"""Claims that a device may store at once before `LOW_SPACE_RATE` applies."""
_MAX_RATE_LIMIT_KEYS = 10_000


class ClaimService:
    """Takes claims in the store. Afterwards the local directory is always at least as recent as the claim.

    `check_clock` raises `StorageUnavailableError` while this node's clock is untrusted. A `standalone` node skips
    cluster coordination.
    """

    def __init__(
        self,
        store: Store,
        cache: StateCache,
        check_clock: Callable[[], None] = lambda: None,
        *,
        standalone: bool = False,
        reserve: SpaceReserve | None = None,
    ) -> None:
        self._store = store
        self._cache = cache
        self._check_clock = check_clock
        self._standalone = standalone
        self._reserve = reserve or SpaceReserve()
        self._low_space_rate = TokenBuckets(LOW_SPACE_RATE, LOW_SPACE_BURST, _MAX_RATE_LIMIT_KEYS)

    async def claim(self, name: str, expires_at: int) -> bool:
        self._check_clock()
        owner = name.rpartition("/")[0]
        if not self._reserve.fits() and (delay := self._low_space_rate.acquire_or_delay(owner, time.monotonic())):
            raise RateLimitedError("the bus is low on disk space: retry in a second", retry_after=round(delay, 3))
        claimed = await self._store.claim(name, expires_at)
        await self._cache.refresh()
        return claimed

    async def claim_job(self, job: str, interval: float, now: float) -> bool:
        """Elect one node to run a periodic job: return whether this node was the first to claim the current period.

        `interval` is the length of a period in seconds, and `now` the Unix time.

        Raises:
            StorageUnavailableError: The claim cannot be written.
        """
        if self._standalone:
            return True
        period = int(now // interval)
        return await self.claim(f"maintenance/{job}/{period}", int((period + 2) * interval))

    async def catch_up(self) -> None:
        """Update the directory to include everything that any node has acknowledged.

        In a cluster this costs one write, which concurrent callers share.

        Raises:
            StorageUnavailableError: The store or the clock is unusable.
        """
        self._check_clock()
        self._cache.check_loaded()
        if not self._standalone:
            await self._store.sync()
        await self._cache.refresh()
