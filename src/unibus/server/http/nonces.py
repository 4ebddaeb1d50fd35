"""Server nonces (RFC 9449 section 8) and in-memory replay protection.

A request with a server nonce is accepted only by the process that issued the nonce, and only while it remembers all
requests made with it. Replays therefore fail even after a restart or on another node, without any disk write. A server
nonce must never outlive its claims.
"""

from collections.abc import Callable

from multidict import istr

from unibus.crypto.encoding import b64u
from unibus.crypto.httpsig import NONCE_HEADER
from unibus.errors import NonceUnknownError

HEADER = istr(NONCE_HEADER)
"""Carries the current server nonce in every response."""
MOST = 50_000
"""Requests after which the nonce is rotated. The claims of each of the two valid nonces take about 4 MB."""
SECONDS = 120.0
"""Seconds after which the nonce is rotated. Older signatures have expired by then."""


class ServerNonces:
    """Issues server nonces and accepts the latest two. `clock` returns monotonic seconds."""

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
        """Return the nonce to issue: 128 random bits in base64url, normally valid for a full rotation interval."""
        if self._clock() - self._began >= self._seconds and any(self._claims.values()):
            self._begin()
        return self._newest

    def check(self, server_nonce: str) -> None:
        """Check that `server_nonce` is still valid.

        Raises:
            NonceUnknownError: It has expired, or another process issued it.
        """
        if server_nonce not in self._claims:
            raise NonceUnknownError("the server nonce is unknown or has expired: sign the request again")

    def is_claimed(self, server_nonce: str, user: str, nonce: str) -> bool:
        """Return whether the request was already claimed."""
        return hash((user, nonce)) in self._claims.get(server_nonce, ())

    def claim(self, server_nonce: str, user: str, nonce: str) -> bool:
        """Claim a user's request nonce. Return False if it was already claimed.

        Raises:
            NonceUnknownError: The server nonce is not valid.
        """
        self.check(server_nonce)
        # Storing only a hash saves memory. It is stable within the process, so no replay is missed. A collision rejects
        # one valid request in 10^14, and cannot be provoked because nonces are unpredictable.
        name = hash((user, nonce))
        claims = self._claims[server_nonce]
        if name in claims:
            return False
        claims.add(name)
        self._claimed += 1  # counts both nonces, so that the older one's claims are bounded too
        if self._claimed >= self._most:
            self._begin()
        return True

    def _begin(self) -> None:
        self._newest, self._began, self._claimed = b64u(self._random(16)), self._clock(), 0
        self._claims[self._newest] = set()
        while len(self._claims) > 2:
            del self._claims[next(iter(self._claims))]
