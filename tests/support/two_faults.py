"""The steps of the stories in which a cluster of any release loses n3, and then has a second fault."""

import asyncio
from dataclasses import replace

from tests.support.cluster import Cluster, ClusterNode
from tests.support.polling import eventually
from unibus.deploy.ports import free_nodes
from unibus.errors import ConstraintError, UnavailableError
from unibus.server.broker.stream.loss import CHECKPOINT_FILE, read_checkpoint

MESSAGES = [f"message {number}" for number in range(20)]
READ_TIMEOUT = 120.0


async def create_bus(cluster: Cluster) -> None:
    """Start the nodes, and store `MESSAGES` in ada's room `ops`."""
    await cluster.start()
    await cluster.bootstrap()
    async with cluster.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        for text in MESSAGES:
            await room.send(text)


async def crash_and_lose_n3(cluster: Cluster) -> None:
    """Kill all nodes, and start n1 and n2 with replicas that count fewer frames than their checkpoints.

    A power cut has that effect until nats-server has replayed its log, and so has a kill just after a purge. The chaos
    suite causes both, but needs root and a lucky moment.
    """
    paths = [node.data_dir / CHECKPOINT_FILE for node in cluster.nodes]
    await eventually(lambda: all(read_checkpoint(path).last == len(MESSAGES) for path in paths))
    await asyncio.gather(*(node.kill() for node in cluster.nodes))
    for path in paths:
        checkpoint = read_checkpoint(path).model_copy(update={"messages": len(MESSAGES) + 1})
        path.write_text(checkpoint.model_dump_json())
    await asyncio.gather(*(node.start() for node in cluster.others("n3")))


async def read_history(cluster: Cluster) -> list[str]:
    """Read the room as a new client, which waits for the cluster by itself."""
    async with asyncio.timeout(READ_TIMEOUT), cluster.connect_as("ada") as ada:
        room = await ada.room("ops")
        return [message.text async for message in room.messages("start", follow=False)]


async def remove_node(cluster: Cluster, name: str) -> None:
    """Remove a node, once its last heartbeat is old enough."""

    async def remove() -> bool:
        try:
            async with cluster.connect_as("ada") as ada:
                await ada.admin.remove_node(name)
        except (ConstraintError, UnavailableError) as error:
            if isinstance(error, ConstraintError) and "retry after a few seconds" not in error.message:
                raise
            return False
        return True

    await eventually(remove, timeout=READ_TIMEOUT)


def replace_node(cluster: Cluster, old_name: str, new_name: str) -> ClusterNode:
    """Put a stopped node with its own ports and an empty data directory in another node's place, and return it."""
    old = cluster[old_name]
    spec = replace(free_nodes()[0], name=old_name)  # the old node's certificates suit any port
    new = ClusterNode(cluster.base, [*(node.spec for node in cluster.others(old_name)), spec], spec)
    new.name = new_name
    new.data_dir = cluster.base / new_name
    new.command_prefix = old.command_prefix
    new.env |= {"UNIBUS_NODE_NAME": new_name, "UNIBUS_DATA_DIR": str(new.data_dir)}
    cluster.nodes[cluster.nodes.index(old)] = new
    cluster.retired.append(old)
    return new
