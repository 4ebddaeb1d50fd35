"""Build the bus of a fleet that has been reporting for hours. The rate is fixed, so 720 MB hold six hours.

The room "fleet" has the machines' reports, "quiet" has one frame a minute, and "people" is empty. Signing every report
would take minutes, so most reports are filler: a real subject, size and envelope, and then random bytes. The node
cannot tell the difference, but a reader rejects filler. The first machine's frames and the quiet room's are all real.
"""

import os
import sys
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from itertools import chain
from pathlib import Path

from tests.support.builders import first_identity

from bench.fleet.blocks import StoredFrame, write_blocks
from bench.fleet.node import Node
from bench.harness import MEGABYTE
from bench.support.datasets import RoomData, build_bus, build_room, write_store
from unibus import connect
from unibus._errors import StartupError
from unibus.crypto.frames import FrameContent, seal_frame
from unibus.crypto.identity import IdentityKeys
from unibus.crypto.roomkey import EpochRef
from unibus.model.records import read_record
from unibus.model.subjects import STREAM, room_messages
from unibus.server.data_dir import MESSAGES_DIR
from unibus.server.store.interface import Append

OWNER = first_identity("owner")  # the admin, who is in every room
PERSON = first_identity("person")  # only in "people"
READER = first_identity("reader")  # only in "fleet"
MACHINES = [first_identity(f"machine-{number}") for number in range(300)]
REPORT_BYTES = 128
REPORT_INTERVAL = 5  # seconds
REPORTS_PER_SECOND = len(MACHINES) // REPORT_INTERVAL
STORED_REPORT_BYTES = 542
OVERDUE_SECONDS = 540  # a large store is purged once its oldest frame is overdue by this much
_ENVELOPE_BYTES = 61


def count_reports(megabytes: int) -> int:
    return int(megabytes * MEGABYTE / STORED_REPORT_BYTES)


class _Sender:
    """One session of one user, in a room whose log ends with `last_record`."""

    def __init__(self, identity: IdentityKeys, room: RoomData, last_record: Append) -> None:
        self._identity = identity
        self._key = room.key
        self._subject = room_messages(room.id, identity.device.nkey)
        self._epoch = EpochRef(room.bus.directory.bus or "", room.id, 1)
        self._heads = read_record(last_record.value).head, room.bus.directory.head
        self._session = os.urandom(16)
        self._counter = 0
        self._example = self._seal(os.urandom(16), 0)

    def build_frame(self, sent_at: float) -> StoredFrame:
        frame = self._seal(self._session, sent_at)
        self._counter += 1
        return sent_at, self._subject, frame

    def build_filler(self, sent_at: float) -> StoredFrame:
        noise = os.urandom(len(self._example) - _ENVELOPE_BYTES)
        return sent_at, self._subject, self._example[:_ENVELOPE_BYTES] + noise

    def _seal(self, session: bytes, sent_at: float) -> bytes:
        content = FrameContent(int(sent_at * 1000), *self._heads, (b"old report".ljust(REPORT_BYTES),))
        return seal_frame(self._identity.signing, self._key, self._epoch, session, self._counter, content).data


async def _write_records(data: Path, age: int) -> tuple[list[_Sender], _Sender]:
    """Write the users and rooms, and return the senders of the fleet's room and of the quiet room."""
    machines = [(f"machine-{number}", machine) for number, machine in enumerate(MACHINES)]
    bus = build_bus(OWNER, [("person", PERSON), ("reader", READER), *machines], age=age)
    fleet = build_room(bus, bus.signer, "fleet", members=[READER, *MACHINES])
    quiet = build_room(bus, bus.signer, "quiet")
    people = build_room(bus, bus.signer, "people", members=[PERSON])
    fleet_log = list(fleet.changes())
    quiet_log = list(quiet.changes())
    await write_store(data, chain(bus.changes, fleet_log, quiet_log, people.changes()))
    return [_Sender(machine, fleet, fleet_log[-1]) for machine in MACHINES], _Sender(OWNER, quiet, quiet_log[-1])


def _generate_frames(machines: list[_Sender], quiet: _Sender, reports: int, real_seconds: int) -> Iterator[StoredFrame]:
    now = time.time()
    for number in range(reports):
        age = (reports - number) / REPORTS_PER_SECOND
        if number % (60 * REPORTS_PER_SECOND) == 0:
            yield quiet.build_frame(now - age)
        machine = machines[number % len(machines)]
        is_real = age <= real_seconds or machine is machines[0]
        yield machine.build_frame(now - age) if is_real else machine.build_filler(now - age)


@asynccontextmanager
async def run_aged_node(
    directory: Path, megabytes: int, *, due_in: int | None = None, real_seconds: int = 0, python: str = sys.executable
) -> AsyncIterator[Node]:
    """Build the bus, and run a settled daemon on the slow disk.

    Args:
        directory: A new directory.
        megabytes: The size of the store.
        due_in: Give "fleet" and "quiet" an age limit, and make their oldest frames exceed it by `OVERDUE_SECONDS`
            after this many seconds.
        real_seconds: Reports up to this age are real frames.
        python: The interpreter of the release to run.
    """
    reports = count_reports(megabytes)
    age = reports // REPORTS_PER_SECOND
    node = Node(directory, python)
    machines, quiet = await _write_records(node.data, age)
    try:
        if reports:
            await _create_stream(node, None if due_in is None else age + due_in - OVERDUE_SECONDS)
            await _fill_stream(node, _generate_frames(machines, quiet, reports, real_seconds))
        await node.start()
        stored = (await node.fetch_metrics())["broker_stored_bytes"] / MEGABYTE
        if abs(stored - megabytes) > megabytes / 100:
            raise StartupError(f"nats-server found {stored} of {megabytes} MB: check the format of its blocks")
        yield node
    finally:
        await node.stop()


async def _create_stream(node: Node, max_age: int | None) -> None:
    await node.start(slow=False)
    if max_age is not None:
        async with connect(node.url, OWNER) as client:
            for name in ("fleet", "quiet"):
                room = await client.room(name)
                await room.set_retention(max_age=max_age, max_bytes=None)
    await node.stop()


async def _fill_stream(node: Node, frames: Iterator[StoredFrame]) -> None:
    write_blocks(node.data / MESSAGES_DIR / f"jetstream/CORE/streams/{STREAM}/msgs", frames)
    # Indexing reads every block, so another process must do the measured work, with empty caches.
    await node.start(slow=False)
    await node.stop()
