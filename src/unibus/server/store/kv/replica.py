"""A node's local SQLite copy of the cluster's logs, which serves all reads.

Entries are added only in stream order. The replica can be rebuilt, so not every commit is synced.
"""

import contextlib
import hashlib
import sqlite3
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Self

from structlog.typing import FilteringBoundLogger

from unibus._errors import StartupError, StorageUnavailableError
from unibus.server.store.interface import Append
from unibus.server.store.sqlite.commit import SELECT_LENGTHS
from unibus.server.store.sqlite.engine import SqliteStore
from unibus.server.store.sqlite.errors import primary_code
from unibus.server.store.sqlite.files import SIDECAR_SUFFIXES
from unibus.server.store.sqlite.plan import Checkpoint, ReplicaUpdate
from unibus.server.store.sqlite.schema import MIGRATIONS

_CHECKPOINT_TABLE = """CREATE TABLE checkpoint (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    stream TEXT NOT NULL,
    sequence INTEGER NOT NULL,
    digest BLOB NOT NULL
) STRICT"""
# A single migration: a replica with a different schema is rebuilt, not upgraded.
_MIGRATIONS = ((*(statement for migration in MIGRATIONS for statement in migration), _CHECKPOINT_TABLE),)
_SCHEMA_HASH = hashlib.sha256("\0".join(_MIGRATIONS[0]).encode()).hexdigest()[:16]


class _SchemaMismatchError(StorageUnavailableError):
    """The replica was created with a different schema."""


class SqliteReplica(SqliteStore):
    """A store that mirrors a stream. Create it with `open_replica`."""

    async def apply(self, appends: Iterable[Append], checkpoint: Checkpoint) -> None:
        """Atomically append entries and save the checkpoint.

        Raises:
            PositionConflictError: An entry is not the next one in its log.
        """
        await self._writer.write(
            ReplicaUpdate(tuple(appends), checkpoint._replace(stream=_SCHEMA_HASH + checkpoint.stream))
        )

    async def checkpoint(self) -> Checkpoint:
        """Return the saved checkpoint. Its stream is empty for a new replica."""
        for stream, sequence, digest in await self._read("SELECT stream, sequence, digest FROM checkpoint"):
            if stream.startswith(_SCHEMA_HASH):
                return Checkpoint(stream.removeprefix(_SCHEMA_HASH), sequence, digest)
            raise _SchemaMismatchError("the replica has a different schema version")
        return Checkpoint("", 0, b"")

    async def lengths(self, logs: Collection[str]) -> dict[str, int]:
        """Return the length of each log, omitting empty ones."""
        placeholders = ", ".join("?" * len(logs))
        rows = await self._read(f"{SELECT_LENGTHS} ({placeholders})", *(log.encode() for log in logs))
        return {str(name, "utf-8"): length for name, length in rows}

    async def length(self, log: str) -> int:
        """Return the number of entries in a log."""
        statement = "SELECT coalesce(max(position), 0) FROM entries WHERE log = (SELECT id FROM logs WHERE name = ?)"
        ((length,),) = await self._read(statement, log.encode())
        return int(length)

    @classmethod
    async def open_checked(cls, path: Path) -> Self:
        """Open or create the replica at `path` and check its schema."""
        replica = await cls.open(path, migrations=_MIGRATIONS, synchronous="NORMAL")
        try:
            await replica.checkpoint()
        except BaseException:
            await replica.close()
            raise
        return replica


async def open_replica(path: Path, log: FilteringBoundLogger) -> SqliteReplica:
    """Open the replica at `path`, rebuilding it if it is damaged or has a different schema."""
    try:
        return await SqliteReplica.open_checked(path)
    except (StartupError, StorageUnavailableError) as error:
        is_corrupt = primary_code(error.__cause__) in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
        if not is_corrupt and not isinstance(error, _SchemaMismatchError):
            raise  # a foreign file or a transient failure
        log.warning("rebuilding the local record replica", reason=error.message, path=str(path))
        _remove(path)
        return await SqliteReplica.open_checked(path)


def _remove(path: Path) -> None:
    for file in (path, *(path.with_name(path.name + suffix) for suffix in SIDECAR_SUFFIXES)):
        with contextlib.suppress(FileNotFoundError):
            file.unlink()
