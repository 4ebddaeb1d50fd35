"""Server nonces (RFC 9449 section 8) and in-memory replay protection.

A request with a server nonce is accepted only by the process that issued the nonce, and only while it remembers all
requests made with it (their *claims*). Replays therefore fail even after a restart or on another node, without any disk
write. A server nonce must become invalid before its claims are forgotten.

Storing each request's nonce would make every signed read a write, which is slow and fails on a full disk. Stored nonces
remain the fallback, because a load balancer may send a request to a node that did not issue the server nonce.
"""

from collections.abc import Callable

from multidict import istr

from unibus._errors import NonceUnknownError
from unibus.crypto.encoding import b64u
from unibus.crypto.httpsig import NONCE_HEADER

HEADER = istr(NONCE_HEADER)
"""Carries the current server nonce in every response."""
MAX_CLAIMS = 50_000
"""Requests after which the nonce is rotated. The claims of each of the two valid nonces take about 4 MB."""
ROTATION_INTERVAL = 120.0
"""Seconds after which the nonce is rotated. Older signatures have expired by then."""


class ServerNonces:
    """Issues server nonces and accepts the latest two. `clock` returns monotonic seconds."""

    def __init__(
        self,
        random: Callable[[int], bytes],
        clock: Callable[[], float],
        *,
        max_claims: int = MAX_CLAIMS,
        rotation_interval: float = ROTATION_INTERVAL,
    ) -> None:
        self._random = random
        self._clock = clock
        self._max_claims = max_claims
        self._rotation_interval = rotation_interval
        self._claims: dict[str, set[int]] = {}
        self._rotate()

    def current(self) -> str:
        """Return the nonce to issue: 128 random bits in base64url, normally valid for a full rotation interval."""
        if self._clock() - self._rotated_at >= self._rotation_interval and any(self._claims.values()):
            self._rotate()
        return self._current

    def check(self, server_nonce: str) -> None:
        """Check that `server_nonce` is still valid.

        Raises:
            NonceUnknownError: It has expired, or another process issued it.
        """
        if server_nonce not in self._claims:
            raise NonceUnknownError("the server nonce is unknown or has expired: sign the request again")

    def is_claimed(self, server_nonce: str, signer: str, nonce: str) -> bool:
        """Return whether the request was already claimed."""
        return hash((signer, nonce)) in self._claims.get(server_nonce, ())

    def claim(self, server_nonce: str, signer: str, nonce: str) -> bool:
        """Claim a signer's request nonce. Return False if it was already claimed.

        Raises:
            NonceUnknownError: The server nonce is not valid.
        """
        self.check(server_nonce)
        # Storing only a hash saves memory. It is stable within the process, so no replay is missed. A collision rejects
        # one valid request in 10^14, and cannot be provoked because nonces are unpredictable.
        key = hash((signer, nonce))
        claims = self._claims[server_nonce]
        if key in claims:
            return False
        claims.add(key)
        self._claim_count += 1  # includes claims under the previous server nonce, so that those are bounded too
        if self._claim_count >= self._max_claims:
            self._rotate()
        return True

    def _rotate(self) -> None:
        self._current = b64u(self._random(16))
        self._rotated_at = self._clock()
        self._claim_count = 0
        self._claims[self._current] = set()
        while len(self._claims) > 2:
            del self._claims[next(iter(self._claims))]
