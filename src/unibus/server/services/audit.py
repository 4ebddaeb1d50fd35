"""The audit trail: who did what, to whom, from where, with what result. An append-only log in the store.

Every change and every refusal leaves an entry. A record and its entry are written in one step, so nothing can happen
unseen, not even when the store is full. The number of refusals that are noted for each actor is limited
(`server.services.log_throttle`), so that nobody can fill the disk with them; the actor's next entry tells how many were left out.
Must never contain a secret or anything of a message.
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
"""Where the current action comes from: the address of a request or of a bus connection."""

ACTOR: ContextVar[str] = ContextVar("unibus_actor", default="-")
"""Who does it, once authenticated: a public nkey."""

NOBODY = "-"
"""The actor as long as nobody is authenticated."""

WAITING = 10_000  # refusals that may wait to be written

Outcome = Literal["ok", "refused"]


class _Line(NamedTuple):
    """An entry to write, whose allowance it counts against, and how many refusals it says were left out."""

    entry: Append
    counted: str | None
    left_out: int


class Audit:
    """The trail of one node. `clock` gives Unix seconds."""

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
        """Set when an entry is written, if anybody waits for that."""

    async def close(self) -> None:
        """Write the entries that are waiting."""
        await asyncio.gather(*self._waiting, return_exceptions=True)

    async def done(self, action: str, *, actor: str, target: str | None = None, **facts: str | int | None) -> None:
        """Note an action; the entry is on disk when this returns. Raises StorageUnavailableError."""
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
        """Note a refusal, without waiting for the disk. Each error is noted once, and beyond a limit only counted.

        `stranger` says that the actor is authenticated but no user.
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
        """Up to `limit` entries with numbers above `after`."""
        found = await self._store.entries(self._log, after, limit)
        try:
            return [read_entry(entry.position, entry.value) for entry in found]
        except (InvalidInputError, ValueError) as error:
            self._damage.report(Damage(kind="log", name=self._log, detail="an entry cannot be parsed"))
            raise StorageUnavailableError("the audit log is damaged: run `unibus verify`") from error

    async def wait(self, after: int, seconds: float) -> None:
        """Return when there is an entry above `after`, or after `seconds`. Raises StorageUnavailableError."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    grown = self._grown = self._grown or asyncio.Event()
                    if await self._store.entries(self._log, after, 1):
                        return
                    await grown.wait()

    async def end_now(self) -> None:
        """If the last entry is from when the clock was ahead, add one. Call this only while the clock is right.

        The end of a trail tells a restore how late it is at least. That of a quiet node would forbid it until then.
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
        """Wake readers if the block succeeds; otherwise keep the count of omitted refusals for the next entry."""
        try:
            yield line.entry
        except BaseException:
            self._allowed.give_back(line.counted, line.left_out)
            raise
        if self._grown is not None:
            self._grown.set()
            self._grown = None

    async def _try_to_write(self, line: _Line) -> None:
        # The refusal stands without its entry; what is done is what must never go unseen.
        with contextlib.suppress(StorageUnavailableError), self._pending(line) as entry:
            await self._store.append(entry)


def _counted(actor: str) -> str | None:
    """The actor for `Refusals`: None if nobody is authenticated."""
    return None if actor == NOBODY else actor


def read_entry(position: int, value: bytes) -> AuditEntry:
    """The entry at this position of a trail. Raises InvalidInputError or ValueError if it is invalid."""
    found = load_json(value)
    # Where it stands is its number. Entries once held that, too.
    return AuditEntry.model_validate({"number": position, **found} if isinstance(found, dict) else found)
