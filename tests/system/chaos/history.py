"""Records what clients observed during a fault, and checks it against each node's final state."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

MESSAGES = "messages"


@dataclass(frozen=True, slots=True)
class AckedWrite:
    """An acknowledged write to `log`, which is `MESSAGES` or a record log.

    `value` is unique and starts with the writer's name. Times are monotonic seconds.
    """

    log: str
    value: str
    started_at: float
    acked_at: float


@dataclass(frozen=True, slots=True)
class HeadRead:
    """A log length that a client observed."""

    client: str
    log: str
    sequence: int


@dataclass(frozen=True, slots=True)
class AcceptedRequest:
    """A signed request that a node accepted as fresh."""

    nonce: str
    node: str


@dataclass(frozen=True, slots=True)
class FailedOperation:
    """A client operation that raised an error."""

    operation: str
    error: str
    timestamp: float


@dataclass(slots=True)
class History:
    """All observations. `received` has each reader's messages, and `removed` when its removal was acknowledged."""

    writes: list[AckedWrite] = field(default_factory=list)
    reads: list[HeadRead] = field(default_factory=list)
    requests: list[AcceptedRequest] = field(default_factory=list)
    failures: list[FailedOperation] = field(default_factory=list)
    received: dict[str, list[str]] = field(default_factory=dict)
    rejections: list[str] = field(default_factory=list)
    removed: dict[str, float] = field(default_factory=dict)


NodeState = Mapping[str, Sequence[str]]
"""One node's final contents, by log."""


def find_violations(history: History, states: Mapping[str, NodeState]) -> list[str]:
    """Describe every consistency violation. `states` must include all nodes, by name."""
    return [
        *_failures(history),
        *(violation for node, contents in states.items() for violation in _lost_writes(history, node, contents)),
        *_differences(states),
        *_delivery_errors(history, next(iter(states.values()))),
        *_replays(history),
        *_rollbacks(history),
    ]


def longest_wait(history: History, log: str, since: float, until: float) -> float:
    """Return the longest time, in seconds, that any writer went without a success in the interval."""
    waits = [0.0]
    for writer in {_writer(write.value) for write in history.writes if write.log == log}:
        ack_times = (write.acked_at for write in history.writes if write.log == log and _writer(write.value) == writer)
        edges = [since, *sorted(acked_at for acked_at in ack_times if since < acked_at < until), until]
        waits += [later - earlier for earlier, later in pairwise(edges)]
    return max(waits)


def _failures(history: History) -> Iterator[str]:
    yield from (
        f"{failure.operation} failed at {failure.timestamp:.2f}: {failure.error}" for failure in history.failures
    )
    yield from (f"a message was rejected: {reason}" for reason in history.rejections)


def _lost_writes(history: History, node: str, state: NodeState) -> Iterator[str]:
    for log in sorted({write.log for write in history.writes}):
        acknowledged = [write.value for write in history.writes if write.log == log]
        contents = state.get(log, ())
        counts = Counter(contents)
        yield from (f"{node} shows {value} {times} times in {log}" for value, times in counts.items() if times > 1)
        yield from (
            f"{node} lost an acknowledged write in {log}: {value}" for value in acknowledged if not counts[value]
        )
        positions = {value: number for number, value in enumerate(contents)}
        for writer in sorted({_writer(value) for value in acknowledged}):
            order = [positions[value] for value in acknowledged if _writer(value) == writer and value in positions]
            if order != sorted(order):
                yield f"{node} reordered the writes of {writer} in {log}"


def _differences(states: Mapping[str, NodeState]) -> Iterator[str]:
    (first, reference), *others = states.items()
    for name, other in others:
        for log in sorted(reference.keys() | other.keys()):
            if list(reference.get(log, ())) != list(other.get(log, ())):
                yield f"{first} and {name} diverge in {log}"


def _delivery_errors(history: History, state: NodeState) -> Iterator[str]:
    messages = state[MESSAGES]
    started_at = {write.value: write.started_at for write in history.writes if write.log == MESSAGES}
    for reader, received in history.received.items():
        if list(messages[: len(received)]) != received:
            wrong = next((n for n, (a, b) in enumerate(zip(messages, received, strict=False)) if a != b), len(messages))
            yield f"{reader} received the wrong message at index {wrong} of {len(received)}"
        removed_at = history.removed.get(reader)
        if removed_at is None and len(received) < len(messages):
            yield f"{reader} received {len(received)} of {len(messages)} messages"
        late = [value for value in received if removed_at is not None and started_at.get(value, 0.0) > removed_at]
        yield from (f"{reader} received a message sent after the removal: {value}" for value in late)


def _replays(history: History) -> Iterator[str]:
    counts = Counter(request.nonce for request in history.requests)
    for nonce, times in counts.items():
        if times > 1:
            nodes = ", ".join(request.node for request in history.requests if request.nonce == nonce)
            yield f"one signed request was accepted {times} times, by {nodes}"


def _rollbacks(history: History) -> Iterator[str]:
    highest: dict[tuple[str, str], int] = {}
    for read in history.reads:
        before = highest.get((read.client, read.log), 0)
        if read.sequence < before:
            yield f"{read.client} read {read.log} up to {read.sequence}, after {before}"
        highest[read.client, read.log] = max(before, read.sequence)


def _writer(value: str) -> str:
    return value.partition(" ")[0]
