"""The traffic and CPU time of `unibus send` and `tail` on a bus with a long history, compared with a fresh bus.

The aged bus has had users who came and went, rotations, device changes and deletions. Traffic is counted in both
directions, on both ports. Saved state includes the cache of verified logs.
"""

import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tests.support.builders import identity, user
from tests.support.devices import Machine
from tests.support.world import World

from bench.harness import REPORTED, Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.commands import CommandLine
from bench.support.counters import children_cpu_seconds
from bench.support.datasets import index_entries, write_store
from bench.support.processes import daemon, make_directory
from bench.support.round_trips import RoundTripCounter
from bench.testbed import Testbed
from unibus import connect
from unibus.crypto.encoding import b64u
from unibus.model.bodies import RoomDelete, UserRevoke
from unibus.model.records import DIRECTORY
from unibus.server.store.interface import Append

USERS, ROTATIONS, DEVICE_CHANGES, DELETIONS = 200, 300, 50, 2000  # per unit of age
OWNER, LAPTOP = "ada", identity("laptop")
COMMANDS = {"send": (("send", "ops", "hello"), 1), "tail -n 20": (("tail", "ops", "-n", "20", "--no-follow"), 20)}


def build_world(age: int) -> World:
    """Build a bus with the room "ops". The device changes are those of the user who is measured, on `LAPTOP`."""
    world = World(OWNER)
    room = world.rooms[world.create_room("ops")]
    owner, directory = Machine(world, identity(OWNER)), world.directory
    for number in range(age * USERS):
        guest = Machine.new_user(world, f"guest{number}").user
        world.append(owner.signer.add(room, directory, world.key(room.id), guest, "member"))
        world.append(owner.signer.remove(room, directory, world.key(room.id), guest))
        owner.append(UserRevoke(user=guest))
    for number in range(age * DEVICE_CHANGES // 2):
        owner.revoke(owner.add(f"device{number}"))
    for _ in range(age * (ROTATIONS - USERS)):  # each removal was one
        world.rotate(room.id)
    for _ in range(age * DELETIONS):
        frame, session = secrets.token_hex(20), b64u(secrets.token_bytes(16))
        body = RoomDelete(frame=frame, sender=user(OWNER), session=session, counter=0, number=1, offset=None)
        world.append(owner.signer.sign_room_record(room, directory, body))
    owner.add("laptop", LAPTOP)  # last, because a device warns about those that were added after it
    return world


def list_appends(world: World) -> Iterator[Append]:
    (room,) = world.rooms
    for log, records in world.logs.items():
        sealed = dict(world.sealed[log, user(OWNER)])
        for sequence, raw in enumerate(records, 1):
            keys = {user(OWNER): sealed[sequence]} if sequence in sealed else {}
            is_creation = log != DIRECTORY and sequence == 1
            index = index_entries(room, "ops", user(OWNER), b"owner") if is_creation else {}
            yield Append(log, sequence, raw, keys, index)


@dataclass(frozen=True, slots=True)
class AgedBus:
    directory: Path
    cli: CommandLine
    counter: RoundTripCounter

    async def measure(self, command: str, *, saved_state: bool = True) -> Sample:
        """Return the command's kilobytes in both directions, and its milliseconds of CPU time."""
        arguments, lines = COMMANDS[command]
        options = () if saved_state else (f"--state={self.directory / secrets.token_hex(8)}",)
        self.counter.reset()
        before = children_cpu_seconds()
        await self.cli.time(*options, *arguments, lines=lines)
        return self.counter.bytes / 1000, 1000 * (children_cpu_seconds() - before)


@asynccontextmanager
async def start_bus(directory: Path, age: int) -> AsyncIterator[AgedBus]:
    await write_store(make_directory(directory) / "unibus", list_appends(build_world(age)))
    counter = RoundTripCounter(quiet_seconds=0)
    async with daemon(directory) as (url, _), counter.forward_bus(url) as proxy_url:
        async with connect(url, LAPTOP, timeout=120) as client:
            room = await client.room("ops")
            for _ in range(20):
                await room.send("hello")
        yield AgedBus(directory, CommandLine(directory / "cli", proxy_url, LAPTOP), counter)


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    async with start_bus(testbed.directory / "fresh", 0) as fresh:
        for age in plan.ages:
            async with start_bus(testbed.directory / f"age{age}", age) as aged:
                label = "aged bus" if age == 1 else f"{age} times as old"
                for command in COMMANDS:
                    yield Case(
                        (Metric(f"{command}, {label}: traffic", "kB"), Metric(f"{command}, {label}: CPU", "ms")),
                        (
                            Variant("unibus", partial(aged.measure, command)),
                            Variant("fresh bus", partial(fresh.measure, command), ("<= 1.2", "<= 1.3")),
                        ),
                    )
                label += ", no saved state"
                yield Case(
                    (Metric(f"send, {label}: traffic", "kB"), Metric(f"send, {label}: CPU", "ms")),
                    (
                        Variant("unibus", partial(aged.measure, "send", saved_state=False)),
                        Variant("fresh bus", partial(fresh.measure, "send", saved_state=False), (REPORTED, REPORTED)),
                    ),
                    rounds=min(3, plan.rounds),
                    timeout=120,
                )
