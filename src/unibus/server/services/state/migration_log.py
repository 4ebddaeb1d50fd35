"""The log that records the start and the end of an import into this store, by a migration or a restore.

No node serves during an import, because the bus is incomplete. Used request nonces are not migrated, so the target
cannot tell which requests the source has already accepted. To prevent replays, the target rejects every request that
was signed up to `MAX_CLOCK_SKEW` after the source stopped, unless the request carries a nonce that the target issued.
"""

from typing import Literal

from pydantic import ConfigDict, ValidationError

from unibus._errors import NodeOutdatedError, StorageUnavailableError
from unibus.crypto.encoding import dump_json
from unibus.crypto.httpsig import MAX_CLOCK_SKEW
from unibus.model.bodies import Digest, StrictModel
from unibus.server.store.interface import Append, Store

MIGRATION_LOG = "migrations"


class MigrationEntry(StrictModel):
    """One entry of the migration log.

    Attributes:
        stage: `aborted` means that the cluster turned out to have another bus.
        source: The digest of the imported data; see `Manifest.digest`.
        at: A Unix time by which the source had stopped.
        node: The only node that may continue the import.
    """

    model_config = ConfigDict(extra="allow")

    stage: Literal["started", "aborted", "finished"]
    bus: Digest
    source: Digest
    at: int
    node: str = ""

    @property
    def replay_cutoff(self) -> int:
        """The Unix time up to which requests without a server nonce are rejected."""
        return self.at + MAX_CLOCK_SKEW if self.stage == "finished" else 0


async def last_migration(store: Store) -> tuple[int, MigrationEntry | None]:
    """Return the log's length and its last entry.

    Raises:
        NodeOutdatedError: The entry has an unknown stage.
        StorageUnavailableError: The log is unreadable or damaged.
    """
    last = await store.last(MIGRATION_LOG)
    if last is None:
        return 0, None
    try:
        return last.position, MigrationEntry.model_validate_json(last.value)
    except ValidationError as error:
        if any(detail["type"] == "literal_error" for detail in error.errors()):
            raise NodeOutdatedError("a newer unibus wrote the migration log: upgrade this node") from error
        raise StorageUnavailableError("the migration log is damaged: restore from a backup") from error


async def record_migration(store: Store, after: int, entry: MigrationEntry) -> None:
    """Append an entry at position `after + 1`. See `Store.append` for the errors."""
    await store.append(Append(MIGRATION_LOG, after + 1, dump_json(entry.model_dump())))
