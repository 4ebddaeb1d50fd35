"""Rate limits for audit entries and log lines, with counts of what was suppressed.

Each user has their own budget, so one user's flood cannot hide another's entries. Unknown clients share one budget,
because keys are free to generate. Memory use is bounded.
"""

from collections import OrderedDict

from unibus._util.rate_limit import TokenBucket

ACTOR_BURST = 60
ALL_USERS_BURST = 600
UNKNOWN_CLIENTS_BURST = 120
REFILL_INTERVAL = 3600.0
"""Seconds to refill a budget. This caps daily disk use at about 1 MB for unknown clients and 5 MB for users."""
MAX_ACTORS = 4096  # the least recently seen is evicted first


class LogBudget:
    """Allows `burst` events per `REFILL_INTERVAL`, and counts those that are suppressed."""

    __slots__ = ("_bucket", "suppressed")

    def __init__(self, burst: int) -> None:
        self._bucket = TokenBucket(burst / REFILL_INTERVAL, burst)
        self.suppressed = 0

    def try_acquire(self, now: float) -> bool:
        """Take a token, and return whether one was available."""
        return not self._bucket.acquire_or_delay(now)

    def record_event(self, now: float) -> int | None:
        """Count an event. Return None to suppress it, or else the number suppressed since the last one logged."""
        if not self.try_acquire(now):
            self.suppressed += 1
            return None
        suppressed, self.suppressed = self.suppressed, 0
        return suppressed


class LogThrottle:
    """Log budgets per user, for all users together, and for unknown clients, whose `actor` is None."""

    def __init__(self) -> None:
        self._by_actor: OrderedDict[str, LogBudget] = OrderedDict()
        self._users = LogBudget(ALL_USERS_BURST)
        self._unknown_clients = LogBudget(UNKNOWN_CLIENTS_BURST)

    def __len__(self) -> int:
        return len(self._by_actor)

    def try_acquire(self, actor: str | None, now: float) -> bool:
        """Return whether an event from `actor` may be logged. If not, count it as suppressed."""
        budget = self._budget_for(actor)
        # Check the actor's budget first, so that their excess does not drain the shared one.
        allowed = budget.try_acquire(now) and (actor is None or self._users.try_acquire(now))
        if not allowed:
            budget.suppressed += 1
        return allowed

    def record_event(self, actor: str | None, now: float) -> int | None:
        """Count an event. Return None to suppress it, or else the number suppressed since the last one logged."""
        return self.pop_suppressed(actor) if self.try_acquire(actor, now) else None

    def pop_suppressed(self, actor: str | None) -> int:
        """Return and reset the actor's count of suppressed events."""
        budget = self._unknown_clients if actor is None else self._by_actor.get(actor)
        if budget is None:
            return 0
        count, budget.suppressed = budget.suppressed, 0
        return count

    def restore_suppressed(self, actor: str | None, count: int) -> None:
        """Add a suppressed count back after the entry that reported it could not be written."""
        if count:
            self._budget_for(actor).suppressed += count

    def _budget_for(self, actor: str | None) -> LogBudget:
        if actor is None:
            return self._unknown_clients
        budget = self._by_actor.setdefault(actor, LogBudget(ACTOR_BURST))
        self._by_actor.move_to_end(actor)
        if len(self._by_actor) > MAX_ACTORS:
            _, evicted = self._by_actor.popitem(last=False)
            self._unknown_clients.suppressed += evicted.suppressed  # so that the count is still reported
        return budget
