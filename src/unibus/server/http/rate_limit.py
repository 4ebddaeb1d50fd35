"""Rate limits: for each user by name, and for each address.

The address is that of the connection; X-Forwarded-For is never read, because anybody can write it. On loopback, where
proxies and local tools are, only users are limited.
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
"""Addresses that anybody may ask for, and whose answers cost about ten times as much as others for strangers."""


class Limiter:
    """The rate limits of one node.

    `clock` gives seconds of a monotonic clock. `key` gives what an address is counted as, None if it is not limited.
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
        """Count a request of `user`. Raises RateLimitedError."""
        _refuse(self._users.wait(user, self._clock()), "you ask")

    def unpace(self, user: str) -> None:
        """Take back what `pace` counted: the request may be a copy made by somebody else."""
        self._users.give_back(user, self._clock())

    def pace_append(self, user: str, records: int) -> None:
        """Count records that `user` wants to append. Raises RateLimitedError, and then counts none."""
        _refuse(self._appends.wait(user, self._clock(), records), "you append records")

    def begins(self, request: web.Request) -> None:
        """See `Watcher.begins`: counts a request for its address, and refuses it if there are too many connections."""
        if isinstance(request.protocol, Connection) and request.protocol.over_limit:
            raise TooManyConnectionsError("the node has as many connections as it takes; try again in a moment")
        address = self._key(request.remote)
        if address is not None:
            cost = self._cost if request.path in _DEAR or request.path.startswith("/docs/") else 1
            _refuse(self._addresses.wait(address, self._clock(), cost), "this address asks")

    def charge(self, peer: str | None) -> None:
        """Count something expensive that proves nothing, such as a TLS handshake. Raises RateLimitedError."""
        address = self._key(peer)
        if address is not None:
            _refuse(self._addresses.wait(address, self._clock()), "this address asks")
            self._addresses.charge(address, self._cost - 1, self._clock())

    def ends(self, request: web.Request, status: int, error: UnibusError | None, seconds: float) -> None:  # noqa: ARG002 - a Watcher's signature
        """See `Watcher.ends`: a request that failed to authenticate counts several times."""
        if error is not None and isinstance(error, _FROM_STRANGERS):
            address = self._key(request.remote)
            if address is not None:
                self._addresses.charge(address, self._cost - 1, self._clock())


def _refuse(wait: float, who: str) -> None:
    if wait:
        raise RateLimitedError(f"{who} too often; go on in {math.ceil(wait)} s", retry_after=round(wait, 3))
