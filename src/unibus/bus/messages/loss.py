"""Detects that nats-server has lost messages, by remembering on disk how many there were.

nats-server treats a damaged store as a shorter one: it skips what it cannot read, gives the sequence numbers of lost
messages to new ones, and reports no problem. So at each start its numbers are compared with those in this file. A loss
must never stop the bus: it is reported until an operator has restored a backup or removed the file.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

from pydantic import BaseModel, ConfigDict, ValidationError
from structlog.typing import FilteringBoundLogger

from unibus.bus.links import Links
from unibus.bus.messages import stream
from unibus.errors import BusUnavailable
from unibus.files import replace
from unibus.services.ports import StreamState

MARK = "messages-mark"
"""The file's name in the data directory."""


class Mark(BaseModel):
    """The last known state. `messages` is None while some were being deleted on purpose; `lost` describes a loss."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    last: int = 0
    messages: int | None = None
    lost: str | None = None


def after(mark: Mark, held: StreamState) -> Mark:
    """The mark for a stream that now has `held`. Every sequence number used since `mark` must have added a message."""
    lost = mark.lost
    added = held.last - mark.last if mark.last else 0  # an unused stream may be replaced by an imported one
    if held.last < mark.last:
        lost = f"acknowledged messages are lost: the store ends at {held.last}, and {mark.last} was stored before"
    elif mark.messages is not None and held.messages < (expected := mark.messages + added):
        lost = f"acknowledged messages are lost: the store has {held.messages}, and had {expected} before"
    return Mark(last=held.last, messages=held.messages, lost=lost)


def describe_unreadable(before: StreamState, current: StreamState, restored: StreamState) -> str | None:
    """Describe the frames that a snapshot lacks, if any. nats-server silently omits those with a bad checksum.

    Args:
        before: The stream when the snapshot began.
        current: The stream after the snapshot. Frames that retention deleted in between do not count.
        restored: The result of restoring the snapshot.
    """
    expected = min(before.messages, current.messages - (current.last - before.last))
    if restored.messages >= expected:
        return None
    return f"{expected - restored.messages} of {expected} stored frames cannot be read"


class Marker:
    """Keeps the mark in one data directory, through all runs of its server."""

    def __init__(self, data_dir: Path, log: FilteringBoundLogger, *, shared: bool = False) -> None:
        self._shared = shared  # other nodes of a cluster drop messages too, and do not tell
        self._path = data_dir / MARK
        self._log = log
        self._mark = Mark()
        self._looking = asyncio.Lock()

    @property
    def loss(self) -> str | None:
        """What is lost and what to do about it, for people; None if nothing is known to be lost."""
        if self._mark.lost is None:
            return None
        return f"{self._mark.lost}: restore a backup, or remove {self._path} to go on without them"

    async def begin(self, links: Links) -> None:
        """Compare the stream with the mark, once at each start of the server. Raises BusUnavailable."""
        async with self._looking:
            self._mark = await asyncio.to_thread(_read, self._path)
            before = self._mark.model_copy(update={"messages": None}) if self._shared else self._mark
            await self._keep(after(before, await stream.state(links)))
        if self.loss is not None:
            self._log.error("messages are lost", reason=self.loss)

    async def note(self, links: Links) -> None:
        """Record what the stream holds now. A loss is forgotten if the file was removed. Raises BusUnavailable."""
        async with self._looking:
            held = await stream.state(links)
            lost = self._mark.lost if self._path.exists() else None
            before = Mark(lost=lost) if self._shared else self._mark.model_copy(update={"lost": lost})
            await self._keep(after(before, held))

    @contextlib.asynccontextmanager
    async def dropping(self) -> AsyncIterator[None]:
        """Enter this to delete messages on purpose, so that they do not count as lost."""
        async with self._looking:
            await self._keep(self._mark.model_copy(update={"messages": None}))
            yield

    async def _keep(self, mark: Mark) -> None:
        if mark == self._mark and self._path.exists():
            return
        self._mark = mark
        try:
            await asyncio.to_thread(replace, self._path, mark.model_dump_json().encode())
        except OSError as error:
            self._log.warning("how much the bus holds could not be noted", reason=error.strerror)


def _read(path: Path) -> Mark:
    try:
        return Mark.model_validate_json(path.read_bytes())
    except FileNotFoundError:
        return Mark()
    except (OSError, ValidationError) as error:
        raise BusUnavailable(f"{path} cannot be read: remove it, and see that no messages are missing") from error
