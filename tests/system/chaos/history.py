"""Records what clients observed during a fault, and checks it against each node's final state."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

MESSAGES = "messages"


@dataclass(frozen=True, slots=True)
class Written:
    """An acknowledged write to `log`, which is `MESSAGES` or a record log.

    `value` is unique and starts with the writer's name. Times are monotonic seconds.
    """

    where: str
    what: str
    begun: float
    done: float


@dataclass(frozen=True, slots=True)
class Seen:
    """A log length that a client observed."""

    client: str
    log: str
    sequence: int


@dataclass(frozen=True, slots=True)
class Accepted:
    """A signed request that a node accepted as fresh."""

    nonce: str
    node: str


@dataclass(frozen=True, slots=True)
class Failed:
    """A client operation that raised an error."""

    what: str
    error: str
    at: float


@dataclass(slots=True)
class History:
    """All observations. `received` has each reader's messages, and `removed` when its removal was acknowledged."""

    written: list[Written] = field(default_factory=list)
    seen: list[Seen] = field(default_factory=list)
    accepted: list[Accepted] = field(default_factory=list)
    failed: list[Failed] = field(default_factory=list)
    got: dict[str, list[str]] = field(default_factory=dict)
    refused: list[str] = field(default_factory=list)
    removed: dict[str, float] = field(default_factory=dict)


Shown = Mapping[str, Sequence[str]]
"""One node's final contents, by log."""


def faults(history: History, shown: Mapping[str, Shown]) -> list[str]:
    """Describe every consistency violation. `states` must include all nodes, by name."""
    return [
        *_failures(history),
        *(fault for node, found in shown.items() for fault in _lost(history, node, found)),
        *_differences(shown),
        *_readers(history, next(iter(shown.values()))),
        *_replays(history),
        *_backwards(history),
    ]


def longest_wait(history: History, where: str, since: float, until: float) -> float:
    """Return the longest time, in seconds, that any writer went without a success in the interval."""
    waits = [0.0]
    for writer in {_writer(written.what) for written in history.written if written.where == where}:
        mine = (one.done for one in history.written if one.where == where and _writer(one.what) == writer)
        edges = [since, *sorted(done for done in mine if since < done < until), until]
        waits += [later - earlier for earlier, later in pairwise(edges)]
    return max(waits)


def _failures(history: History) -> Iterator[str]:
    yield from (f"{failed.what} failed at {failed.at:.2f}: {failed.error}" for failed in history.failed)
    yield from (f"a message was rejected: {refusal}" for refusal in history.refused)


def _lost(history: History, node: str, shown: Shown) -> Iterator[str]:
    for where in sorted({written.where for written in history.written}):
        acknowledged = [written.what for written in history.written if written.where == where]
        found = shown.get(where, ())
        counted = Counter(found)
        yield from (f"{node} shows {what} {times} times in {where}" for what, times in counted.items() if times > 1)
        yield from (
            f"{node} lost an acknowledged write in {where}: {what}" for what in acknowledged if not counted[what]
        )
        place = {what: number for number, what in enumerate(found)}
        for writer in sorted({_writer(what) for what in acknowledged}):
            order = [place[what] for what in acknowledged if _writer(what) == writer and what in place]
            if order != sorted(order):
                yield f"{node} reordered the writes of {writer} in {where}"


def _differences(shown: Mapping[str, Shown]) -> Iterator[str]:
    (first, one), *others = shown.items()
    for name, other in others:
        for where in sorted(one.keys() | other.keys()):
            if list(one.get(where, ())) != list(other.get(where, ())):
                yield f"{first} and {name} diverge in {where}"


def _readers(history: History, shown: Shown) -> Iterator[str]:
    kept = shown[MESSAGES]
    begun = {written.what: written.begun for written in history.written if written.where == MESSAGES}
    for reader, got in history.got.items():
        if list(kept[: len(got)]) != got:
            wrong = next((n for n, (a, b) in enumerate(zip(kept, got, strict=False)) if a != b), len(kept))
            yield f"{reader} received the wrong message at index {wrong} of {len(got)}"
        end = history.removed.get(reader)
        if end is None and len(got) < len(kept):
            yield f"{reader} received {len(got)} of {len(kept)} messages"
        late = [what for what in got if end is not None and begun.get(what, 0.0) > end]
        yield from (f"{reader} received a message sent after the removal: {what}" for what in late)


def _replays(history: History) -> Iterator[str]:
    taken = Counter(accepted.nonce for accepted in history.accepted)
    for nonce, times in taken.items():
        if times > 1:
            nodes = ", ".join(accepted.node for accepted in history.accepted if accepted.nonce == nonce)
            yield f"one signed request was accepted {times} times, by {nodes}"


def _backwards(history: History) -> Iterator[str]:
    reached: dict[tuple[str, str], int] = {}
    for seen in history.seen:
        before = reached.get((seen.client, seen.log), 0)
        if seen.sequence < before:
            yield f"{seen.client} read {seen.log} up to {seen.sequence}, after {before}"
        reached[seen.client, seen.log] = max(before, seen.sequence)


def _writer(what: str) -> str:
    return what.partition(" ")[0]
