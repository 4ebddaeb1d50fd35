"""Keyed token buckets with bounded memory.

Each bucket is stored as the time at which it will be full again (the generic cell rate algorithm, ITU-T I.371). A full
bucket is equivalent to none, so evicting the least recently used one does little harm.
"""

import ipaddress
from collections import OrderedDict
from functools import lru_cache


class TokenBuckets:
    """Token buckets of size `burst` that refill at `rate` tokens per second. A rate of 0 means unlimited."""

    def __init__(self, rate: float, burst: float, max_keys: int) -> None:
        self._interval = 1 / rate if rate else 0.0
        self._burst = burst
        self._max_keys = max_keys
        self._full_at: OrderedDict[str, float] = OrderedDict()

    def __len__(self) -> int:
        return len(self._full_at)

    def acquire_or_delay(self, key: str, now: float, tokens: int = 1) -> float:
        """Take tokens if they are available.

        Args:
            key: Selects the bucket.
            now: Monotonic time in seconds.
            tokens: The cost. A cost above `burst` requires a full bucket.

        Returns:
            0 on success. Otherwise the seconds until there are enough tokens; none are taken.
        """
        if not self._interval:
            return 0.0
        full_at = max(now, self._full_at.get(key, now)) + min(tokens, self._burst) * self._interval
        delay = full_at - now - self._burst * self._interval
        # Ignore floating-point rounding errors.
        if delay > self._interval / 1000:
            self._full_at.move_to_end(key)  # do not evict a key that keeps retrying
            return delay
        self._store(key, full_at)
        return 0.0

    def charge(self, key: str, tokens: float, now: float) -> None:
        """Take tokens unconditionally, down to an empty bucket."""
        if self._interval:
            full_at = max(now, self._full_at.get(key, now)) + tokens * self._interval
            self._store(key, min(full_at, now + self._burst * self._interval))

    def refund(self, key: str, now: float) -> None:
        """Return one token to the bucket."""
        if key in self._full_at:
            self._full_at[key] = max(now, self._full_at[key] - self._interval)

    def _store(self, key: str, full_at: float) -> None:
        self._full_at[key] = full_at
        self._full_at.move_to_end(key)
        if len(self._full_at) > self._max_keys:
            self._full_at.popitem(last=False)


@lru_cache(maxsize=4096)
def address_key(peer: str | None) -> str | None:
    """Return a peer's rate limit key, or None for loopback. IPv6 uses the /64, which one host can own."""
    try:
        address = ipaddress.ip_address((peer or "").partition("%")[0])
    except ValueError:
        return None
    if isinstance(address, ipaddress.IPv6Address):
        if address.ipv4_mapped is None:
            return None if address.is_loopback else str(ipaddress.ip_network((address, 64), strict=False))
        address = address.ipv4_mapped
    return None if address.is_loopback else str(address)
