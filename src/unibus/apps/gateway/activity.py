"""Keeps the status file up to date. It is written only after a change, and a failure to write it costs no alert."""

import asyncio
import logging
import time

from unibus import Receipt
from unibus.apps._sources.status import Activity, GatewayStatus, LastMessage, StatusFile
from unibus.apps._sources.tokens import Token, TokenStore
from unibus.errors import UnibusError

SAVE_INTERVAL = 10.0  # seconds between two writes, at least
_log = logging.getLogger(__name__)


class ActivityLog:
    """What each token did last."""

    def __init__(self, file: StatusFile, tokens: TokenStore) -> None:
        self._file = file
        self._tokens = tokens
        self._changed = asyncio.Event()
        self._saving = asyncio.Lock()
        self._error: str | None = None
        self._status = GatewayStatus()
        try:
            self._status = file.load().model_copy(deep=True)
        except UnibusError as error:
            self._report(error)
        self.last_ping_before_start = max((entry.ping_at for entry in self._status.activity.values()), default=0)

    def get(self, token: Token) -> Activity:
        """Return what a token did last."""
        return self._status.activity_of(token)

    def update(self, token: Token, **changes: object) -> None:
        """Set attributes of a token's `Activity`."""
        saved = self._status.activity.get(token.name)
        if any(getattr(saved, name, 0) != value for name, value in changes.items()):
            self._status.activity[token.name] = self.get(token).model_copy(update=changes)
            self._changed.set()

    @property
    def available_at(self) -> float:
        """The time of the last `record_available`, which may be from before this start."""
        return self._status.available_at

    def record_available(self, at: float) -> None:
        """Note when the server was last known to take pings."""
        if at != self._status.available_at:
            self._status.available_at = at
            self._changed.set()

    def record_message(self, token: Token, room_id: str, receipt: Receipt) -> None:
        """Note a token's latest message."""
        self.update(token, message=LastMessage(at=time.time(), room_id=room_id, position=str(receipt), id=receipt.id))

    async def record_start(self, local_url: str, *, in_server: bool) -> None:
        """Save how the gateway runs."""
        started = self._status.model_copy(update={"local_url": local_url, "in_server": in_server})
        if started != self._status:
            self._status = started
            self._changed.set()
            await self.save()

    async def run(self) -> None:
        """Save changes until cancelled."""
        while True:
            await self._changed.wait()
            await self.save()
            await asyncio.sleep(SAVE_INTERVAL)

    async def save(self) -> None:
        """Write the file now, if anything has changed."""
        await asyncio.shield(self._save_changes())  # after a cancelled write, the last save would find no change

    async def _save_changes(self) -> None:
        async with self._saving:
            if not self._changed.is_set():
                return
            self._changed.clear()
            try:
                names = {token.name for token in self._tokens.list()}
                activity = {name: entry for name, entry in self._status.activity.items() if name in names}
                await asyncio.to_thread(self._write, activity)
            except UnibusError as error:
                self._report(error)

    def _write(self, activity: dict[str, Activity]) -> None:
        with self._file.edit() as saved:
            saved.local_url = self._status.local_url
            saved.in_server = self._status.in_server
            saved.available_at = self._status.available_at
            saved.activity = activity

    def _report(self, error: UnibusError) -> None:
        if error.message != self._error:
            self._error = error.message
            _log.warning("the sources' last messages are not recorded: %s", error.message)
