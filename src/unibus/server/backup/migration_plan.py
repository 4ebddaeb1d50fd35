"""Index of an incoming migration's manifest. The lines stay on disk, so many blobs need little memory."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from unibus.errors import BackupInvalidError, NotFoundError
from unibus.model.backup import BackupHeader, BlobPart, MessagesPart, RecordsPart, read_line
from unibus.model.migration import manifest_digest
from unibus.server.backup.archive import Manifest, stream_state
from unibus.server.services.interfaces import StreamState
from unibus.server.store.blobs.interface import BlobKey


@dataclass(slots=True)
class MigrationPlan:
    """An indexed manifest file.

    Attributes:
        source: The digest of the migrated data.
        blobs: The file offset of each blob's line, by room and blob ID.
        started: Whether the records have been received and verified.
    """

    manifest: Path
    header: BackupHeader
    messages: MessagesPart
    records: RecordsPart
    source: str
    blobs: dict[tuple[str, str], int]
    started: bool = False

    @property
    def state(self) -> StreamState:
        """The expected state of the message stream."""
        return stream_state(self.messages)

    def read_blob_part(self, room_id: str, blob_id: str) -> BlobPart:
        """Return the manifest line for a blob.

        Raises:
            NotFoundError: The manifest does not list it.
        """
        try:
            offset = self.blobs[room_id, blob_id]
        except KeyError:
            raise NotFoundError(
                "this blob is not part of the migration: it is not in the manifest that the source node sent"
            ) from None
        with self.manifest.open("rb") as file:
            file.seek(offset)
            match read_line(file.readline()):
                case BlobPart() as part:
                    return part
                case _:
                    raise BackupInvalidError("its manifest changed on the target node's disk; run the migration again")


def blob_key(part: BlobPart) -> BlobKey:
    """Return the blob store key for a manifest line."""
    return BlobKey(part.room, part.id, part.owner)


def read_plan(path: Path) -> MigrationPlan:
    """Read and index a manifest file, with blocking I/O.

    Raises:
        BackupInvalidError: The manifest is invalid.
    """
    manifest = Manifest(path)
    header, messages = manifest.header(), manifest.messages()
    records = next(part for part in manifest.parts() if isinstance(part, RecordsPart))
    source = manifest_digest(chain([header], manifest.parts(), manifest.heads()))
    return MigrationPlan(path, header, messages, records, source, dict(_blob_offsets(path)))


def _blob_offsets(path: Path) -> Iterator[tuple[tuple[str, str], int]]:
    with path.open("rb") as file:
        offset = 0
        for text in file:
            part = read_line(text)
            if isinstance(part, BlobPart):
                yield (part.room, part.id), offset
            offset += len(text)
