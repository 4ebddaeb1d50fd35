"""A bounded session cache in which one sender cannot flush out the sessions of others."""

from collections import Counter, OrderedDict
from typing import Generic, TypeVar

T = TypeVar("T")
Key = tuple[str, bytes]
"""Sender and session."""


class PerSenderLRU(Generic[T]):
    """When full, evicts the least recently updated session of the sender who has the most."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._sessions: OrderedDict[Key, T] = OrderedDict()
        self._by: Counter[str] = Counter()

    def __len__(self) -> int:
        return len(self._sessions)

    def get(self, key: Key) -> T | None:
        """Return a session's value, or None."""
        return self._sessions.get(key)

    def put(self, key: Key, known: T) -> str | None:
        """Store a value. Return the sender whose session was evicted for it, if any."""
        if key not in self._sessions:
            self._by[key[0]] += 1
        self._sessions[key] = known
        self._sessions.move_to_end(key)
        if len(self._sessions) <= self._most:
            return None
        # Ties go to the least recently updated session, so the new entry is never evicted.
        most = max(self._by.values())
        sender, session = next(each for each in self._sessions if self._by[each[0]] == most)
        del self._sessions[sender, session]
        self._by[sender] -= 1
        return sender
