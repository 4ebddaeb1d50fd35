"""The audit log: an append-only record of who did what, from where, and with which outcome.

A record and its audit entry are written atomically, so no change goes unaudited even if the disk is full. Entries for
rejections are rate limited per actor (`server.services.log_throttle`), and the actor's next entry counts the suppressed
ones. Entries never contain secrets or message content.
"""

import asyncio
import contextlib
import json
from collections.abc import Callable, Iterator, Mapping
from contextvars import ContextVar
from typing import Literal, NamedTuple

from unibus.crypto.encoding import load_json
from unibus.crypto.httpsig import WINDOW
from unibus.errors import InvalidInputError, StorageUnavailableError, UnibusError
from unibus.model.damage import Damage
from unibus.model.wire import AuditEntry
from unibus.server.services.log_throttle import Refusals
from unibus.server.store.damage import DamageTracker
from unibus.server.store.interface import Append, Store

ORIGIN: ContextVar[str] = ContextVar("unibus_origin", default="-")
"""The client address of the current HTTP request or NATS connection."""

ACTOR: ContextVar[str] = ContextVar("unibus_actor", default="-")
"""The public nkey of the current user, once authenticated."""

NOBODY = "-"
"""The actor recorded when there is no authenticated user."""

WAITING = 10_000

Outcome = Literal["ok", "refused"]


class _Line(NamedTuple):
    """An unwritten entry, with its throttle key and the number of suppressed rejections that it reports."""

    entry: Append
    counted: str | None
    left_out: int


class Audit:
    """One node's audit log. `clock` returns Unix seconds."""

    def __init__(
        self, store: Store, node: str, clock: Callable[[], float], damage: DamageTracker | None = None
    ) -> None:
        self._damage = damage or DamageTracker()
        self._store = store
        self._log = f"audit/{node}"
        self._clock = clock
        self._allowed = Refusals()
        self._waiting: set[asyncio.Task[None]] = set()
        self._grown: asyncio.Event | None = None
        """Set when an entry is written. Only created if a reader is waiting."""

    async def close(self) -> None:
        """Wait for pending entries to be written."""
        await asyncio.gather(*self._waiting, return_exceptions=True)

    async def done(self, action: str, *, actor: str, target: str | None = None, **facts: str | int | None) -> None:
        """Record a successful action durably.

        Raises:
            StorageUnavailableError: The entry cannot be written.
        """
        with self.entry(action, actor=actor, target=target, **facts) as entry:
            await self._store.append(entry)

    def entry(
        self, action: str, *, actor: str, target: str | None = None, **facts: str | int | None
    ) -> contextlib.AbstractContextManager[Append]:
        """Prepare an entry for the caller to store, inside the `with` block, atomically with the change itself."""
        return self._pending(self._line("ok", action, actor, target, facts, _counted(actor)))

    def refused(
        self,
        action: str,
        error: UnibusError,
        *,
        actor: str,
        target: str | None = None,
        stranger: bool = False,
        **facts: str | int | None,
    ) -> None:
        """Record a rejection in the background, at most once per error and subject to rate limiting.

        Args:
            action: What was attempted.
            error: Why it was rejected.
            actor: A public nkey, or `ANONYMOUS`.
            target: The object of the action.
            unknown_client: The actor has a valid signature but is not a user, so it gets no limit of its own.
            **facts: Further fields. None values are omitted.
        """
        if error.noted:
            return
        error.noted = True
        counted = None if stranger else _counted(actor)
        if len(self._waiting) >= WAITING or not self._allowed.take(counted, self._clock()):
            return
        reason = {"code": error.code, "reason": error.message[:200]}
        line = self._line("refused", action, actor, target, facts | reason, counted)
        task = asyncio.create_task(self._try_to_write(line), name="audit")
        self._waiting.add(task)
        task.add_done_callback(self._waiting.discard)

    async def read(self, after: int, limit: int) -> list[AuditEntry]:
        """Return up to `limit` entries with numbers above `after`."""
        found = await self._store.entries(self._log, after, limit)
        try:
            return [read_entry(entry.position, entry.value) for entry in found]
        except (InvalidInputError, ValueError) as error:
            self._damage.report(Damage(kind="log", name=self._log, detail="an entry cannot be parsed"))
            raise StorageUnavailableError("the audit log is damaged: run `unibus verify`") from error

    async def wait(self, after: int, seconds: float) -> None:
        """Wait up to `timeout` seconds for an entry with a number above `after`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    grown = self._grown = self._grown or asyncio.Event()
                    if await self._store.entries(self._log, after, 1):
                        return
                    await grown.wait()

    async def end_now(self) -> None:
        """Append an entry if the last one is dated in the future. Call this only when the clock is trusted.

        A restore requires the clock to be past the last entry, so a future entry on an idle node would block restores.
        """
        last = await self._store.last(self._log)
        ahead = read_entry(last.position, last.value).at - self._clock() if last is not None else 0.0
        if ahead > WINDOW:
            await self.done("clock.back", actor=NOBODY, ahead=round(ahead))

    def _line(
        self,
        outcome: Outcome,
        action: str,
        actor: str,
        target: str | None,
        facts: Mapping[str, str | int | None],
        counted: str | None,
    ) -> _Line:
        left_out = self._allowed.left_out(counted)
        entry: dict[str, object] = {
            "at": round(self._clock(), 3),
            "actor": actor,
            "action": action,
            "target": target,
            "origin": ORIGIN.get(),
            "outcome": outcome,
            "facts": {name: value for name, value in facts.items() if value is not None},
        }
        if left_out:
            entry["left_out"] = left_out
        # Facts keep their order for display. Text from a request may contain lone surrogates.
        encoded = json.dumps(entry, separators=(",", ":"), ensure_ascii=False).encode(errors="replace")
        return _Line(Append(self._log, None, encoded), counted, left_out)

    @contextlib.contextmanager
    def _pending(self, line: _Line) -> Iterator[Append]:
        """Wake readers if the block succeeds; otherwise carry the suppressed count over to the next entry."""
        try:
            yield line.entry
        except BaseException:
            self._allowed.give_back(line.counted, line.left_out)
            raise
        if self._grown is not None:
            self._grown.set()
            self._grown = None

    async def _try_to_write(self, line: _Line) -> None:
        # Best effort: only successful actions are guaranteed an entry.
        with contextlib.suppress(StorageUnavailableError), self._pending(line) as entry:
            await self._store.append(entry)


def _counted(actor: str) -> str | None:
    return None if actor == NOBODY else actor


def read_entry(position: int, value: bytes) -> AuditEntry:
    """Parse the audit entry stored at `position`.

    Raises:
        InvalidInputError: The value is not valid JSON.
        ValueError: The value does not match the schema.
    """
    found = load_json(value)
    # An entry's number is its position in the log.
    return AuditEntry.model_validate({"number": position, **found} if isinstance(found, dict) else found)
