"""Counts the bytes that each user has recently stored through this node. No I/O."""

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field

_DAY = 86_400
USAGE_WINDOW = 7 * _DAY
"""Seconds for which a frame counts, at most."""
_STORAGE_OVERHEAD = 128
"""Bytes that nats-server stores with each frame."""


@dataclass(slots=True)
class _DailyUsage:
    """One user's bytes on one day, and their largest frame, by room."""

    total: Counter[str] = field(default_factory=Counter)
    largest: Counter[str] = field(default_factory=Counter)


class SenderUsage:
    """Each user's usage within `USAGE_WINDOW`. `now` is in Unix seconds."""

    def __init__(self) -> None:
        self._days: defaultdict[int, defaultdict[str, _DailyUsage]] = defaultdict(lambda: defaultdict(_DailyUsage))

    def add(self, user: str, room: str, size: int, now: float) -> None:
        """Count a stored frame of `size` bytes."""
        usage = self._days[int(now // _DAY)][user]
        usage.total[room] += size + _STORAGE_OVERHEAD
        usage.largest[room] = max(usage.largest[room], size + _STORAGE_OVERHEAD)

    def expire(self, now: float) -> None:
        """Forget the days that began before the window."""
        for day in [day for day in self._days if day * _DAY <= now - USAGE_WINDOW]:
            del self._days[day]

    def sent_bytes(self) -> Mapping[str, int]:
        """Return each user's bytes, including frames that have been deleted since."""
        sizes = Counter[str]()
        for users in self._days.values():
            sizes.update({user: usage.total.total() for user, usage in users.items()})
        return sizes

    def stored_bytes(self, user: str, frames_by_room: Mapping[str, int]) -> int:
        """Return an upper bound on the bytes that remain, given how many of the user's frames each room still has."""
        total, largest = Counter[str](), Counter[str]()
        for usage in (users[user] for users in self._days.values() if user in users):
            total.update(usage.total)
            largest |= usage.largest
        return sum(min(total[room], frames * largest[room]) for room, frames in frames_by_room.items())
