"""`unibus cluster demo`: show a temporary three-node cluster surviving the loss of its leader.

Every step is checked, and the first failure exits with status 1. All processes and files are cleaned up.
"""

import asyncio
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path
from typing import TYPE_CHECKING

import click

from unibus.cli.context import Shared, pass_shared, run
from unibus.cli.demo import Story, take, within
from unibus.cli.output import note
from unibus.tasks import end_tasks

if TYPE_CHECKING:
    from unibus.cli.cluster.local_nodes import LocalNodes
    from unibus.client.client import Client
    from unibus.client.room import Room
    from unibus.crypto.identity import Identity
    from unibus.deploy.local import LocalNode

SECONDS = 58.0
BEFORE, DURING, AFTER = 100, 100, 100
"""Number of messages sent before, during and after the outage."""


@click.command("demo")
@pass_shared
def demo(cli: Shared) -> None:
    """Demonstrate failover on a temporary cluster.

    Takes less than a minute and cleans up after itself.
    """
    run(_tell(Story(as_json=cli.json)))


async def _tell(story: Story) -> None:
    from unibus.cli.cluster.local_nodes import local_nodes
    from unibus.deploy.ports import free_nodes

    with tempfile.TemporaryDirectory(prefix="unibus-demo-") as name:
        home = Path(name)
        async with within(SECONDS), local_nodes(home / "cluster", free_nodes()) as made:
            await _begin(story, made, home)
        story.tell("all nodes have stopped", held=len(made.ended) == len(made.nodes))


async def _begin(story: Story, made: "LocalNodes", home: Path) -> None:
    from unibus.cli.cluster.local_nodes import token_of
    from unibus.client.client import connect
    from unibus.client.identities.bootstrap import create_bus
    from unibus.client.identities.identity_file import new_identity

    note(f"starting {len(made.nodes)} nodes (about ten seconds)")
    for node in made.nodes:
        await made.start(node)
    await made.well()
    story.tell("three nodes are running with TLS and the same posture", held=await _all_agree(made))
    alice, bob = (new_identity(home / f"{name}.nk") for name in ("alice", "bob"))
    token = token_of(made)
    assert token is not None  # noqa: S101 - the bus is new, so the token is unused
    bus_id = await create_bus(made.url, alice, token.read_text().strip(), "alice", tls=made.tls)
    story.tell(f"alice creates bus {bus_id[:12]}… with {made.nodes[0].name}'s bootstrap token")
    leader = await _leader(made)
    first = [leader, *(node for node in made.nodes if node != leader)]
    urls = ",".join(node.url for node in first)
    async with AsyncExitStack() as stack:
        a = await stack.enter_async_context(connect(urls, alice, bus=bus_id, tls=made.tls))
        await a.add_user("bob", bob.card())
        room = await a.create_room("ops")
        await room.add("bob")
        b = await stack.enter_async_context(connect(urls, bob, bus=bus_id, tls=made.tls))
        story.tell(f"alice creates the room ops and adds bob; both are connected to the leader, {leader.name}")
        await _play(story, made, leader, a, room, await b.room("ops"))
        await _look_back(story, made, leader, bob, bus_id)


async def _play(story: Story, made: "LocalNodes", leader: "LocalNode", a: "Client", room: "Room", bobs: "Room") -> None:
    reading = asyncio.create_task(take(bobs, BEFORE + DURING), name="demo reader")
    try:
        await _send(room, 0, BEFORE)
        story.tell(f"alice sends {BEFORE} messages")
        await made.kill(leader)
        began = time.monotonic()
        story.tell(f"{leader.name} and its nats-server are killed (kill -9)")
        await _send(room, BEFORE, 1)
        story.tell(f"alice's next message is acknowledged {time.monotonic() - began:.1f} s later, without an error")
        await a.create_room("created during the outage")
        story.tell("alice creates a room: the two remaining nodes still accept writes")
        await _send(room, BEFORE + 1, DURING - 1)
        got = await reading
        expected = [str(number) for number in range(BEFORE + DURING)]
        story.tell(
            f"bob has read all {len(got)} messages, in order, exactly once", held=[m.text for m in got] == expected
        )
    finally:
        await end_tasks(reading)
    await made.start(leader)
    await made.well()
    story.tell(f"{leader.name} is back: all three nodes are healthy", held=await _all_agree(made))
    await _send(room, BEFORE + DURING, AFTER)
    story.tell(f"alice sends {AFTER} more")


async def _look_back(story: Story, made: "LocalNodes", node: "LocalNode", bob: "Identity", bus_id: str) -> None:
    from unibus.client.client import connect

    async with connect(node.url, bob, bus=bus_id, tls=made.tls) as again:
        room = await again.room("ops")
        got = await take(room, BEFORE + DURING + AFTER)
        expected = [str(number) for number in range(BEFORE + DURING + AFTER)]
        story.tell(
            f"bob reads all {len(got)} messages from {node.name}, in order, exactly once",
            held=[m.text for m in got] == expected,
        )


async def _all_agree(made: "LocalNodes") -> bool:
    from unibus.deploy.posture import Asked, faults

    return not faults([Asked(node.url, await made.health(node), "unreachable") for node in made.nodes])


async def _leader(made: "LocalNodes") -> "LocalNode":
    told = await made.health(made.nodes[0])
    name = told.store.leader if told is not None else None
    return next(node for node in made.nodes if node.name == name)


async def _send(room: "Room", first: int, count: int) -> None:
    for sent in [room.send_nowait(str(number)) for number in range(first, first + count)]:
        await sent
