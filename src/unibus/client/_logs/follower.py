"""Updates the logs when the node announces new records, and reports failures to the open rooms.

Each log has at most one update task. A record inside an announcement is verified like a fetched one, and is used only
if nobody but a node could have sent it: a record that a member signed but never appended would fork this client's log
permanently. Otherwise an announcement is only a hint to fetch.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Mapping
from math import inf
from typing import Protocol

from unibus._util.tasks import cancel_tasks
from unibus.client._logs.changes import LogWriter
from unibus.client._logs.keyring import Keyring
from unibus.client._logs.replica import LogReplica
from unibus.client.outages import outage_log
from unibus.errors import NotFoundError, UnibusError, UnknownUserError, UpgradeRequiredError, VerificationError
from unibus.model.names import ROOM_ID
from unibus.model.records import DIRECTORY, ROOM_PREFIX, room_log
from unibus.model.room import VerifiedRoom

MAX_PENDING_RECORDS = 64
"""Announced records to queue per log. Beyond that, the log is fetched instead."""

log = logging.getLogger("unibus.client")


class RoomListener(Protocol):
    """An open room that needs to know when its log cannot be followed."""

    @property
    def in_use(self) -> bool:
        """Whether anything is being sent or read."""

    def mark_stale(self) -> None:
        """Require a log sync before the next send."""

    def fail(self, error: UnibusError) -> None:
        """Fail all current sends and reads with `error`."""


class LogFollower:
    """Keeps `replica` and `keyring` up to date with announcements, and replaces an exposed user key.

    `accepts_records` is set when announcements are authenticated as strongly as HTTP responses.
    """

    def __init__(
        self, replica: LogReplica, keyring: Keyring, writer: LogWriter, rooms: Mapping[str, RoomListener]
    ) -> None:
        self._replica = replica
        self._keyring = keyring
        self._writer = writer
        self._rooms = rooms
        self.tasks: dict[str, asyncio.Task[None]] = {}
        self.accepts_records = False
        self.missed_until = -inf
        """The last time (`time.monotonic`) at which an announcement may have been lost or ignored."""
        self.watchers: set[Callable[[str | None], None]] = set()
        """Called with the id of an announced room that this identity is not in, or None if any log may be outdated."""
        self._pending: dict[str, list[bytes] | None] = {}
        """Announced records by log, or None if the log must be fetched."""
        self._scheduled_at: dict[str, float] = {}

    async def close(self) -> None:
        """Stop following."""
        await cancel_tasks(*self.tasks.values())

    def on_announcement(self, announcement: object) -> None:
        """Schedule an update of the log that an untrusted announcement names."""
        if not isinstance(announcement, dict):
            return
        name = announcement.get("log")
        record = announcement.get("record")
        sealed = announcement.get("sealed")
        if not isinstance(name, str):
            return
        state = self._replica.get_state(name)
        room_id = name.removeprefix(ROOM_PREFIX)
        if state is None or (isinstance(state, VerifiedRoom) and self._replica.user not in state.roles):
            if ROOM_ID.fullmatch(room_id):
                self._notify_watchers(room_id)
            if state is None or room_id not in self._rooms:
                self.missed_until = time.monotonic()  # the log's first sync may be in flight
                return  # the record may be an invitation, and that room's log is not worth fetching
        if isinstance(sealed, str):
            self._keyring.offer(room_id, sealed)
        raw = record.encode("ascii", "replace") if self.accepts_records and isinstance(record, str) else None
        self._schedule(name, raw)

    def catch_up(self) -> None:
        """Fetch all logs in use, because announcements are lost while disconnected."""
        if self.missed_until > -inf:
            self._replica.record_outage()
        self.missed_until = time.monotonic()
        self._schedule(DIRECTORY)
        for room_id, room in self._rooms.items():
            if room.in_use:  # a request beside the directory's would cost the node another TLS handshake
                self._schedule(room_log(room_id), after=self.tasks[DIRECTORY])
        self._notify_watchers(None)

    def _notify_watchers(self, room_id: str | None) -> None:
        for watcher in self.watchers:
            watcher(room_id)

    def _schedule(self, name: str, record: bytes | None = None, *, after: asyncio.Task[None] | None = None) -> None:
        pending = self._pending.setdefault(name, [])
        self._scheduled_at[name] = time.monotonic()
        if record is None or pending is None or len(pending) == MAX_PENDING_RECORDS:
            self._pending[name] = None
        else:
            pending.append(record)
        if name not in self.tasks:
            self.tasks[name] = asyncio.create_task(self._process_pending(name, after), name=f"follow {name}")

    async def _process_pending(self, name: str, after: asyncio.Task[None] | None) -> None:
        try:
            if after is not None:
                await asyncio.wait([after])
            while name in self._pending:
                await self._update(name, self._pending.pop(name))
        finally:
            del self.tasks[name]

    async def _update(self, name: str, records: list[bytes] | None) -> None:
        try:
            if records is None or not await self._replica.apply_announced(name, records):
                await self._replica.sync(name, self._scheduled_at[name] if records is None else inf)
            if name == DIRECTORY and self._replica.user in self._replica.directory.exposed:
                # An admin has locked this user. `connect` also replaces the key, but a bot may not restart for months.
                await self._writer.replace_user_key()
        except (NotFoundError, UnknownUserError) as error:
            self._report_lost_access(name, error)
        except UnibusError as error:
            self._report_failed_update(name, error)
        except Exception as error:  # a sender must not keep using a key that the record has replaced
            log.exception("internal error while updating a log")
            self._report_failed_update(name, UnibusError(f"internal error {error!r}"))

    def _report_lost_access(self, name: str, error: NotFoundError | UnknownUserError) -> None:
        """Fail the room that this identity is no longer in, or every room if the identity was revoked."""
        for room_id, room in self._rooms.items():
            if isinstance(error, UnknownUserError) or room_id == name.removeprefix(ROOM_PREFIX):
                room.fail(error)

    def _report_failed_update(self, name: str, error: UnibusError) -> None:
        """Tell the affected rooms and the watchers that the log `name` may be outdated, and log a warning."""
        for room_id, room in self._rooms.items():
            if name in {DIRECTORY, room_log(room_id)}:
                if isinstance(error, VerificationError | UpgradeRequiredError):
                    room.fail(error)  # readers and senders must learn that waiting does not help
                room.mark_stale()
        self._notify_watchers(None)
        outage_log().warn(error, f"cannot update the {name} log: {error.message} ({error.code})")
