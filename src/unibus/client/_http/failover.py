"""Decides whether a failed request is retried, sent to another node, or abandoned.

Transient errors are retried until the timeout: on the next node immediately, with a delay after each round. An error
that is specific to a node is raised once all nodes have failed that way. Any other error is final.
"""

from enum import Enum

from yarl import URL

from unibus.client._backoff import PASSING, delays
from unibus.client._http.nodes import Nodes
from unibus.errors import (
    CertificateRejectedError,
    LogRolledBackError,
    NonceReplayedError,
    NonceUnknownError,
    RateLimitedError,
    SignatureStaleError,
    UnibusError,
    UnreachableError,
    VerificationError,
    WrongBusError,
)

CONNECT_SECONDS = 2.0
ANSWER_SECONDS = 4.0
"""Per-node timeouts in the first round of failover. They double with each round."""
ROUND_CAP = 0.5
"""Maximum seconds between rounds. It is short so that clients notice the end of a leader election quickly."""


class Verdict(Enum):
    """Whether an error is final, transient, or specific to the node that returned it."""

    FINAL = 1
    PASSING = 2
    FAULT = 3


def verdict(error: UnibusError) -> Verdict:
    """Classify an error for failover."""
    match error:
        case LogRolledBackError():
            return Verdict.PASSING  # the node may only be lagging
        case CertificateRejectedError() | WrongBusError() | SignatureStaleError() | NonceUnknownError():
            return Verdict.FAULT
        case VerificationError():
            return Verdict.FINAL
        case NonceReplayedError():
            return Verdict.PASSING  # each attempt has a new nonce, so the transport duplicated the request
    if error.status in PASSING:
        return Verdict.PASSING
    return Verdict.FAULT if error.status >= 500 else Verdict.FINAL


class Trying:
    """Tracks the attempts of one request. `best_error` is the most informative failure so far."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._pauses = delays(cap=ROUND_CAP) if nodes.several else delays()
        self._round: dict[URL, UnibusError] = {}
        self.patience = 1.0
        self.told: UnibusError | None = None

    def failed(self, node: URL, error: UnibusError) -> float | None:
        """Record a failure and return the seconds until the next attempt, or None to give up."""
        found = verdict(error)
        if self.told is None or found is Verdict.FINAL or _tells(error) >= _tells(self.told):
            self.told = error
        if not self._nodes.several:
            return None if error.status not in PASSING else max(next(self._pauses), _asked_to_wait(error))
        if found is Verdict.FINAL:
            return None
        if isinstance(error, RateLimitedError):
            return max(next(self._pauses), _asked_to_wait(error))  # failover would bypass the rate limit
        self._nodes.leave(node)
        self._round[node] = error
        if len(self._round) < len(self._nodes):
            return 0.0
        failures, self._round = self._round.values(), {}
        self.patience *= 2
        if all(verdict(each) is Verdict.FAULT for each in failures):
            return None
        return max(next(self._pauses), min(_asked_to_wait(each) for each in failures))


def _tells(error: UnibusError) -> int:
    """Rank errors by how informative they are."""
    return 0 if isinstance(error, UnreachableError) else 2 if isinstance(error, LogRolledBackError) else 1


def _asked_to_wait(error: UnibusError) -> float:
    asked = error.extra.get("retry_after")
    return asked if isinstance(asked, int | float) and asked > 0 else 0.0
