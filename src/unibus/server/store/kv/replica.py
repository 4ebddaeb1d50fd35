"""A node's own copy of all logs of the cluster, in a SQLite file, from which the KV engine reads.

It can be rebuilt from the cluster, so not every commit is synced. Entries are added in the order of the stream only.
Must never delete what the cluster has lost.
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
# One step, because there is nothing to upgrade: a replica of another form is built anew.
_STEPS = ((*(statement for step in STEPS for statement in step), _FOLLOWING),)
_FORM = hashlib.sha256("\0".join(_STEPS[0]).encode()).hexdigest()[:16]


class _OtherForm(StorageUnavailableError):
    """The file was made by another version of this program."""


class Replica(SqliteStore):
    """A store that follows a stream. Made by `open_replica`."""

    async def take(self, appends: Iterable[Append], place: Place) -> None:
        """Add entries and note up to where the stream was read, in one. Raises PositionTaken, StorageUnavailableError."""
        await self._writer.write(Follow(tuple(appends), place._replace(stream=_FORM + place.stream)))

    async def place(self) -> Place:
        """Up to where the stream was read; the stream is "" for a new replica. Raises StorageUnavailableError."""
        for stream, sequence, digest in await self._read("SELECT stream, sequence, digest FROM following"):
            if stream.startswith(_FORM):
                return Place(stream.removeprefix(_FORM), sequence, digest)
            raise _OtherForm("it is of another version's form")
        return Place("", 0, b"")

    async def lengths(self, logs: Collection[str]) -> dict[str, int]:
        """How many entries each of these logs has; empty logs are left out."""
        wanted = ", ".join("?" * len(logs))
        found = await self._read(f"{LENGTHS} ({wanted})", *(log.encode() for log in logs))
        return {str(name, "utf-8"): length for name, length in found}

    async def length(self, log: str) -> int:
        """How many entries a log has."""
        statement = "SELECT coalesce(max(position), 0) FROM entries WHERE log = (SELECT id FROM logs WHERE name = ?)"
        ((length,),) = await self._read(statement, log.encode())
        return int(length)

    @classmethod
    async def made(cls, path: Path) -> Self:
        """The replica at `path`, or a new one there. Raises StartupError, StorageUnavailableError as `SqliteStore.open`."""
        replica = await cls.open(path, steps=_STEPS, synchronous="NORMAL")
        try:
            await replica.place()
        except BaseException:
            await replica.close()
            raise
        return replica


async def open_replica(path: Path, log: FilteringBoundLogger) -> Replica:
    """The replica at `path`; one that is damaged or of another version is built anew. Raises as `Replica.made`."""
    try:
        return await Replica.made(path)
    except (StartupError, StorageUnavailableError) as error:
        damage = primary_code(error.__cause__) in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
        if not damage and not isinstance(error, _OtherForm):
            raise  # somebody else's file, or one that is only out of reach now
        log.warning("this node's copy of the records is built anew", reason=error.message, path=str(path))
        _remove(path)
        return await Replica.made(path)


async def replace_replica(replica: Replica, path: Path) -> tuple[Replica, Path]:
    """Put aside a replica that does not match the cluster; a new one, and where the old one is kept.

    If an older one was put aside before, that one stays, because it may hold more. Raises as `Replica.made`, OSError.
    """
    await replica.close()
    kept = path.with_name(path.name + ".lost")
    _set_aside(path, kept)
    return await Replica.made(path), kept


def _set_aside(path: Path, kept: Path) -> None:
    if not kept.exists():
        # The last connection that closed has written the log ahead into the file.
        path.rename(kept)
        sync(kept.parent)
    _remove(path)


def _remove(path: Path) -> None:
    for file in (path, *(path.with_name(path.name + companion) for companion in COMPANIONS)):
        with contextlib.suppress(FileNotFoundError):
            file.unlink()
