"""Server nonces (RFC 9449 section 8), and which requests were accepted under each.

A request that names one is accepted only by the process that issued it, and only while that remembers the nonce and all
requests under it. So no request is accepted twice, not even after a restart or by another node, although nothing is
written to disk. Must never forget a request and still accept its nonce.
"""

from collections.abc import Callable

from multidict import istr

from unibus.crypto.encoding import b64u
from unibus.crypto.httpsig import NONCE_HEADER
from unibus.errors import NonceUnknownError

HEADER = istr(NONCE_HEADER)
"""The header that carries the newest nonce in every answer."""
MOST = 50_000
"""Requests after which a new nonce is issued. They take about 4 MB, and the ones under the nonce before as much."""
SECONDS = 120.0
"""After so many seconds a new nonce is issued as well: signatures from before are too old by then."""


class ServerNonces:
    """The newest two nonces are accepted. `random` gives random bytes, `clock` seconds of a monotonic clock."""

    def __init__(
        self,
        random: Callable[[int], bytes],
        clock: Callable[[], float],
        *,
        most: int = MOST,
        seconds: float = SECONDS,
    ) -> None:
        self._random = random
        self._clock = clock
        self._most = most
        self._seconds = seconds
        self._claims: dict[str, set[int]] = {}
        self._begin()

    def newest(self) -> str:
        """The nonce to issue now: 128 random bits in base64url. Normally it is accepted for at least `seconds`."""
        if self._clock() - self._began >= self._seconds and any(self._claims.values()):
            self._begin()
        return self._newest

    def check(self, server_nonce: str) -> None:
        """Raise NonceUnknownError if `server_nonce` is not accepted (any more)."""
        if server_nonce not in self._claims:
            raise NonceUnknownError(
                "this node does not know the nonce that it gave you (any more): sign the request again"
            )

    def is_claimed(self, server_nonce: str, user: str, nonce: str) -> bool:
        """Whether `claim` would return False."""
        return hash((user, nonce)) in self._claims.get(server_nonce, ())

    def claim(self, server_nonce: str, user: str, nonce: str) -> bool:
        """Record `user`'s `nonce` under `server_nonce`: True the first time. Raises NonceUnknownError."""
        self.check(server_nonce)
        # A number is the smallest thing to remember, and the same each time in one process, so nothing is taken twice.
        # Two that share one refuse a good request, whose nonce nobody could foresee: once in 10^14 requests.
        name = hash((user, nonce))
        claims = self._claims[server_nonce]
        if name in claims:
            return False
        claims.add(name)
        self._claimed += 1  # under either: claims under the older must not grow without end
        if self._claimed >= self._most:
            self._begin()
        return True

    def _begin(self) -> None:
        self._newest, self._began, self._claimed = b64u(self._random(16)), self._clock(), 0
        self._claims[self._newest] = set()
        while len(self._claims) > 2:
            del self._claims[next(iter(self._claims))]
