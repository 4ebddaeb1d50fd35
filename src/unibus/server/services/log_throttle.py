"""Limits how many refusals are noted in the audit trail, or lines in a log, and counts the rest. Pure.

Each user has an allowance, so nobody can hide the refusals of others by causing many. Strangers share one, because
anybody can make new keys. Memory is bounded.
"""

from collections import OrderedDict

ACTOR_AT_ONCE, USERS_AT_ONCE, STRANGERS_AT_ONCE = 60, 600, 120
WITHIN = 3600.0
"""Seconds in which an allowance is refilled. At most, strangers cause 1 MB a day on disk, and users 5 MB."""
REMEMBERED = 4096  # actors; whoever was refused longest ago is forgotten first


class Allowance:
    """At most `most` at once, refilled within `WITHIN` seconds. `now` is any clock in seconds; it may be set back."""

    __slots__ = ("_at", "_left", "_most", "left_out")

    def __init__(self, most: int) -> None:
        self._most = most
        self._left = float(most)
        self._at = 0.0
        self.left_out = 0

    def take(self, now: float) -> bool:
        """Whether one more is allowed."""
        self._left = min(self._most, self._left + max(0.0, now - self._at) * self._most / WITHIN)
        self._at = now
        if self._left < 1:
            return False
        self._left -= 1
        return True

    def note(self, now: float) -> int | None:
        """How many were left out before this one; None if this one is not allowed either, and is counted instead."""
        if not self.take(now):
            self.left_out += 1
            return None
        left_out, self.left_out = self.left_out, 0
        return left_out


class Refusals:
    """The allowances of one node: for each user, for all users together, and for all strangers."""

    def __init__(self) -> None:
        self._each: OrderedDict[str, Allowance] = OrderedDict()
        self._users = Allowance(USERS_AT_ONCE)
        self._strangers = Allowance(STRANGERS_AT_ONCE)

    def __len__(self) -> int:
        return len(self._each)

    def take(self, actor: str | None, now: float) -> bool:
        """Whether a refusal of the user `actor`, None for a stranger, may be noted; otherwise it is counted."""
        allowance = self._of(actor)
        # Their own comes first: what is over that must not use up what all users have together.
        noted = allowance.take(now) and (actor is None or self._users.take(now))
        if not noted:
            allowance.left_out += 1
        return noted

    def note(self, actor: str | None, now: float) -> int | None:
        """How many refusals of `actor` were left out before this one; None if this one may not be noted."""
        return self.left_out(actor) if self.take(actor, now) else None

    def left_out(self, actor: str | None) -> int:
        """How many refusals of `actor` were left out since the last call."""
        allowance = self._strangers if actor is None else self._each.get(actor)
        if allowance is None:
            return 0
        number, allowance.left_out = allowance.left_out, 0
        return number

    def give_back(self, actor: str | None, number: int) -> None:
        """Count so many as left out again, because the entry that should have told of them was not written."""
        if number:
            self._of(actor).left_out += number

    def _of(self, actor: str | None) -> Allowance:
        if actor is None:
            return self._strangers
        allowance = self._each.setdefault(actor, Allowance(ACTOR_AT_ONCE))
        self._each.move_to_end(actor)
        if len(self._each) > REMEMBERED:
            _, forgotten = self._each.popitem(last=False)
            self._strangers.left_out += forgotten.left_out  # told of at least there
        return allowance
