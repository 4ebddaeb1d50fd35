"""Rate limits per user and per IP address.

X-Forwarded-For is ignored because it can be forged. Loopback connections, which come from proxies and local tools, are
limited only per user.
"""

import math
from collections.abc import Callable

from aiohttp import web

from unibus.errors import (
    BootstrapTokenError,
    InviteUnknownError,
    NonceReplayedError,
    RateLimitedError,
    SignatureInvalidError,
    SignatureMissingError,
    SignatureStaleError,
    TooManyConnectionsError,
    UnibusError,
    UnknownUserError,
    WrongBusError,
)
from unibus.model.rates import Rates, address_key
from unibus.server.http.limits import BURST_SECONDS, Limits
from unibus.server.http.site import Connection

_FROM_STRANGERS = (
    BootstrapTokenError,
    InviteUnknownError,
    NonceReplayedError,
    UnknownUserError,
    SignatureInvalidError,
    SignatureMissingError,
    SignatureStaleError,
    WrongBusError,
)
_DEAR = frozenset({"/metrics", "/openapi.json", "/docs"})
"""Public paths that cost about ten times as much as other unauthenticated requests."""


class Limiter:
    """The HTTP rate limits of one node.

    `clock` returns monotonic seconds. `key` maps an address to its bucket, or to None if it is exempt.
    """

    def __init__(
        self, limits: Limits, clock: Callable[[], float], key: Callable[[str | None], str | None] = address_key
    ) -> None:
        self._users = Rates(limits.rate_per_user, limits.rate_per_user * BURST_SECONDS, limits.remembered)
        self._appends = Rates(limits.appends_per_user, limits.append_burst, limits.remembered)
        self._addresses = Rates(limits.rate_per_address, limits.rate_per_address * BURST_SECONDS, limits.remembered)
        self._cost = limits.refusal_cost
        self._clock = clock
        self._key = key

    def pace(self, user: str) -> None:
        """Count a user's request.

        Raises:
            RateLimitedError: The user is over the limit.
        """
        _refuse(self._users.wait(user, self._clock()), "requests from this user")

    def unpace(self, user: str) -> None:
        """Undo `charge_user` for a request that someone else may have replayed."""
        self._users.give_back(user, self._clock())

    def pace_append(self, user: str, records: int) -> None:
        """Count the records that a user wants to append.

        Raises:
            RateLimitedError: The user is over the limit. Nothing was counted.
        """
        _refuse(self._appends.wait(user, self._clock(), records), "writes from this user")

    def begins(self, request: web.Request) -> None:
        """Enforce the connection limit and the per-address rate."""
        if isinstance(request.protocol, Connection) and request.protocol.over_limit:
            raise TooManyConnectionsError("the node has too many connections; retry shortly")
        address = self._key(request.remote)
        if address is not None:
            cost = self._cost if request.path in _DEAR or request.path.startswith("/docs/") else 1
            _refuse(self._addresses.wait(address, self._clock(), cost), "requests from this address")

    def charge(self, peer: str | None) -> None:
        """Count expensive unauthenticated work, such as a TLS handshake.

        Raises:
            RateLimitedError: The address is over the limit.
        """
        address = self._key(peer)
        if address is not None:
            _refuse(self._addresses.wait(address, self._clock()), "requests from this address")
            self._addresses.charge(address, self._cost - 1, self._clock())

    def ends(self, request: web.Request, status: int, error: UnibusError | None, seconds: float) -> None:  # noqa: ARG002 - protocol signature
        """Charge a penalty for a failed authentication."""
        if error is not None and isinstance(error, _FROM_STRANGERS):
            address = self._key(request.remote)
            if address is not None:
                self._addresses.charge(address, self._cost - 1, self._clock())


def _refuse(wait: float, who: str) -> None:
    if wait:
        raise RateLimitedError(f"too many {who}; retry in {math.ceil(wait)} s", retry_after=round(wait, 3))
