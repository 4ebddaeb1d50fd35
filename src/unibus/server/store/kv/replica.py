"""A node's local SQLite copy of the cluster's logs, which serves all reads.

Entries are added only in stream order. The replica can be rebuilt, so not every commit is synced. If the cluster has
lost records, the replica that holds them is set aside instead of deleted.
"""

import contextlib
import hashlib
import sqlite3
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Self

from structlog.typing import FilteringBoundLogger

from unibus.errors import StartupError, StorageUnavailableError
from unibus.files import sync
from unibus.server.store.interface import Append
from unibus.server.store.sqlite.commit import LENGTHS
from unibus.server.store.sqlite.engine import SqliteStore
from unibus.server.store.sqlite.errors import primary_code
from unibus.server.store.sqlite.files import COMPANIONS
from unibus.server.store.sqlite.plan import Follow, Place
from unibus.server.store.sqlite.schema import STEPS

_FOLLOWING = """CREATE TABLE following (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    stream TEXT NOT NULL,
    sequence INTEGER NOT NULL,
    digest BLOB NOT NULL
) STRICT"""
# A single migration: a replica with a different schema is rebuilt, not upgraded.
_STEPS = ((*(statement for step in STEPS for statement in step), _FOLLOWING),)
_FORM = hashlib.sha256("\0".join(_STEPS[0]).encode()).hexdigest()[:16]


class _OtherForm(StorageUnavailableError):
    """The replica was created with a different schema."""


class Replica(SqliteStore):
    """A store that mirrors a stream. Create it with `open_replica`."""

    async def take(self, appends: Iterable[Append], place: Place) -> None:
        """Atomically append entries and save the checkpoint.

        Raises:
            PositionConflictError: An entry is not the next one in its log.
        """
        await self._writer.write(Follow(tuple(appends), place._replace(stream=_FORM + place.stream)))

    async def place(self) -> Place:
        """Return the saved checkpoint. Its stream is empty for a new replica."""
        for stream, sequence, digest in await self._read("SELECT stream, sequence, digest FROM following"):
            if stream.startswith(_FORM):
                return Place(stream.removeprefix(_FORM), sequence, digest)
            raise _OtherForm("the replica has a different schema version")
        return Place("", 0, b"")

    async def lengths(self, logs: Collection[str]) -> dict[str, int]:
        """Return the length of each log, omitting empty ones."""
        wanted = ", ".join("?" * len(logs))
        found = await self._read(f"{LENGTHS} ({wanted})", *(log.encode() for log in logs))
        return {str(name, "utf-8"): length for name, length in found}

    async def length(self, log: str) -> int:
        """Return the number of entries in a log."""
        statement = "SELECT coalesce(max(position), 0) FROM entries WHERE log = (SELECT id FROM logs WHERE name = ?)"
        ((length,),) = await self._read(statement, log.encode())
        return int(length)

    @classmethod
    async def made(cls, path: Path) -> Self:
        """Open or create the replica at `path` and check its schema."""
        replica = await cls.open(path, steps=_STEPS, synchronous="NORMAL")
        try:
            await replica.place()
        except BaseException:
            await replica.close()
            raise
        return replica


async def open_replica(path: Path, log: FilteringBoundLogger) -> Replica:
    """Open the replica at `path`, rebuilding it if it is damaged or has a different schema."""
    try:
        return await Replica.made(path)
    except (StartupError, StorageUnavailableError) as error:
        damage = primary_code(error.__cause__) in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
        if not damage and not isinstance(error, _OtherForm):
            raise  # a foreign file or a transient failure
        log.warning("rebuilding the local record replica", reason=error.message, path=str(path))
        _remove(path)
        return await Replica.made(path)


async def replace_replica(replica: Replica, path: Path) -> tuple[Replica, Path]:
    """Set aside a replica that has diverged from the cluster.

    An earlier `.lost` file is never overwritten, because it may hold more records.

    Returns:
        An empty replica and the path of the `.lost` file.
    """
    await replica.close()
    kept = path.with_name(path.name + ".lost")
    _set_aside(path, kept)
    return await Replica.made(path), kept


def _set_aside(path: Path, kept: Path) -> None:
    if not kept.exists():
        # Closing the last connection has merged the WAL into this file.
        path.rename(kept)
        sync(kept.parent)
    _remove(path)


def _remove(path: Path) -> None:
    for file in (path, *(path.with_name(path.name + companion) for companion in COMPANIONS)):
        with contextlib.suppress(FileNotFoundError):
            file.unlink()
