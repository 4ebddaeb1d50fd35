"""Rate limits per device and per IP address. The `per_user` settings apply to each of a user's devices separately.

Behind a trusted proxy the address is the client's (see `forwarding`). Loopback clients that connect directly are
limited only per device.
"""

import math
from collections.abc import Callable

from aiohttp import web

from unibus._errors import (
    BootstrapTokenError,
    InviteUnknownError,
    NonceReplayedError,
    SignatureInvalidError,
    SignatureMissingError,
    SignatureStaleError,
    TooManyConnectionsError,
    WrongBusError,
)
from unibus._util.addresses import RELAY_PATH
from unibus._util.rate_limit import TokenBuckets, address_key
from unibus.errors import RateLimitedError, UnibusError, UnknownUserError
from unibus.server.http.forwarding import IS_FORWARDED
from unibus.server.http.limits import BURST_SECONDS, HttpLimits
from unibus.server.http.listener import HttpConnection

_AUTH_FAILURES = (
    BootstrapTokenError,
    InviteUnknownError,
    NonceReplayedError,
    UnknownUserError,
    SignatureInvalidError,
    SignatureMissingError,
    SignatureStaleError,
    WrongBusError,
)
_EXPENSIVE_PATHS = ("/metrics", "/openapi.json", RELAY_PATH)
"""Public paths that cost about ten times as much as other unauthenticated requests."""
_CHARGE = web.RequestKey("charge", int)
"""What a request has cost its address, unless a TLS handshake paid for the request."""


class RequestRateLimiter:
    """The HTTP rate limits of one node.

    `clock` returns monotonic seconds. `key` maps an address to its bucket, or to None if it is exempt.
    """

    def __init__(
        self, limits: HttpLimits, clock: Callable[[], float], key: Callable[[str | None], str | None] = address_key
    ) -> None:
        self._devices = TokenBuckets(limits.rate_per_user, limits.rate_per_user * BURST_SECONDS, limits.max_buckets)
        self._appends = TokenBuckets(limits.appends_per_user, limits.append_burst, limits.max_buckets)
        self._addresses = TokenBuckets(
            limits.rate_per_address, limits.rate_per_address * BURST_SECONDS, limits.max_buckets
        )
        self._penalty_cost = limits.penalty_cost
        self._clock = clock
        self._key = key

    def charge_device(self, device: str) -> None:
        """Count a device's request.

        Raises:
            RateLimitedError: The device is over the limit.
        """
        _raise_if_limited(self._devices.acquire_or_delay(device, self._clock()), "requests from this user")

    def refund_device(self, device: str) -> None:
        """Undo `charge_device` for a request that someone else may have replayed."""
        self._devices.refund(device, self._clock())

    def charge_appends(self, device: str, records: int) -> None:
        """Count the records that a device wants to append.

        Raises:
            RateLimitedError: The device is over the limit. Nothing was counted.
        """
        _raise_if_limited(self._appends.acquire_or_delay(device, self._clock(), records), "writes from this user")

    def on_start(self, request: web.Request) -> None:
        """Enforce the connection limit and the per-address rate."""
        if isinstance(connection := request.protocol, HttpConnection):
            if connection.over_limit:
                raise TooManyConnectionsError("the node has too many connections; retry shortly")
            is_prepaid = connection.is_prepaid
            connection.is_prepaid = False
            if is_prepaid and not request.get(IS_FORWARDED):  # a proxy's handshake was charged to nobody
                return
        address = self._request_key(request)
        if address is not None:
            cost = self._penalty_cost if request.path.endswith(_EXPENSIVE_PATHS) else 1
            _raise_if_limited(
                self._addresses.acquire_or_delay(address, self._clock(), cost), "requests from this address"
            )
            request[_CHARGE] = cost

    def refund_request(self, request: web.Request) -> None:
        """Reduce what `on_start` has counted to one request, because the client has logged in."""
        address = self._request_key(request)
        if address is not None and _CHARGE in request:
            self._addresses.charge(address, 1 - request.pop(_CHARGE), self._clock())

    def charge_address(self, peer: str | None) -> None:
        """Count expensive unauthenticated work, such as a TLS handshake.

        Raises:
            RateLimitedError: The address is over the limit.
        """
        address = self._key(peer)
        if address is not None:
            _raise_if_limited(self._addresses.acquire_or_delay(address, self._clock()), "requests from this address")
            self._addresses.charge(address, self._penalty_cost - 1, self._clock())

    def refund_address(self, peer: str | None) -> None:
        """Reduce what `charge_address` has counted to one request."""
        address = self._key(peer)
        if address is not None:
            self._addresses.charge(address, 1 - self._penalty_cost, self._clock())

    def on_finish(self, request: web.Request, status: int, error: UnibusError | None, seconds: float) -> None:  # noqa: ARG002 - protocol signature
        """Charge a penalty for a failed authentication."""
        if error is not None and isinstance(error, _AUTH_FAILURES):
            address = self._request_key(request)
            if address is not None:
                self._addresses.charge(address, self._penalty_cost - 1, self._clock())

    def _request_key(self, request: web.Request) -> str | None:
        if request.get(IS_FORWARDED):
            return address_key(request.remote, forwarded=True)
        return self._key(request.remote)


def _raise_if_limited(wait: float, what: str) -> None:
    if wait:
        raise RateLimitedError(f"too many {what}; retry in {math.ceil(wait)} s", retry_after=round(wait, 3))
