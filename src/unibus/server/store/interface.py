"""The interface of a store: append-only logs of bytes, attachments and marks, and claims that can be made once.

A store knows nothing of rooms, users or keys. Each engine implements `Store` and passes the same tests
(`tests/integration/server/store/conformance.py`). A write is atomic, and on disk when the call returns. It is never applied in part, not
even when the caller is cancelled or the process is killed.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType
from typing import NamedTuple, Protocol

from unibus.model.health import StoreStatus


@dataclass(frozen=True, slots=True)
class Entry:
    """One entry of a log: `position` counts from 1 without gaps; `value` is what was appended, to the byte."""

    position: int
    value: bytes


class Append(NamedTuple):
    """One entry to append to `log`, with what belongs to it.

    `position` None means the next free one. `attachments` are stored with the entry for good, by name. `marks` are an
    index across all logs, by name, so that a question such as "which rooms is she in" needs no scan; None deletes one.
    They can be rebuilt from the entries.
    """

    log: str
    position: int | None
    value: bytes
    attachments: Mapping[str, bytes] = MappingProxyType({})
    marks: Mapping[str, bytes | None] = MappingProxyType({})

    @property
    def size(self) -> int:
        """About how many bytes this writes."""
        return len(self.value) + sum(map(len, self.attachments.values()))


class Counts(NamedTuple):
    """How much a store holds."""

    logs: int
    entries: int


NO_TEXT = "a name must be valid unicode text"
PAGE_BYTES = 2**20
"""A page of entries ends with the one that makes it this many bytes, however few they are: that bounds memory."""


class PositionTaken(Exception):
    """The position is not the next one of its log. `length` is the log's length now."""

    def __init__(self, log: str, length: int) -> None:
        super().__init__(f"{log} has {length} entries")
        self.length = length


class Store(Protocol):
    """Logs, attachments, marks and claims. All methods raise StorageUnavailableError when the engine cannot serve.

    A write that raised it may still have been done, unless the error is NoQuorumError.
    """

    async def append(self, *changes: Append) -> None:
        """Add entries in one atomic step, in their order.

        Raises PositionTaken if the `position` of one is not its log's length + 1, and writes nothing then. Of several
        racing appends to one position exactly one succeeds. A log comes into being with its first entry.
        """

    async def last(self, log: str) -> Entry | None:
        """The log's last entry, or None for a log that has none."""

    async def entries(self, log: str, after: int, limit: int) -> list[Entry]:
        """Up to `limit` entries with positions above `after`, in order.

        There may be more, even if fewer than `limit` came: a page also ends at PAGE_BYTES. The log ends where a page is
        empty.
        """

    async def logs(self, prefix: str, after: str, limit: int) -> list[str]:
        """Up to `limit` names of logs that start with `prefix` and sort after `after` (byte order), sorted."""

    async def attachments(self, log: str, name: str, after: int, limit: int) -> list[Entry]:
        """Up to `limit` attachments called `name` in the log, with positions above `after`, in order."""

    async def marks(self, prefix: str, after: str, limit: int) -> list[tuple[str, bytes]]:
        """Up to `limit` marks whose names start with `prefix` and sort after `after` (byte order), sorted by name."""

    async def claim(self, name: str, expires_at: int) -> bool:
        """Claim `name` until the Unix time `expires_at` (seconds). True the first time, False for every later attempt.

        Claims survive a restart. An engine may drop a claim some minutes after it has expired. Where claims were
        dropped early, because a clock was set back, everything that expires before the time in `forgotten` is refused:
        what was claimed once must not be claimable again.
        """

    async def forget_claims(self, now: int) -> int:
        """Drop the claims that expired before the Unix time `now`; how many were dropped."""

    async def forgotten(self) -> int:
        """The Unix time up to which claims may have been dropped, 0 if none were: nothing can be claimed until then."""

    async def sync(self) -> None:
        """Return when everything that any node had acknowledged before this call can be read here."""

    def check_current(self) -> None:
        """Raise StorageUnavailableError, or its subclass NoQuorumError, if this store may be out of date."""

    def current(self) -> str | None:
        """Why this store may be out of date, or None while it can prove that it is at most a few seconds behind.

        While it may be, every other method raises StorageUnavailableError with that reason.
        """

    async def snapshot(self, path: Path) -> None:
        """Copy all logs, attachments and marks, but no claims, as they are at one moment, to the new file `path`.

        `sqlite.snapshot` reads it, and `SqliteStore.open` opens it. Writes go on meanwhile. The file is not synced to
        disk.
        """

    async def counts(self, prefix: str) -> Counts:
        """How many logs there are whose names start with `prefix`, and how many entries in all of them."""

    async def posture(self) -> StoreStatus:
        """The engine's settings, read back from what really runs."""

    async def close(self) -> None:
        """Finish what was begun and let go of files and connections. Safe to call twice."""
