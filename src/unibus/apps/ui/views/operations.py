"""The nodes, the use of storage and the backups."""

from collections.abc import Mapping, Sequence

from pydantic import JsonValue

from unibus.admin import NodeHealth, RoomUsage
from unibus.apps.ui.views import View
from unibus.apps.ui.views.rooms import RetentionView


class NodeView(View):
    """A node, with its health report as the HTTP API defines it, or with the reason why there is none.

    Attributes:
        url: None for a member of the cluster whose address this interface does not know.
        alive: Whether the other nodes receive its heartbeats, or None if no node says so.
    """

    name: str
    url: str | None
    health: dict[str, JsonValue] | None = None
    error: str | None = None
    alive: bool | None = None


class RoomStorageView(View):
    """What a room stores, according to a node. `message_bytes` is None if the node does not know."""

    id: str
    name: str
    message_bytes: int | None
    file_bytes: int
    last_message_at: float | None
    retention: RetentionView


class BackupView(View):
    """A whole server's last backup.

    Attributes:
        at: None before the first.
        shares_disk: Whether it is on the same file system as the server's data.
        problem: Its `title` and `advice`, as under "Needs attention".
        omitted_rooms: The names of the rooms whose messages it leaves out.
        copy_command: Copies all backups to the current directory.
    """

    at: float | None
    bytes: int
    directory: str
    shares_disk: bool
    problem: dict[str, str] | None
    omitted_rooms: list[str]
    copy_command: str


def node_views(results: Sequence[NodeHealth], names: Mapping[str, str]) -> list[NodeView]:
    """Describe every node by name, including the members of the cluster that only the other nodes can name.

    Args:
        results: One for each known URL. A cluster stops advertising the URL of a dead node.
        names: The last known name of each URL's node.
    """
    nodes: dict[str, NodeView] = {}
    for result in results:
        name = names.get(result.url, result.url)
        if result.health:
            nodes[name] = NodeView(name=name, url=result.url, health=result.health.model_dump(mode="json"))
        elif name not in nodes:  # a node can have several URLs
            nodes[name] = NodeView(name=name, url=result.url, error=result.error.message if result.error else None)

    alive = _collect_heartbeats(results)
    missing = sorted(alive.keys() - nodes.keys())
    unnamed = [name for name, node in nodes.items() if name == node.url]
    if len(missing) == len(unnamed) == 1:
        nodes[missing[0]] = nodes.pop(unnamed[0])
    elif len(unnamed) <= len(missing) and not any(alive[name] for name in missing):
        for url in unnamed:  # each belongs to a dead node, but nothing says to which
            del nodes[url]
    for name in missing:
        if name not in nodes:
            nodes[name] = NodeView(name=name, url=next((url for url in names if names[url] == name), None))
    return [nodes[name].model_copy(update={"name": name, "alive": alive.get(name)}) for name in sorted(nodes)]


def _collect_heartbeats(results: Sequence[NodeHealth]) -> dict[str, bool]:
    """Return, for each member of the cluster, whether any node receives its heartbeats."""
    alive: dict[str, bool] = {}
    for result in results:
        if result.health and result.health.cluster:
            for member in result.health.cluster.nodes:
                alive[member.name] = member.alive or alive.get(member.name, False)
    return alive


def room_storage_view(room: RoomUsage) -> RoomStorageView:
    """Describe what a room stores."""
    return RoomStorageView(
        id=room.id,
        name=room.name,
        message_bytes=room.estimated_message_bytes,
        file_bytes=room.blob_bytes,
        last_message_at=room.last_message_at.timestamp() if room.last_message_at else None,
        retention=RetentionView(seconds=room.retention.max_age, bytes=room.retention.max_bytes),
    )
