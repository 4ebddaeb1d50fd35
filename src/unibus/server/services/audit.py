"""The audit log: an append-only record of who did what, from where, and with which outcome.

A record and its audit entry are written atomically, so no change goes unaudited even if the disk is full. Entries for
rejections are rate limited per actor (`limits.log_throttle`), and the actor's next entry counts the suppressed
ones. Entries never contain secrets or message content.
"""

import asyncio
import contextlib
import json
from collections.abc import Callable, Iterator, Mapping
from contextvars import ContextVar
from typing import Literal, NamedTuple
from weakref import WeakSet

from cachetools import LRUCache

from unibus._errors import StorageUnavailableError
from unibus._util.rate_limit import TokenBuckets
from unibus.crypto.encoding import load_json
from unibus.crypto.httpsig import MAX_CLOCK_SKEW
from unibus.errors import InvalidInputError, UnibusError
from unibus.model.api.damage import Damage
from unibus.model.api.schemas import MAX_PAGE_SIZE, AuditEntry
from unibus.model.names import ROOM_ID
from unibus.model.records import ROOM_PREFIX
from unibus.server.services.limits.log_throttle import MAX_ACTORS, LogThrottle
from unibus.server.services.limits.reserve import SpaceReserve
from unibus.server.services.state.room_index import read_room_name
from unibus.server.store.damage import DamageTracker
from unibus.server.store.interface import Append, Store

ORIGIN: ContextVar[str] = ContextVar("unibus_origin", default="-")
"""The client address of the current HTTP request or NATS connection."""

ACTOR: ContextVar[str] = ContextVar("unibus_actor", default="-")
"""The public nkey of the current user, once authenticated."""

ANONYMOUS = "-"
"""The actor recorded when there is no authenticated user."""

AUDIT_PREFIX = "audit/"
MAX_PENDING_REJECTIONS = 10_000
LONG_TERM_BURST = 1000
"""Rejections that are audited for one actor before `LONG_TERM_RATE` applies."""
LONG_TERM_RATE = 1 / 3600
"""Audited rejections per second and actor: entries are never deleted, and a forgotten program can retry for years."""
_MAX_CACHED_NAMES = 10_000

Outcome = Literal["ok", "rejected"]


class _PendingEntry(NamedTuple):
    """An unwritten entry, with its throttle key and the number of suppressed rejections that it reports."""

    entry: Append
    throttle_key: str | None
    suppressed: int


class AuditLog:
    """One node's audit log. `clock` returns Unix seconds."""

    def __init__(
        self,
        store: Store,
        node: str,
        clock: Callable[[], float],
        damage: DamageTracker | None = None,
        reserve: SpaceReserve | None = None,
    ) -> None:
        self._damage = damage or DamageTracker()
        self._reserve = reserve or SpaceReserve()
        self._store = store
        self._log = AUDIT_PREFIX + node
        self._clock = clock
        self._throttle = LogThrottle()
        self._long_term_limit = TokenBuckets(LONG_TERM_RATE, LONG_TERM_BURST, MAX_ACTORS)
        # A service and the HTTP layer may both report the same error.
        self._recorded_errors: WeakSet[UnibusError] = WeakSet()
        self._room_names: LRUCache[str, str] = LRUCache(_MAX_CACHED_NAMES)  # by id; a room is never renamed
        self._write_tasks: set[asyncio.Task[None]] = set()
        self._appended: asyncio.Event | None = None
        """Set when an entry is written. Only created if a reader is waiting."""

    async def close(self) -> None:
        """Wait for pending entries to be written."""
        await asyncio.gather(*self._write_tasks, return_exceptions=True)

    async def record(self, action: str, *, actor: str, target: str | None = None, **details: str | int | None) -> None:
        """Record a successful action durably.

        Raises:
            StorageUnavailableError: The entry cannot be written.
        """
        with self.prepare_entry(action, actor=actor, target=target, **details) as entry:
            await self._store.append(entry)

    def prepare_entry(
        self, action: str, *, actor: str, target: str | None = None, **details: str | int | None
    ) -> contextlib.AbstractContextManager[Append]:
        """Prepare an entry for the caller to store, inside the `with` block, atomically with the change itself."""
        return self._track_write(self._build_entry("ok", action, actor, target, details, _throttle_key(actor)))

    def record_rejection(
        self,
        action: str,
        error: UnibusError,
        *,
        actor: str,
        target: str | None = None,
        unknown_client: bool = False,
        **details: str | int | None,
    ) -> None:
        """Record a rejection in the background, at most once per error and subject to rate limiting.

        Args:
            action: What was attempted.
            error: Why it was rejected.
            actor: A public nkey, or `ANONYMOUS`.
            target: The object of the action.
            unknown_client: The actor has a valid signature but is not a user, and so shares the anonymous rate limit.
            **details: Further fields. None values are omitted.
        """
        if error in self._recorded_errors:
            return
        self._recorded_errors.add(error)
        throttle_key = None if unknown_client else _throttle_key(actor)
        if len(self._write_tasks) >= MAX_PENDING_REJECTIONS or not self._throttle.try_acquire(
            throttle_key, self._clock()
        ):
            return
        if self._long_term_limit.acquire_or_delay(throttle_key or ANONYMOUS, self._clock()):
            self._throttle.restore_suppressed(throttle_key, 1)
            return
        reason = {"code": error.code, "reason": error.message[:200]}
        pending = self._build_entry("rejected", action, actor, target, details | reason, throttle_key)
        task = asyncio.create_task(self._try_write(pending), name="audit")
        self._write_tasks.add(task)
        task.add_done_callback(self._write_tasks.discard)

    async def list_nodes(self) -> list[str]:
        """Return the nodes that have a log. A cluster's shared store has every log, including those of dead nodes."""
        logs = await self._store.logs(AUDIT_PREFIX, AUDIT_PREFIX, MAX_PAGE_SIZE)
        return [log.removeprefix(AUDIT_PREFIX) for log in logs]

    async def read(self, after: int, limit: int, node: str = "") -> list[AuditEntry]:
        """Return up to `limit` entries with numbers above `after`, of this node or of one from `list_nodes`."""
        log = AUDIT_PREFIX + node if node else self._log
        entries = await self._store.entries(log, after, limit)
        try:
            return [read_entry(entry.position, entry.value) for entry in entries]
        except (InvalidInputError, ValueError) as error:
            self._damage.report(Damage(kind="log", name=log, detail="an entry cannot be parsed"))
            raise StorageUnavailableError("the audit log is damaged: run `unibus verify`") from error

    async def add_room_names(self, entries: list[AuditEntry]) -> list[AuditEntry]:
        """Return the entries with the detail `room_name` in each that is about a room. Only members know it by id."""
        rooms = list(map(_find_room, entries))
        names = {room: await self._find_room_name(room) for room in set(rooms) if room}
        return [
            entry.model_copy(update={"details": entry.details | {"room_name": names[room]}})
            if room and names[room]
            else entry
            for entry, room in zip(entries, rooms, strict=True)
        ]

    async def _find_room_name(self, room: str) -> str | None:
        name = self._room_names.get(room) or await read_room_name(self._store, room)
        if name:
            self._room_names[room] = name
        return name

    async def wait(self, after: int, timeout: float) -> None:
        """Wait up to `timeout` seconds for an entry with a number above `after`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                while True:
                    appended = self._appended = self._appended or asyncio.Event()
                    if await self._store.entries(self._log, after, 1):
                        return
                    await appended.wait()

    async def record_clock_correction(self) -> None:
        """Append an entry if the last one is dated in the future. Call this only when the clock is trusted.

        A restore refuses to run while the clock is before the backup's last audit entry. On an idle node, one entry
        written by a clock that ran ahead would stay the last, and block restores until that date.
        """
        last = await self._store.last(self._log)
        ahead = read_entry(last.position, last.value).at - self._clock() if last is not None else 0.0
        if ahead > MAX_CLOCK_SKEW:
            await self.record("clock.correct", actor=ANONYMOUS, ahead=round(ahead))

    def _build_entry(
        self,
        outcome: Outcome,
        action: str,
        actor: str,
        target: str | None,
        details: Mapping[str, str | int | None],
        throttle_key: str | None,
    ) -> _PendingEntry:
        suppressed = self._throttle.pop_suppressed(throttle_key)
        entry: dict[str, object] = {
            "at": round(self._clock(), 3),
            "actor": actor,
            "action": action,
            "target": target,
            "origin": ORIGIN.get(),
            "outcome": outcome,
            "details": {name: value for name, value in details.items() if value is not None},
        }
        if suppressed:
            entry["suppressed"] = suppressed
        # Details keep their order for display. Text from a request may contain lone surrogates.
        encoded = json.dumps(entry, separators=(",", ":"), ensure_ascii=False).encode(errors="replace")
        return _PendingEntry(Append(self._log, None, encoded), throttle_key, suppressed)

    @contextlib.contextmanager
    def _track_write(self, pending: _PendingEntry) -> Iterator[Append]:
        """Wake readers if the block succeeds; otherwise carry the suppressed count over to the next entry."""
        try:
            yield pending.entry
        except BaseException:
            self._throttle.restore_suppressed(pending.throttle_key, pending.suppressed)
            raise
        if self._appended is not None:
            self._appended.set()
            self._appended = None

    async def _try_write(self, pending: _PendingEntry) -> None:
        try:
            with self._track_write(pending) as entry:
                self._reserve.check()
                await self._store.append(entry)
        except StorageUnavailableError:  # only successful actions are guaranteed an entry
            self._throttle.restore_suppressed(pending.throttle_key, 1)


def _find_room(entry: AuditEntry) -> str | None:
    values = (entry.details.get("log"), entry.details.get("room"), entry.target)
    return next(filter(ROOM_ID.fullmatch, (str(value).removeprefix(ROOM_PREFIX) for value in values)), None)


def _throttle_key(actor: str) -> str | None:
    return None if actor == ANONYMOUS else actor


def read_entry(position: int, value: bytes) -> AuditEntry:
    """Parse the audit entry stored at `position`.

    Raises:
        InvalidInputError: The value is not valid JSON.
        ValueError: The value does not match the schema.
    """
    fields = load_json(value)
    # An entry's number is its position in the log.
    return AuditEntry.model_validate(
        {"number": position, **fields} if isinstance(fields, dict) else fields, extra="ignore"
    )
