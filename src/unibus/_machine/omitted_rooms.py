"""The rooms whose messages this machine's last nightly backup left out, and how to tell people about such rooms."""

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, Self

from unibus._util.text import sanitize
from unibus._util.versions import FileFormat

_FILE_NAME = "omitted-rooms.json"
_FORMAT = FileFormat("list of the rooms that backups leave out", "the next backup chooses again", is_disposable=True)


@dataclass(frozen=True, slots=True)
class OmittedRooms:
    """The backup writes this file. The next backup, the web interface and `unibus service status` read it.

    Attributes:
        bus: The id of the bus that is backed up.
        names: The name of each room, by id.
        new_names: The rooms that were most recently left out for the first time.
        new_since: When that was, in Unix seconds.
    """

    bus: str = ""
    names: dict[str, str] = field(default_factory=dict)
    new_names: list[str] = field(default_factory=list)
    new_since: float = 0

    @classmethod
    def load(cls, root: Path) -> Self:
        """Read the file in `root`. Without a file, no room was left out."""
        return _FORMAT.load(root / _FILE_NAME, cls._parse) or cls()

    @classmethod
    def _parse(cls, members: dict[str, Any]) -> Self:
        return cls(members["bus"], dict(members["names"]), list(members["new_names"]), float(members["new_since"]))

    def with_backup(self, bus: str, names: Mapping[str, str], now: float) -> Self:
        """Return the state after a backup that has left out the rooms in `names`."""
        new_names = [name for room, name in names.items() if room not in self.names]
        if new_names:
            return type(self)(bus, dict(names), new_names, now)
        return replace(self, names=dict(names))

    def save(self, root: Path) -> None:
        """Replace the file, or delete it if no room is left out. Raises KeyStoreError if it cannot be written."""
        if self.names:
            _FORMAT.save(root / _FILE_NAME, asdict(self))
        else:
            (root / _FILE_NAME).unlink(missing_ok=True)


def describe_omission(names: Iterable[str]) -> str:
    """Return a clause that follows "the backup", and says what it lacks."""
    rooms = ", ".join(sorted(map(sanitize, names)))
    return f"leaves out the messages, waiting jobs and open alerts of {rooms}"
