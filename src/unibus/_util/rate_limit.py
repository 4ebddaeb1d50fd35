"""The token bucket behind every rate limit, and a keyed collection of them with bounded memory."""

import ipaddress
import math
from collections import OrderedDict
from functools import lru_cache

from unibus._util.addresses import try_parse_ip

_ROUNDING_ERROR = 0.0001  # tokens


class TokenBucket:
    """Holds up to `burst` tokens and refills at `rate` tokens per second, which must be positive. It starts full.

    Times are in seconds. A clock that goes back adds no tokens and removes none.
    """

    __slots__ = ("_burst", "_rate", "_tokens", "_updated_at")

    def __init__(self, rate: float, burst: float) -> None:
        self._rate = rate
        self._burst = self._tokens = burst
        self._updated_at = math.inf

    def available(self, now: float) -> float:
        """Return the number of tokens, which is negative if `charge` took more than there were."""
        self._tokens = min(self._burst, self._tokens + max(0.0, now - self._updated_at) * self._rate)
        self._updated_at = now
        return self._tokens

    def acquire_or_delay(self, now: float, tokens: float = 1) -> float:
        """Take `tokens` if they are available. A cost above `burst` requires a full bucket.

        Returns:
            0 on success. Otherwise the seconds until there are enough tokens; none are taken.
        """
        cost = min(tokens, self._burst)
        if (missing := cost - self.available(now)) > _ROUNDING_ERROR:
            return missing / self._rate
        self._tokens -= cost
        return 0.0

    def charge(self, tokens: float, now: float) -> None:
        """Take `tokens` unconditionally. A negative number returns them."""
        self._tokens = self.available(now) - tokens


class TokenBuckets:
    """One `TokenBucket` per key. A rate of 0 means unlimited.

    A full bucket is equivalent to none, so evicting the least recently used one beyond `max_keys` does little harm.
    """

    def __init__(self, rate: float, burst: float, max_keys: int) -> None:
        self._rate = rate
        self._burst = burst
        self._max_keys = max_keys
        self._buckets: OrderedDict[str, TokenBucket] = OrderedDict()

    def __len__(self) -> int:
        return len(self._buckets)

    def available(self, key: str, now: float) -> float:
        """Return the number of tokens in the bucket of `key`."""
        return self._buckets[key].available(now) if key in self._buckets else self._burst

    def acquire_or_delay(self, key: str, now: float, tokens: int = 1) -> float:
        """Take tokens from the bucket of `key` and return 0, or return the seconds until it has enough."""
        return self._bucket(key).acquire_or_delay(now, tokens) if self._rate else 0.0

    def charge(self, key: str, tokens: float, now: float) -> None:
        """Take tokens unconditionally, down to an empty bucket."""
        if self._rate:
            bucket = self._bucket(key)
            bucket.charge(min(tokens, bucket.available(now)), now)

    def refund(self, key: str, now: float) -> None:
        """Return one token to the bucket."""
        if key in self._buckets:
            self._buckets[key].charge(-1, now)

    def _bucket(self, key: str) -> TokenBucket:
        if key not in self._buckets:
            self._buckets[key] = TokenBucket(self._rate, self._burst)
            if len(self._buckets) > self._max_keys:
                self._buckets.popitem(last=False)
        self._buckets.move_to_end(key)
        return self._buckets[key]


@lru_cache(maxsize=4096)
def address_key(peer: str | None, *, forwarded: bool = False) -> str | None:
    """Return a peer's rate limit key, or None for loopback. IPv6 uses the /64, which one host can own.

    A loopback address that a proxy has `forwarded` can be anyone behind a tunnel, so all such visitors share one key.
    """
    address = try_parse_ip(peer or "")
    if address is None or address.is_loopback:
        return "loopback" if forwarded else None
    if isinstance(address, ipaddress.IPv6Address):
        return str(ipaddress.ip_network((address, 64), strict=False))
    return str(address)
