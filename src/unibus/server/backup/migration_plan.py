"""The manifest of a bus that is moved in. It stays on disk, so that a million blobs take little memory."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from unibus.errors import BackupInvalidError, NotFoundError
from unibus.model.backup import Header, Messages, Records, StoredBlob, read_line
from unibus.model.migration import contents
from unibus.server.backup.archive import Manifest, stream_state
from unibus.server.services.interfaces import StreamState
from unibus.server.store.blobs.interface import Place


@dataclass(slots=True)
class Plan:
    """A manifest in a file. `blobs` has the offset of each blob's line, by room and id.

    `begun` is set once the records are verified.
    """

    manifest: Path
    header: Header
    messages: Messages
    records: Records
    source: str
    blobs: dict[tuple[str, str], int]
    begun: bool = False

    @property
    def state(self) -> StreamState:
        """What the stream of messages must contain."""
        found = self.messages
        return stream_state(found)

    def blob(self, room: str, blob: str) -> StoredBlob:
        """The manifest's entry for a blob. Raises NotFoundError."""
        try:
            offset = self.blobs[room, blob]
        except KeyError:
            raise NotFoundError("the manifest names no such blob") from None
        with self.manifest.open("rb") as file:
            file.seek(offset)
            match read_line(file.readline()):
                case StoredBlob() as part:
                    return part
                case _:
                    raise BackupInvalidError("its manifest has changed")


def place_of(part: StoredBlob) -> Place:
    """Where a blob goes."""
    return Place(part.room, part.id, part.owner)


def read_plan(path: Path) -> Plan:
    """What a manifest in a file says. Blocks. Raises BackupInvalidError."""
    manifest = Manifest(path)
    header, messages = manifest.header(), manifest.messages()
    records = next(part for part in manifest.parts() if isinstance(part, Records))
    source = contents(chain([header], manifest.parts(), manifest.heads()))
    return Plan(path, header, messages, records, source, dict(_blob_lines(path)))


def _blob_lines(path: Path) -> Iterator[tuple[tuple[str, str], int]]:
    with path.open("rb") as file:
        offset = 0
        for text in file:
            part = read_line(text)
            if isinstance(part, StoredBlob):
                yield (part.room, part.id), offset
            offset += len(text)
