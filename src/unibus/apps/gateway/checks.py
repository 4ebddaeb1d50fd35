"""Runs the tokens' checks: applies `check_rules` to pings and to the clock, saves the result, and tells the room."""

import asyncio
import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from cachetools import TTLCache

from unibus import Alert, Receipt
from unibus._errors import UnreachableError
from unibus._util.tasks import BackgroundTasks, wait_for_tick
from unibus.apps._sources import check_rules as rules
from unibus.apps._sources.check_state import Check, CheckFiles, Outage, Outcome, Problem, Result, check_key
from unibus.apps._sources.checks import build_notice, build_outage_note
from unibus.apps._sources.tokens import CheckSettings, Token, TokenStore
from unibus.apps.gateway.activity import ActivityLog
from unibus.apps.gateway.budgets import Budgets
from unibus.apps.gateway.bus import Bus
from unibus.apps.gateway.drafts import SHORT_TEXT_LENGTH, measure_message
from unibus.apps.gateway.outages import OutageDetector
from unibus.errors import ConstraintError, ForbiddenError, LimitReachedError, NotFoundError, UnibusError

RESOLUTION_BYTES = 800  # an alert pays in advance for its resolution, which therefore never waits
# In seconds.
TICK_INTERVAL = 1.0
RETRY_INTERVAL = 10.0
MIN_NOTED_OUTAGE = 300.0  # a reboot or an upgrade is not worth a message
_LOG_INTERVAL = 3600.0  # between two identical warnings
_log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Entry:
    """A check in memory.

    Attributes:
        saved: What the check's file holds.
        token: None once the check is removed.
        output: What the job sent with the failure that is still to be sent. It is never saved.
        flushing: The only task that sends this check's messages, which keeps them in order.
        retry_at: When a failed save or send is tried again, by `time.monotonic`.
    """

    key: str
    check: Check
    saved: Check | None = None
    token: Token | None = None
    output: str = ""
    saving: asyncio.Lock = field(default_factory=asyncio.Lock)
    flushing: asyncio.Task[None] | None = None
    retry_at: float = 0

    @property
    def settings(self) -> CheckSettings | None:
        return self.token.heartbeat if self.token else None

    @property
    def notice(self) -> rules.CheckNotice | None:
        return rules.next_notice(self.check)


class TokenChecks:
    """Watches the tokens that have a schedule."""

    def __init__(
        self,
        bus: Bus,
        tokens: TokenStore,
        files: CheckFiles,
        activity: ActivityLog,
        outages: OutageDetector,
        budgets: Budgets,
        tasks: BackgroundTasks,
    ) -> None:
        self._bus = bus
        self._tokens = tokens
        self._files = files
        self._activity = activity
        self._outages = outages
        self._budgets = budgets
        self._tasks = tasks
        self._entries: dict[str, _Entry] = {}
        self._logged: TTLCache[str, bool] = TTLCache(1000, _LOG_INTERVAL)
        for key in files.list_keys():
            with self._log_failure("cannot load a check"):
                if check := files.load(key):
                    self._entries[key] = _Entry(key, check, saved=check)

    async def report(self, name: str, outcome: Outcome, exit_status: str | None = None, output: str = "") -> None:
        """Record a request to the ping URL of the token with this name.

        Raises:
            UnreachableError: An alert is neither saved nor sent, so the job should repeat its report.
        """
        await self._record(name, Result(at=time.time(), outcome=outcome, exit_status=exit_status), output)

    async def report_message(self, token: Token, room_id: str, receipt: Receipt) -> None:
        """Count a stored message as a ping. This never fails, or the sender would repeat the message."""
        self._activity.record_message(token, room_id, receipt)
        if token.heartbeat is None:
            return
        position = str(receipt) if room_id == token.first_room_id() else None
        with self._log_failure(f"the message of token {token.name!r} did not count as a ping"):
            await self._record(token.name, Result(at=time.time(), outcome="message", position=position))

    async def run(self) -> None:
        """Watch the deadlines and the token file until cancelled."""
        while True:
            with self._log_failure("cannot watch the checks"):
                await self._tick()
            await wait_for_tick(TICK_INTERVAL)

    async def save(self) -> None:
        """Write each check that has changed."""
        for entry in list(self._entries.values()):
            await self._save(entry)

    async def _record(self, name: str, result: Result, output: str = "") -> None:
        token = self._tokens.get(name)  # as it is now, so that a slow request does not revive a removed check
        if token.heartbeat is None:
            return
        entry = self._open(token, token.heartbeat)
        before = entry.check
        self._update(entry, rules.record(before, token.heartbeat, result))
        is_change = entry.check.problem != before.problem
        if entry.check.unsent != before.unsent:
            entry.output = output
        is_saved = await self._save(entry)
        if is_change:
            flushing = self._start_flush(entry)
            if not self._outages.is_failing:  # a job need not wait for a bus that is known to be down
                await asyncio.wait([flushing])
        if entry.check.unsent and not is_saved:
            raise UnreachableError("the gateway can neither save nor send this job's alert: see the gateway's log")

    async def _tick(self) -> None:
        self._read_tokens()
        if self._list_watched():
            await self._apply_time()
        else:
            self._outages.forget()
        for entry in list(self._entries.values()):
            await self._update_token(entry)
            has_work = entry.notice or entry.check is not entry.saved or entry.token is None
            if has_work and time.monotonic() >= entry.retry_at:
                self._start_flush(entry)

    def _read_tokens(self) -> None:
        keys = {self._open(token, token.heartbeat).key for token in self._tokens.list() if token.heartbeat}
        for key in self._entries.keys() - keys:
            entry = self._entries[key]
            entry.token = None
            entry.check = rules.dismiss(entry.check)

    def _open(self, token: Token, settings: CheckSettings) -> _Entry:
        key = check_key(token)
        if key not in self._entries:
            self._entries[key] = _Entry(key, Check.empty(token))
        entry = self._entries[key]
        entry.token = token
        running_at = self._activity.last_ping_before_start
        check = rules.reconcile(entry.check, settings, self._activity.get(token), time.time(), running_at)
        self._update(entry, check)
        return entry

    def _update(self, entry: _Entry, check: Check) -> None:
        """Set a check's state, and the two times from which the check continues if its file is lost."""
        entry.check = check
        if entry.token:
            self._activity.update(entry.token, ping_at=check.ping_at, failed_at=check.failed_at)

    def _list_watched(self) -> list[tuple[_Entry, CheckSettings]]:
        return [(entry, entry.settings) for entry in self._entries.values() if entry.settings]

    async def _apply_time(self) -> None:
        now = time.time()
        is_any_late = any(rules.is_late(entry.check, settings, now) for entry, settings in self._list_watched())
        outage = await self._outages.observe(now, probe_now=is_any_late)
        if not self._outages.is_failing:
            if outage:
                await self._recover(outage)
            await self._outages.confirm(now)
            outage = None
        for entry, settings in self._list_watched():
            self._update(entry, rules.advance(entry.check, settings, now, outage))

    async def _recover(self, outage: Outage) -> None:
        watched = self._list_watched()
        for entry, settings in watched:
            self._update(entry, rules.excuse(entry.check, settings, outage))
            await self._save(entry)
        if outage.end - outage.start >= MIN_NOTED_OUTAGE:
            for room_id in {entry.check.room_id for entry, _ in watched}:
                with self._log_failure("cannot tell a room that the server was off"):
                    await self._send(room_id, None, build_outage_note(outage))

    async def _update_token(self, entry: _Entry) -> None:
        """Mark a check as taken over in the token file, and drop a pause that is over.

        A pause that stayed in the file would apply again if the clock stepped back.
        """
        token = entry.token
        if token is None or token.heartbeat is None:
            return
        now = time.time()
        if token.heartbeat.settle(now) != token.heartbeat:
            await self._save(entry)  # after the mark, only this file says that the check must be retired
            with self._log_failure(f"cannot update the token {token.name!r}"):
                self._tokens.update_check_settings(token.name, lambda settings: settings.settle(now))
                entry.token = self._tokens.get(token.name)

    def _start_flush(self, entry: _Entry) -> asyncio.Task[None]:
        if entry.flushing is None or entry.flushing.done():
            entry.flushing = self._tasks.spawn(self._flush(entry), "flush check")
        return entry.flushing

    async def _flush(self, entry: _Entry) -> None:
        """Save a check, and send what it owes to its room even if saving fails. Then forget it, if it was removed."""
        entry.retry_at = time.monotonic() + RETRY_INTERVAL
        with self._log_failure(f"cannot report the check of {entry.check.source!r}, and will retry"):
            is_saved = await self._save(entry)
            while notice := entry.notice:
                await self._deliver(entry, notice)
                is_saved = await self._save(entry)
            if is_saved:
                entry.retry_at = 0
            if entry.token is None:
                del self._entries[entry.key]
                self._files.delete(entry.key)

    async def _deliver(self, entry: _Entry, notice: rules.CheckNotice) -> None:
        try:
            if isinstance(notice, Problem) and entry.token:
                receipt = await self._send_within_budget(entry, entry.token, notice)
            else:
                alert = build_notice(notice, entry.check, entry.token, entry.output, time.time())
                receipt = await self._send(entry.check.room_id, entry.check.source, alert)
        except NotFoundError, ForbiddenError, ConstraintError:
            if entry.token:
                raise
            # Both the check and the room are gone, so the alert is left to a person's Resolve.
            entry.check = entry.check.replace(alerted_at=None, must_retire=False)
            return
        self._update(entry, rules.confirm(entry.check, notice, str(receipt), receipt.id, time.time()))
        if entry.check.unsent is None:
            entry.output = ""

    async def _send_within_budget(self, entry: _Entry, token: Token, problem: Problem) -> Receipt:
        """Send an alert with the job's output, or else with the end of that output. Raise if neither fits."""
        check = entry.check
        for output in (entry.output, "…" + entry.output[-SHORT_TEXT_LENGTH:]):
            alert = build_notice(problem, check, token, output, time.time())
            size = measure_message(alert.text, alert.title, alert.sequence_id) + RESOLUTION_BYTES
            if self._budgets.try_charge(token, check.room_id, "check", size):
                try:
                    return await self._send(check.room_id, check.source, alert)
                except UnibusError:
                    self._budgets.refund(token, "check", size)  # the retry pays again
                    raise
        raise LimitReachedError("the check changes so often that it is over its budget")

    async def _send(self, room_id: str, source: str | None, alert: Alert) -> Receipt:
        """Send any message about checks."""
        room = await self._bus.room(room_id)
        return await self._bus.call(room.send(alert, source=source))

    async def _save(self, entry: _Entry) -> bool:
        """Write a check if it has changed, and return whether its file is up to date."""
        return await asyncio.shield(self._write(entry))  # a cancelled request must not free the lock during a write

    async def _write(self, entry: _Entry) -> bool:
        async with entry.saving:
            check = entry.check
            if check is not entry.saved:
                with self._log_failure(f"cannot save the check of {check.source!r}"):
                    await asyncio.to_thread(self._files.save, entry.key, check)
                    entry.saved = check
            return entry.saved is check

    @contextmanager
    def _log_failure(self, what: str) -> Iterator[None]:
        try:
            yield
        except UnibusError as error:
            if what not in self._logged:
                self._logged[what] = True
                _log.warning("%s: %s", what, error.message)
