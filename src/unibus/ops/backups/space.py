"""Works out how much space a nightly backup needs on each disk, and which rooms it must leave out to fit."""

import shutil
from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from unibus._machine.disk_reserve import low_space_threshold, reserve_size
from unibus.model.api.backup import RoomSizes
from unibus.ops.backups import nights
from unibus.ops.backups.nights import BUS
from unibus.server.broker.stream.disk import FREE_SPACE_DIVISOR, disk_usage
from unibus.server.data_dir import MESSAGES_DIR, backup_space, measure_messages

MAX_SHORT_LIVED_BYTES = 10**9
"""What a backup keeps of the short-lived rooms once it leaves any out, so that there is space for many such backups."""
RETURN_MARGIN = 1.25
"""A room returns only with this much more space than it needs. Otherwise the nights would alternate."""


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

    def estimate_headroom(self, sender_bytes: int) -> int:
        """Return the further space with which the message quota accepts a user who has stored `sender_bytes`.

        The quota applies only while space is low, and only to a user who has stored more than is still free.
        """
        low_space = low_space_threshold(self.total) + self.total // FREE_SPACE_DIVISOR
        return min(sender_bytes, low_space) if self.has_node else 0


@dataclass(frozen=True, slots=True)
class Plan:
    """A backup that could be taken.

    Attributes:
        omitted: The ids of the rooms whose messages it leaves out.
        returning: The bytes of the rooms that it keeps, and that the last backup left out.
    """

    size: BusSize
    omitted: tuple[str, ...] = ()
    returning: int = 0

    @property
    def margin(self) -> float:
        """The factor by which the plan must stay below each limit."""
        return RETURN_MARGIN if self.returning else 1

    def fits(self, disks: Sequence[Disk], sender_bytes: int) -> bool:
        """Return whether the backup fits, and leaves space for a user who has stored `sender_bytes`."""
        for disk in disks:
            need = disk.estimate_need(self.size) + disk.estimate_headroom(sender_bytes)
            if disk.has_backups:
                need += self.returning  # the next night cannot delete this backup, and must fit beside it
            if need * self.margin > disk.available:
                return False
        return True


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


def plan_backup(size: BusSize, disks: Sequence[Disk], rooms: RoomSizes, previous: Container[str]) -> Plan:
    """Return the plan that leaves out the fewest rooms, and fits. If no plan fits, return the smallest.

    A plan that may make the node refuse a sender is used only if every plan would. `previous` has the rooms that the
    last backup left out.
    """
    plans = list(_list_plans(size, rooms, previous))
    for sender_bytes in (size.messages, 0):
        for plan in plans:
            if plan.fits(disks, sender_bytes):
                return plan
    return plans[-1]


def _list_plans(size: BusSize, rooms: RoomSizes, previous: Container[str]) -> Iterator[Plan]:
    """Yield the complete backup, and then leave out one more room at a time: the `previous` first, and the largest."""
    sizes = rooms.short_lived
    returning = sum(sizes[room] for room in sizes if room in previous)
    yield Plan(size, (), returning)

    omitted: tuple[str, ...] = ()
    kept = sum(sizes.values())
    for room in sorted(sizes, key=lambda room: (room not in previous, -sizes[room])):
        omitted += (room,)
        kept -= sizes[room]
        returning -= sizes[room] if room in previous else 0
        plan = Plan(size._replace(messages=rooms.other_bytes + kept), omitted, returning)
        if kept * plan.margin <= MAX_SHORT_LIVED_BYTES:
            yield plan
