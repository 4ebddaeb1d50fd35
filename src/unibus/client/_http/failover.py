"""Decides what a failed request means: try again, try another node, or give up. Pure.

Every request can be repeated (see `api`). Temporary errors are retried until the deadline: with several nodes at the
next one immediately, and with a pause after each round. For an error that only concerns one node, the others are asked,
and it is raised if all of them have one. Any other error is the answer.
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
"""How long one of several nodes may be silent in the first round; twice as long in each further one."""
ROUND_CAP = 0.5
"""The longest pause between rounds: an election takes seconds, and who waits for its end should hear of it soon."""


class Verdict(Enum):
    """FINAL is the answer; PASSING may pass by itself; FAULT is the node's own, another may be without it."""

    FINAL = 1
    PASSING = 2
    FAULT = 3


def verdict(error: UnibusError) -> Verdict:
    """What `error` says about asking another of several nodes."""
    match error:
        case LogRolledBackError():
            return Verdict.PASSING  # a node that is behind, until all insist
        case CertificateRejectedError() | WrongBusError() | SignatureStaleError() | NonceUnknownError():
            return Verdict.FAULT
        case VerificationError():
            return Verdict.FINAL
        case NonceReplayedError():
            return Verdict.PASSING  # every try has a nonce of its own: only a connection that repeats uses one up
    if error.status in PASSING:
        return Verdict.PASSING
    return Verdict.FAULT if error.status >= 500 else Verdict.FINAL


class Trying:
    """One request's tries. `failed` says how long to wait before the next one; None: give up with `told`."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._pauses = delays(cap=ROUND_CAP) if nodes.several else delays()
        self._round: dict[URL, UnibusError] = {}
        self.patience = 1.0
        self.told: UnibusError | None = None

    def failed(self, node: URL, error: UnibusError) -> float | None:
        """Seconds until the next try, after `node` has failed with `error`; it comes last from here on."""
        found = verdict(error)
        if self.told is None or found is Verdict.FINAL or _tells(error) >= _tells(self.told):
            self.told = error
        if not self._nodes.several:
            return None if error.status not in PASSING else max(next(self._pauses), _asked_to_wait(error))
        if found is Verdict.FINAL:
            return None
        if isinstance(error, RateLimitedError):
            return max(next(self._pauses), _asked_to_wait(error))  # going elsewhere would be a way round the limit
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
    """How much `error` says: most that a node shows less than is known, least that one is away."""
    return 0 if isinstance(error, UnreachableError) else 2 if isinstance(error, LogRolledBackError) else 1


def _asked_to_wait(error: UnibusError) -> float:
    asked = error.extra.get("retry_after")
    return asked if isinstance(asked, int | float) and asked > 0 else 0.0
