"""Decides whether a failed request is retried, sent to another node, or abandoned.

Transient errors are retried until the timeout: on the next node immediately, with a delay after each round. An error
that is specific to a node is raised once all nodes have failed that way. Any other error is final.
"""

import asyncio
from enum import Enum

import aiohttp
from yarl import URL

from unibus._errors import (
    LogRolledBackError,
    NodeOutdatedError,
    NonceReplayedError,
    NonceUnknownError,
    SignatureStaleError,
    UnreachableError,
    WrongBusError,
    http_status,
)
from unibus._util.tasks import backoff_delays
from unibus.client._http.nodes import NodePool
from unibus.errors import CertificateRejectedError, RateLimitedError, UnavailableError, UnibusError, VerificationError
from unibus.model.api.transfer import max_transfer_seconds

CONNECT_TIMEOUT = 2.0
"""Seconds to connect to one node in the first round of failover, doubled in each later round."""
READ_TIMEOUT = 4.0
"""Seconds to wait for data from one node in the first round of failover, doubled in each later round."""
LOST_RESPONSE_TIMEOUT = 75.0
"""Seconds to wait for data from the only node after a request without a body. A node responds within 60 s."""
MAX_ROUND_DELAY = 0.5
"""Maximum seconds between rounds. It is short so that clients notice the end of a leader election quickly."""
MIN_LOG_BYTES_PER_SECOND = 1024
"""The slowest download of a log's page. A client can do nothing before it has the logs, and cannot resume a page."""


class FailureKind(Enum):
    """Whether an error is final, transient, or specific to the node that returned it."""

    FINAL = 1
    TRANSIENT = 2
    NODE_FAULT = 3


def classify_failure(error: UnibusError) -> FailureKind:
    """Classify an error for failover."""
    match error:
        case LogRolledBackError():
            return FailureKind.TRANSIENT  # the node may only be lagging
        case (
            CertificateRejectedError()
            | WrongBusError()
            | SignatureStaleError()
            | NonceUnknownError()
            | NodeOutdatedError()
        ):
            return FailureKind.NODE_FAULT
        case VerificationError():
            return FailureKind.FINAL
        case NonceReplayedError():
            return FailureKind.TRANSIENT  # each attempt has a new nonce, so a proxy duplicated the request
    if isinstance(error, UnavailableError):
        return FailureKind.TRANSIENT
    return FailureKind.NODE_FAULT if http_status(error) >= 500 else FailureKind.FINAL


class RequestDeadline:
    """Limits one request and its retries to `seconds`, plus the time for the current attempt's bodies on a slow link.

    A response may arrive as slowly as `min_response_rate`, in bytes per second, if that is given.

    Attributes:
        timeout: Enforces the deadline in an `async with` block.
    """

    def __init__(self, seconds: float, body_size: int = 0, min_response_rate: int | None = None) -> None:
        self._expires_at = asyncio.get_running_loop().time() + seconds
        self._body_size = body_size
        self._min_response_rate = min_response_rate
        self._transferred_bytes = 0
        self.timeout = asyncio.timeout_at(self._expires_at)

    @property
    def remaining(self) -> float:
        """The seconds that are left for further attempts."""
        return self._expires_at - asyncio.get_running_loop().time()

    @property
    def is_slow(self) -> bool:
        """Whether the current attempt has transferred data, and has outlasted the usual allowance for that data."""
        return self._transferred_bytes > 0 and self.remaining + max_transfer_seconds(self._transferred_bytes) < 0

    def start_attempt(self) -> None:
        """Allow time for the request's body, and take back the time that an earlier attempt has gained."""
        self._transferred_bytes = 0
        self.extend(self._body_size)

    def extend(self, size: int) -> None:
        """Allow time for `size` more bytes."""
        self._transferred_bytes += size
        if self._min_response_rate is None:
            allowance = max_transfer_seconds(self._transferred_bytes)
        else:
            allowance = self._transferred_bytes / self._min_response_rate
        if not self.timeout.expired():
            self.timeout.reschedule(self._expires_at + allowance)

    def socket_timeouts(self, nodes: NodePool, factor: float) -> aiohttp.ClientTimeout:
        """Return the timeouts of one attempt. `factor` lengthens those that lead to a failover."""
        if not nodes.can_fail_over:
            # A node that gives up a connection during an outage cannot tell us, and a deadline may be hours away.
            return aiohttp.ClientTimeout(sock_read=None if self._body_size else LOST_RESPONSE_TIMEOUT)
        # The wait for data begins when the kernel has taken the body, which can be long before the body arrives.
        read_timeout = max(READ_TIMEOUT * factor, max_transfer_seconds(self._body_size))
        return aiohttp.ClientTimeout(sock_connect=CONNECT_TIMEOUT * factor, sock_read=read_timeout)


class RetryState:
    """Tracks the attempts of one request. `best_error` is the most informative failure so far.

    `is_read` says that the request changes nothing.
    """

    def __init__(self, nodes: NodePool, *, is_read: bool = False) -> None:
        self._nodes = nodes
        self._is_read = is_read
        self._backoff = backoff_delays(cap=MAX_ROUND_DELAY) if nodes.can_fail_over else backoff_delays()
        self._round_errors: dict[URL, UnibusError] = {}
        self._best_rank = 0, False
        self.timeout_factor = 1.0
        self.best_error: UnibusError | None = None

    def record_failure(self, node: URL, error: UnibusError) -> float | None:
        """Record a failure and return the seconds until the next attempt, or None to give up."""
        kind = classify_failure(error)
        # Prefer a configured node's error, because advertised nodes behind a proxy may never be reachable.
        rank = _rank(error), node in self._nodes.configured
        if kind is FailureKind.FINAL or rank >= self._best_rank:
            self.best_error = error
            self._best_rank = rank
        if not self._nodes.can_fail_over:
            is_outage = kind is FailureKind.TRANSIENT and isinstance(error, UnavailableError)
            retry = is_outage or (self._is_read and isinstance(error, NonceReplayedError))
            return max(next(self._backoff), _retry_after(error)) if retry else None
        if kind is FailureKind.FINAL:
            return None
        if isinstance(error, RateLimitedError):
            return max(next(self._backoff), _retry_after(error))  # failover would bypass the rate limit
        self._nodes.demote(node)
        self._round_errors[node] = error
        if len(self._round_errors) < len(self._nodes):
            return 0.0
        failures = self._round_errors.values()
        self._round_errors = {}
        self.timeout_factor *= 2
        if all(classify_failure(failure) is FailureKind.NODE_FAULT for failure in failures):
            return None
        return max(next(self._backoff), min(_retry_after(failure) for failure in failures))


def _rank(error: UnibusError) -> int:
    """Rank errors by how informative they are."""
    return 0 if isinstance(error, UnreachableError) else 2 if isinstance(error, LogRolledBackError) else 1


def _retry_after(error: UnibusError) -> float:
    return (error.retry_after or 0.0) if isinstance(error, UnavailableError) else 0.0
