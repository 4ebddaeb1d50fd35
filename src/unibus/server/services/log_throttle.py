"""Rate limits for audit entries and log lines, with counts of what was suppressed.

Each user has their own budget, so one user's flood cannot hide another's entries. Unknown clients share one budget,
because keys are free to generate. Memory use is bounded.
"""

from collections import OrderedDict

ACTOR_AT_ONCE, USERS_AT_ONCE, STRANGERS_AT_ONCE = 60, 600, 120
WITHIN = 3600.0
"""Seconds to refill a budget. This caps daily disk use at about 1 MB for unknown clients and 5 MB for users."""
REMEMBERED = 4096  # the least recently seen is evicted first


class Allowance:
    """A token bucket of size `burst` that refills in `REFILL_INTERVAL`. Tolerates a clock that goes back."""

    __slots__ = ("_at", "_left", "_most", "left_out")

    def __init__(self, most: int) -> None:
        self._most = most
        self._left = float(most)
        self._at = 0.0
        self.left_out = 0

    def take(self, now: float) -> bool:
        """Take a token, and return whether one was available."""
        self._left = min(self._most, self._left + max(0.0, now - self._at) * self._most / WITHIN)
        self._at = now
        if self._left < 1:
            return False
        self._left -= 1
        return True

    def note(self, now: float) -> int | None:
        """Register an event. Return None to suppress it, or else the number suppressed since the last one logged."""
        if not self.take(now):
            self.left_out += 1
            return None
        left_out, self.left_out = self.left_out, 0
        return left_out


class Refusals:
    """Log budgets per user, for all users together, and for unknown clients, whose `actor` is None."""

    def __init__(self) -> None:
        self._each: OrderedDict[str, Allowance] = OrderedDict()
        self._users = Allowance(USERS_AT_ONCE)
        self._strangers = Allowance(STRANGERS_AT_ONCE)

    def __len__(self) -> int:
        return len(self._each)

    def take(self, actor: str | None, now: float) -> bool:
        """Return whether an event from `actor` may be logged. If not, count it as suppressed."""
        allowance = self._of(actor)
        # Check the actor's budget first, so that their excess does not drain the shared one.
        noted = allowance.take(now) and (actor is None or self._users.take(now))
        if not noted:
            allowance.left_out += 1
        return noted

    def note(self, actor: str | None, now: float) -> int | None:
        """Register an event. Return None to suppress it, or else the number suppressed since the last one logged."""
        return self.left_out(actor) if self.take(actor, now) else None

    def left_out(self, actor: str | None) -> int:
        """Return and reset the actor's count of suppressed events."""
        allowance = self._strangers if actor is None else self._each.get(actor)
        if allowance is None:
            return 0
        number, allowance.left_out = allowance.left_out, 0
        return number

    def give_back(self, actor: str | None, number: int) -> None:
        """Add a suppressed count back after the entry that reported it could not be written."""
        if number:
            self._of(actor).left_out += number

    def _of(self, actor: str | None) -> Allowance:
        if actor is None:
            return self._strangers
        allowance = self._each.setdefault(actor, Allowance(ACTOR_AT_ONCE))
        self._each.move_to_end(actor)
        if len(self._each) > REMEMBERED:
            _, forgotten = self._each.popitem(last=False)
            self._strangers.left_out += forgotten.left_out  # so that the count is still reported
        return allowance
