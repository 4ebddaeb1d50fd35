"""Stores frames the way a dishonest server could, bypassing the ingest service and its deduplication."""

from unibus.model.subjects import room_messages
from unibus.server.daemon.node import Node


async def inject_frame(node: Node, room: str, sender: str, frame: bytes) -> int:
    """Publish `frame` directly to JetStream and return its sequence."""
    core = await node.broker.supervisor.connect()
    try:
        return (await core.jetstream().publish(room_messages(room, sender), frame)).seq
    finally:
        await core.close()
