"""Authenticates NATS logins and decides their permissions. A login that is revoked meanwhile is rejected."""

from collections.abc import Awaitable, Callable
from dataclasses import replace

from unibus._util.rate_limit import TokenBuckets, address_key
from unibus.errors import LimitReachedError, RateLimitedError, UnibusError, UnknownUserError
from unibus.server.broker.auth.callout_protocol import LoginAttempt, authenticate, requested_rooms, restore_login
from unibus.server.broker.auth.login_log import LoginLog
from unibus.server.broker.auth.permissions import ALLOW_ALL, Permissions, permissions_for
from unibus.server.broker.connections.registry import ConnectionRegistry, RegisteredConnection
from unibus.server.broker.connections.traffic import TrafficLimiter
from unibus.server.broker.settings.options import BrokerOptions, BusAuth
from unibus.server.services.audit import ACTOR
from unibus.server.services.interfaces import AccessPolicy, Grants

MAX_CONNECTIONS_PER_USER = 1000
LOGIN_RATE = 50
"""Logins per second from one address. A user's valid logins do not count, up to the same rate."""
LOGIN_BURST = 500
"""Logins in a burst, for an address and for a user."""
REAUTH_RATE = 0.1
"""Reauthentications per second of one connection. Each configuration reload reauthenticates every connection."""
REAUTH_BURST = 20
"""Reauthentications that one connection may have in a burst."""
_MAX_RATE_KEYS = 10_000


class _Authenticator:
    """Verifies credentials. Rate limits come first, because they cost less than a signature check."""

    def __init__(self, traffic: TrafficLimiter) -> None:
        self._traffic = traffic
        self._logins = TokenBuckets(LOGIN_RATE, LOGIN_BURST, _MAX_RATE_KEYS)
        self._user_logins = TokenBuckets(LOGIN_RATE, LOGIN_BURST, _MAX_RATE_KEYS)
        self._reauths = TokenBuckets(REAUTH_RATE, REAUTH_BURST, _MAX_RATE_KEYS)

    def authenticate(self, attempt: LoginAttempt, user: str, bus: str, now: float, *, forwarded: bool) -> None:
        """Verify that the attempt comes from the device that it names, which belongs to `user`."""
        if attempt.is_reauth:
            self._reauthenticate(attempt, user, bus, now)
        else:
            self._verify(attempt, bus, now, forwarded=forwarded)
        ACTOR.set(user)
        if self._traffic.is_banned(user, now):
            raise RateLimitedError("this user is temporarily banned for exceeding a limit: try again later")

    def refund_address(self, attempt: LoginAttempt, user: str, now: float, *, forwarded: bool) -> None:
        """Count a valid login against its user instead of its address, so that a fleet can share an address.

        Beyond the user's limit the address pays. Refusing the user would let a stolen device lock its owner out.
        """
        address = address_key(attempt.host, forwarded=forwarded)
        if address is not None and not attempt.is_reauth and self._user_logins.acquire_or_delay(user, now) == 0:
            self._logins.refund(address, now)

    def _verify(self, attempt: LoginAttempt, bus: str, now: float, *, forwarded: bool) -> None:
        address = address_key(attempt.host, forwarded=forwarded)
        if address is not None and self._logins.acquire_or_delay(address, now) > 0:
            raise RateLimitedError(
                f"more than {LOGIN_RATE} logins per second from this address: try again in a few seconds"
            )
        authenticate(attempt, bus)

    def _reauthenticate(self, attempt: LoginAttempt, user: str, bus: str, now: float) -> None:
        """Reauthenticate an open connection.

        A failure means that the client sent another CONNECT. nats-server then closes the connection without reporting
        its traffic, which would evade the traffic limits, so the user is banned temporarily.
        """
        try:
            if self._reauths.acquire_or_delay(str(attempt.cid), now) > 0:
                raise RateLimitedError("repeated CONNECT on one connection: open a new connection instead")
            authenticate(attempt, bus)
        except UnibusError:
            self._traffic.ban(user, now)
            raise


class LoginAuthorizer:
    """Decides logins and registers the connections, so that a revocation can find them.

    Args:
        options: The node's settings.
        policy: The source of users' current rights.
        registry: The connections to this node.
        traffic: Holds the temporary bans.
        log: Where outcomes are reported.
        is_revoking: Returns whether a revocation for a user is still in progress.
        prepare: Called with an admitted user before the login completes; raises to reject it.
        monotonic: A monotonic clock, in seconds.
    """

    def __init__(
        self,
        options: BrokerOptions,
        policy: AccessPolicy,
        registry: ConnectionRegistry,
        traffic: TrafficLimiter,
        log: LoginLog,
        is_revoking: Callable[[str], bool],
        prepare: Callable[[str], Awaitable[None]],
        monotonic: Callable[[], float],
    ) -> None:
        self._options = options
        self._policy = policy
        self._registry = registry
        self._authenticator = _Authenticator(traffic)
        self._log = log
        self._is_revoking = is_revoking
        self._prepare = prepare
        self._monotonic = monotonic

    def restore_login(self, attempt: LoginAttempt) -> LoginAttempt:
        """Return the attempt with the client's real address, and its original login if it was admitted before."""
        if (host := self._registry.relayed.get(attempt.cid)) is not None:
            attempt = replace(attempt, host=host)
        connection = self._registry.get(attempt.cid)
        if connection is None or connection.rooms is None:
            return attempt
        self._registry.register(attempt.cid, connection.user, self._monotonic())
        return restore_login(attempt, connection)

    async def decide(self, attempt: LoginAttempt) -> Permissions:
        """Return the permissions of a connection.

        Raises:
            UnibusError: The login is rejected. This happens only in enforce mode.
        """
        if self._options.mode is BusAuth.ENFORCE:
            return permissions_for(await self._authorize(attempt), self._options.cluster_node)
        self._register(attempt).rooms = frozenset()
        return ALLOW_ALL

    async def _authorize(self, attempt: LoginAttempt) -> Grants:
        user = self._claimed_user(attempt)
        forwarded = attempt.cid in self._registry.forwarded
        self._authenticator.authenticate(attempt, user, self._policy.bus_id(), self._monotonic(), forwarded=forwarded)
        # Nothing may await between this check and `_register`, or a revocation of the device could miss the connection.
        self._policy.require_device(attempt.unverified_device)
        self._authenticator.refund_address(attempt, user, self._monotonic(), forwarded=forwarded)
        rooms = requested_rooms(attempt)
        connection = self._register(attempt)
        if self._registry.count_for(user) > MAX_CONNECTIONS_PER_USER:
            self._registry.remove(attempt.cid)
            raise LimitReachedError(f"limit of {MAX_CONNECTIONS_PER_USER} connections per user reached: close some")
        try:
            grants = await self._policy.authorize_connection(user, rooms)
            self._policy.require_device(attempt.unverified_device)  # the policy may have read newer records
            await self._prepare(user)
        except BaseException:
            if not connection.is_open:  # an open connection stays registered until nats-server reports its end
                self._registry.remove(attempt.cid)
            raise
        if self._is_revoking(user):
            raise UnknownUserError("a removal or revocation is still in progress for this user: connect again later")
        if connection.revoked:
            raise UnknownUserError("this user's permissions changed during login: connect again")
        connection.rooms = frozenset((*grants.write, *grants.read))
        self._log.accepted(attempt)
        return grants

    def _claimed_user(self, attempt: LoginAttempt) -> str:
        """Return the user of the device that the attempt names. For an unknown device, return its key."""
        return self._policy.user_of(attempt.unverified_device) or attempt.unverified_device.nkey

    def _register(self, attempt: LoginAttempt) -> RegisteredConnection:
        connection = self._registry.register(attempt.cid, self._claimed_user(attempt), self._monotonic())
        connection.device = attempt.unverified_device.nkey
        connection.nkey = attempt.nkey
        connection.certificate = attempt.certificate
        return connection
