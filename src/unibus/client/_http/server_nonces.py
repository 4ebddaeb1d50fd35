"""Caches the nonces that nodes issue. Signing a request with one saves the node a write.

A nonce is untrusted input that goes into a signature, so its format is checked strictly. Entries expire, because a
nonce from before a restart costs an extra request. The cache is bounded, because servers can advertise any addresses.
"""

from collections.abc import Callable, Sequence
from typing import TypeVar

from yarl import URL

from unibus.crypto.httpsig import is_server_nonce

T = TypeVar("T")

FRESH = 60.0
"""Seconds for which a nonce is used. An idle node accepts it for twice as long."""
AVOIDED = 10.0
"""Seconds without nonces for an address that rejected one: it may be a load balancer."""
MOST = 100


class ServerNonces:
    """The latest nonce of each node. `clock` returns monotonic seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._heard: dict[URL, tuple[str, float]] = {}
        self._refused: dict[URL, float] = {}

    def of(self, node: URL) -> str | None:
        """Return a nonce that `node` is likely to accept, if there is one."""
        now = self._clock()
        if now - self._refused.get(node, -AVOIDED) < AVOIDED:
            return None
        nonce, heard = self._heard.get(node, ("", -FRESH))
        return nonce if now - heard < FRESH else None

    def heard(self, node: URL, values: Sequence[str]) -> None:
        """Cache the value of a response's nonce header, if it is exactly one valid nonce."""
        if len(values) == 1 and is_server_nonce(values[0]):
            _remember(self._heard, node, (values[0], self._clock()))

    def refused(self, node: URL) -> None:
        """Record that `node` rejected its nonce."""
        _remember(self._refused, node, self._clock())


def _remember(known: dict[URL, T], node: URL, what: T) -> None:
    known.pop(node, None)  # reinsert as the newest entry
    known[node] = what
    if len(known) > MOST:
        del known[next(iter(known))]
