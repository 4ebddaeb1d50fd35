"""Works out how much space a nightly backup needs on each disk."""

import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from unibus._machine.disk_reserve import low_space_threshold, reserve_size
from unibus.ops.backups import nights
from unibus.ops.backups.nights import BUS
from unibus.server.broker.stream.disk import FREE_SPACE_DIVISOR, disk_usage
from unibus.server.data_dir import MESSAGES_DIR, backup_space, measure_messages


class BusSize(NamedTuple):
    """Upper bounds for the parts of a backup, in bytes.

    Attributes:
        messages: The messages of a node on this host.
        rest: Everything else in the backup file.
        node_copies: What the node copies besides the messages.
    """

    messages: int
    rest: int
    node_copies: int


@dataclass(frozen=True, slots=True)
class Disk:
    """A file system that a nightly backup writes to. Sizes are in bytes.

    Attributes:
        path: The directory that errors name.
        expendable: The size of the older backups that may be deleted.
        has_node: Whether it holds the node's data.
        has_scratch: Whether it holds the plaintext.
        has_backups: Whether it holds the encrypted files.
    """

    path: Path
    total: int
    free: int
    expendable: int
    has_node: bool
    has_scratch: bool
    has_backups: bool

    @property
    def available(self) -> int:
        """The free space once all expendable backups are deleted."""
        return self.free + self.expendable

    @property
    def reserve(self) -> int:
        """The space that a backup always leaves free. A node reports low space well before its own reserve."""
        return 2 * reserve_size(self.total)

    def estimate_need(self, size: BusSize) -> int:
        """Return the free space that a backup needs at its peak, including `reserve`."""
        snapshot = size.messages if self.has_node else 0
        node_copies = size.node_copies if self.has_node else 0
        plaintext = size.messages + size.rest if self.has_scratch else 0
        encrypted = size.messages + size.rest if self.has_backups else 0
        trial_restore = node_copies + 2 * snapshot
        download = node_copies + snapshot + plaintext
        encryption = plaintext + encrypted
        return max(trial_restore, download, encryption) + self.reserve

    def estimate_headroom(self, messages: int) -> int:
        """Return the further space with which the message quota refuses nobody, even if one user sent `messages`.

        The quota applies only while space is low, and only to a user who has stored more than is still free.
        """
        low_space = low_space_threshold(self.total) + self.total // FREE_SPACE_DIVISOR
        return min(messages, low_space) if self.has_node else 0


def measure_bus(data_dir: Path, directory: Path) -> BusSize:
    """Measure the node in `data_dir`. For a node elsewhere, go by the latest backup in `directory`."""
    messages = measure_messages(data_dir)
    rest = max(0, disk_usage(data_dir) - messages)
    times = nights.list_times(directory, BUS)
    if times and not (data_dir / MESSAGES_DIR).exists():  # the bus, or its nats-server, is elsewhere
        rest += (directory / BUS.format(times[-1])).stat().st_size
    return BusSize(messages, rest, backup_space(data_dir, with_messages=False))


def measure_disks(data_dir: Path, scratch: Path, directory: Path, keep: int) -> list[Disk]:
    """Measure the disks of the node, of the plaintext and of the backups, each only once."""
    devices = {path: path.stat().st_dev for path in (data_dir, scratch, directory) if path.exists()}
    expendable = sum(file.stat().st_size for file in nights.list_expendable(directory, keep))
    disks = {}
    for path, device in devices.items():
        usage = shutil.disk_usage(path)
        has_backups = device == devices.get(directory)
        disks[device] = Disk(
            path=path,
            total=usage.total,
            free=usage.free,
            expendable=expendable if has_backups else 0,
            has_node=device == devices.get(data_dir),
            has_scratch=device == devices.get(scratch),
            has_backups=has_backups,
        )
    return list(disks.values())
