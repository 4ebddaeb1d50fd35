"""Models shared by the source and the target of a migration into a cluster.

A migration uses the backup manifest format, so the same code verifies both.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from hashlib import sha256
from typing import Literal

from unibus.crypto.encoding import b64u, dump_json
from unibus.model.backup import BackupHeader, ManifestLine, MessagesPart, RecordsPart
from unibus.model.bodies import Digest, StrictModel

MigrationFile = Literal["manifest", "records", "messages"]

MIGRATION_IN_PROGRESS = "a migration to this cluster is in progress: wait for migrate-to-kv to finish"
"""The readiness error during a migration. The migrating client filters it out."""


@dataclass(frozen=True, slots=True)
class BusTotals:
    """The amount of data in a bus."""

    logs: int
    records: int
    messages: int
    message_bytes: int
    blobs: int
    blob_bytes: int


class MigrationStatus(StrictModel):
    """The status of a migration into this cluster.

    `source` is the digest of the migrated data, and `messages` is true once the messages are imported.
    `capacity` is the number of bytes available for messages and blobs. It is reported only before the start.
    """

    stage: Literal["none", "started", "finished"]
    bus: Digest | None = None
    source: Digest | None = None
    messages: bool = False
    capacity: int | None = None


def manifest_digest(lines: Iterable[ManifestLine]) -> str:
    """Hash the logical contents of a manifest.

    Timestamps and snapshot encodings are excluded, so every export of an unchanged bus has the same digest.
    """
    hasher = sha256()
    for line in lines:
        match line:
            case BackupHeader():
                fields = line.model_dump(include={"bus"})
            case MessagesPart():
                fields = line.model_dump(exclude={"size", "sha256"})
            case RecordsPart():
                continue
            case _:
                fields = line.model_dump()
        hasher.update(dump_json(fields) + b"\n")
    return b64u(hasher.digest())
