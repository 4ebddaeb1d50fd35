"""A bus with thousands of machines, in rooms of 500, and light senders for them.

A real client needs about 100 MB, so each machine is only a NATS connection here. Its login and its frames are real.
Run as `python -m bench.fleet.large_fleet URL STATE SECONDS` for the fleet's reader, which starts that far back.
"""

import asyncio
import json
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import chain

import uvloop
from tests.support.builders import first_identity

from bench.fleet.blocks import StoredFrame
from bench.fleet.node import Node
from bench.fleet.store import OVERDUE_SECONDS, OWNER, Sender, fill_stream
from bench.support import raw_nats
from bench.support.datasets import build_bus, build_room, write_store
from bench.support.processes import nats_port
from unibus import Room, connect
from unibus._util.tasks import cancel_tasks, for_each
from unibus.crypto.nats_login import NatsLogin
from unibus.model.subjects import inbox_prefix

MACHINES_PER_ROOM = 499  # and the owner
REMEMBERED_REPORTS = 64  # a reader's state file has this many positions of each sender
CONCURRENT_LOGINS = 20


@dataclass(frozen=True, slots=True)
class Machine:
    login: NatsLogin
    room: str
    sender: Sender


def room_name(number: int) -> str:
    """Return the name of the room of the machine with this number."""
    return f"fleet-{number // MACHINES_PER_ROOM}"


async def build_fleet(node: Node, count: int, interval: int, max_age: int) -> list[Machine]:
    """Write a bus whose oldest reports are due to expire, and leave the node stopped."""
    age = max_age + OVERDUE_SECONDS
    identities = [first_identity(f"machine-{number}") for number in range(count)]
    bus = build_bus(OWNER, [(f"machine-{number}", identity) for number, identity in enumerate(identities)], age=age)
    logs = []
    machines = []
    for first in range(0, count, MACHINES_PER_ROOM):
        members = identities[first : first + MACHINES_PER_ROOM]
        room = build_room(bus, bus.signer, room_name(first), members=members)
        logs.append(list(room.changes()))
        for identity in members:
            login = identity.nats_login(bus.directory.bus or "", identity.device.nkey)
            machines.append(Machine(login, room.id, Sender(identity, room, logs[-1][-1])))
    await write_store(node.data, chain(bus.changes, *logs))

    await node.start(slow=False)
    async with connect(node.url, OWNER) as owner:
        for opened in await owner.rooms():
            await opened.set_retention(max_age=max_age, max_bytes=None)
    await node.stop()
    await fill_stream(node, _generate_reports(machines, interval, age))
    return machines


def _generate_reports(machines: list[Machine], interval: int, seconds: int) -> Iterator[StoredFrame]:
    now = time.time()
    total = len(machines) * seconds // interval
    for number in range(total):
        age = (total - number) * interval / len(machines)
        sender = machines[number % len(machines)].sender
        is_real = age <= REMEMBERED_REPORTS * interval
        yield sender.build_frame(now - age) if is_real else sender.build_filler(now - age)


@asynccontextmanager
async def run_machines(node: Node, machines: list[Machine], interval: int) -> AsyncIterator[Counter[str]]:
    """Let the machines report, evenly spread over `interval`. Yield the numbers of reports "sent" and "stored"."""
    port = await nats_port(node.url)
    counts = Counter[str]()
    connections: dict[str, raw_nats.RawConnection] = {}

    async def log_in(machine: Machine) -> None:
        connection = await raw_nats.connect(port, machine.login, [machine.room])
        connection.writer.write(f"SUB {inbox_prefix(machine.login.user)}.ack 2\r\n".encode())
        connections[machine.login.user] = connection
        tasks.append(asyncio.create_task(_count_acknowledgements(connection, counts)))

    async def report() -> None:
        due_at = time.monotonic()
        while True:
            for machine in machines:
                due_at += interval / len(machines)
                await asyncio.sleep(due_at - time.monotonic())
                _, subject, frame = machine.sender.build_frame(time.time())
                line = f"PUB {subject} {inbox_prefix(machine.login.user)}.ack {len(frame)}\r\n"
                connections[machine.login.user].writer.write(line.encode() + frame + b"\r\n")
                counts["sent"] += 1

    tasks: list[asyncio.Task[None]] = []
    try:
        await for_each(log_in, machines, CONCURRENT_LOGINS)
        reporter = asyncio.create_task(report())
        tasks.append(reporter)
        yield counts
        await cancel_tasks(reporter)
        await asyncio.sleep(5)  # for the last acknowledgements
    finally:
        await cancel_tasks(*tasks)
        for connection in connections.values():
            connection.close()


async def _count_acknowledgements(connection: raw_nats.RawConnection, counts: Counter[str]) -> None:
    async for line in connection.reader:
        if line == b"PING\r\n":
            connection.writer.write(b"PONG\r\n")
        elif line.startswith(b"{") and "seq" in json.loads(line):
            counts["stored"] += 1


async def _read(url: str, state: str, seconds: int) -> None:
    """Follow every room, and print a line once all are read up to the present."""
    now = datetime.now(UTC)

    async def follow(room: Room) -> None:
        async for message in room.messages(now - timedelta(seconds=seconds)):
            if room.id in behind and message.sent_at > now:
                behind.remove(room.id)
                if not behind:
                    print("caught up", flush=True)

    async with connect(url, OWNER, state=state) as client:
        rooms = await client.rooms()
        behind = {room.id for room in rooms}
        await asyncio.gather(*map(follow, rooms))


if __name__ == "__main__":
    uvloop.run(_read(sys.argv[1], sys.argv[2], int(sys.argv[3])))
