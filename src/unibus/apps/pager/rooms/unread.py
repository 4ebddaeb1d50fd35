"""A room's unread messages. Only the latest of each kind are kept, so that a flood buries no other kind."""

from collections import Counter, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import chain
from operator import attrgetter

from unibus import Message, Position
from unibus.apps.pager.rooms.kinds import KINDS, Kind, is_chat, series_tag
from unibus.model.alerts import read_priority

MAX_COUNT = 100  # shown as "99+"


@dataclass(slots=True, eq=False)
class Entry:
    """An incoming message. The fields that are copied from it are compared for each message of a flood.

    Attributes:
        old: It is history of a room that is new to this interface, and only counted.
        mentioned: It addresses the user.
        series: Set if it has a sequence id, and is no question.
    """

    message: Message
    old: bool = False
    mentioned: bool = False
    series: str | None = field(init=False)
    is_chat: bool = field(init=False)
    sender: str = field(init=False)
    source: str | None = field(init=False)
    priority: int = field(init=False)
    size: int = field(init=False)

    def __post_init__(self) -> None:
        self.series = series_tag(self.message)
        self.is_chat = is_chat(self.message)
        self.sender = self.message.sender_id
        self.source = self.message.source
        self.priority = read_priority(self.message.headers)
        self.size = self.message.footprint


class UnreadMessages:
    """Of each kind, the latest `MAX_COUNT` entries, of which the earlier ones fit into `max_bytes`.

    `is_settled` tells whether a message is no news, such as a repeat of an alert.
    """

    def __init__(self, max_bytes: int, is_settled: Callable[[Message], bool]) -> None:
        self._max_bytes = max_bytes
        self._is_settled = is_settled
        self._entries: dict[Kind, deque[Entry]] = {kind: deque() for kind in KINDS}

    def __iter__(self) -> Iterator[Entry]:
        return chain.from_iterable(self._entries.values())

    def add(self, kind: Kind, entry: Entry) -> None:
        """Add the room's next incoming message."""
        entries = self._entries[kind]
        size = attrgetter("size")
        while sum(map(size, entries)) > self._max_bytes:
            entries.remove(self._least_important(entries, size))
        entries.append(entry)
        if len(entries) > MAX_COUNT:
            entries.remove(self._least_important(entries, lambda _: 1))

    def news(self, kind: Kind, read: Position) -> list[Entry]:
        """Forget the entries up to `read`, and return those that are neither deleted nor settled, oldest first."""
        entries = self._entries[kind]
        while entries and entries[0].message.position <= read:
            entries.popleft()
        return [entry for entry in entries if not (entry.message.deleted or self._is_settled(entry.message))]

    def _least_important(self, entries: deque[Entry], cost: Callable[[Entry], int]) -> Entry:
        """Choose among the messages of the costliest sender and source, so that a flood displaces only its own.

        Those that their series no longer needs go first. Then the lowest priority, the highest cost and the oldest do.
        """
        own = list(entries)
        for origin in (attrgetter("sender"), attrgetter("source")):
            if len(set(map(origin, own))) == 1:
                continue
            totals = Counter[str | None]()
            for entry in own:
                totals[origin(entry)] += cost(entry)
            [(costliest, _)] = totals.most_common(1)
            own = [entry for entry in own if origin(entry) == costliest]
        news = {entry.series: entry for entry in own if entry.series and not self._is_settled(entry.message)}

        def rank(entry: Entry) -> tuple[bool, int, int]:
            is_needed = entry.series is None or news.get(entry.series) is entry
            return is_needed, entry.priority, -cost(entry)

        return min(own, key=rank)
