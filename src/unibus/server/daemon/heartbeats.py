"""The heartbeats that cluster nodes send every second, and pure functions that evaluate them.

A node must not serve if its name is taken or its settings differ from its peers': it could admit a member that another
node has removed. A heartbeat never contains a secret or a user's name. Later releases may add members, but never
remove one or change its type.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from statistics import median

from pydantic import BaseModel, ConfigDict, ValidationError

from unibus.crypto.encoding import dump_json
from unibus.model.api.health import HealthReason, NodeStatus
from unibus.model.numbering import MAX_NUMBER

HEARTBEAT_TIMEOUT = 5.0
"""Seconds without a heartbeat after which a node counts as down."""
PROTOCOL = 1
"""The revision of the messages between nodes. A node can join only if this is at least every peer's `min_protocol`."""


class SharedSettings(BaseModel):
    """Settings that must match on all nodes."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    cluster: str | None
    bus_auth: str
    tls: bool
    route_tls: bool


class Heartbeat(BaseModel):
    """A node's heartbeat.

    Attributes:
        instance: A random id for the daemon's process.
        min_protocol: The lowest `protocol` that the node can work with.
        url: The node's public URL.
        serving: Whether the node is ready for clients.
        history_served: Whether the node serves old messages from its replica. None if unknown.
        data_loss: Whether the node has found that the cluster has lost messages or records.
        lost_until: With `data_loss` or unrepaired damage, a frame number after which nothing is missing, if known.
        now: The node's clock, in Unix seconds.
        receiving_from: The peers whose route to the node works, or None if the node cannot tell.
        space: The free and the reserved bytes of the node's fullest disk.
        disk_size: The size of the node's fullest disk, in bytes.
    """

    model_config = ConfigDict(frozen=True, extra="ignore")

    instance: str
    version: str
    settings: SharedSettings
    protocol: int = PROTOCOL
    min_protocol: int = 1
    url: str | None = None
    draining: bool = False
    serving: bool = False
    history_served: bool | None = None
    data_loss: bool = False
    lost_until: int | None = None
    now: float = 0.0
    receiving_from: tuple[str, ...] | None = None
    space: tuple[int, int] | None = None
    disk_size: int | None = None

    def encode(self) -> bytes:
        """Serialize to JSON."""
        return dump_json(self.model_dump())


@dataclass(frozen=True, slots=True)
class PeerState:
    """A node's latest heartbeat.

    Attributes:
        name: The node's name.
        age: Seconds since the heartbeat.
        heartbeat: The heartbeat's contents, or None if they could not be parsed.
        clock_offset: Seconds by which the node's clock was ahead of the clock that timestamped the heartbeat.
        received: False if the heartbeat was only found in the store, so that `age` depends on a nats-server's clock.
    """

    name: str
    age: float
    heartbeat: Heartbeat | None
    clock_offset: float
    received: bool

    @property
    def alive(self) -> bool:
        """Whether the heartbeat is known to be recent."""
        return self.received and self.age <= HEARTBEAT_TIMEOUT


def parse_heartbeats(heartbeats: Mapping[str, tuple[bytes, float, bool]], now: float) -> list[PeerState]:
    """Parse each node's (payload, timestamp, received) triple, sorted by name. `now` is on the timestamps' clock."""
    states = []
    for name, (value, timestamp, received) in sorted(heartbeats.items()):
        heartbeat = _decode(value)
        clock_offset = heartbeat.now - timestamp if heartbeat else 0.0
        states.append(PeerState(name, max(0.0, now - timestamp), heartbeat, clock_offset, received=received))
    return states


def clock_skew(states: Sequence[PeerState], own_name: str) -> float:
    """Return the seconds by which this node's clock is ahead of the live nodes' median; negative if behind."""
    offsets = {node.name: node.clock_offset for node in states if node.alive and node.heartbeat is not None}
    return offsets[own_name] - median(offsets.values()) if own_name in offsets else 0.0


def find_name_conflict(states: Sequence[PeerState], own_name: str, instance: str) -> str | None:
    """Return an error message if another process uses this node's name.

    Only the newest heartbeat per name is kept. This process keeps sending heartbeats, so a newer heartbeat from
    another process shows that the other process is still running.
    """
    for node in states:
        if node.name == own_name and node.heartbeat is not None and node.heartbeat.instance != instance:
            return f"another node of this cluster is called {own_name}: set a unique --node-name"
    return None


def find_settings_conflict(states: Sequence[PeerState], own_name: str, settings: SharedSettings) -> str | None:
    """Return an error message if a live peer has different settings or needs a newer protocol."""
    for node in states:
        if node.name == own_name or not node.alive or node.heartbeat is None:
            continue
        if node.heartbeat.min_protocol > PROTOCOL:
            version = node.heartbeat.version
            return f"{node.name} runs a newer unibus ({version}) that cannot work with this one: upgrade this node"
        theirs = node.heartbeat.settings.model_dump()
        ours = settings.model_dump()
        for name, value in ours.items():
            if theirs[name] != value:
                setting = name.replace("_", " ")
                local = _format_setting(value)
                remote = _format_setting(theirs[name])
                return f"{setting} is {local} here and {remote} on {node.name}: they must match"
    return None


def describe_broken_links(states: Sequence[PeerState]) -> list[str]:
    """Describe each direction in which one live node does not receive from another."""
    return [
        f"{receiver.name} receives nothing from {sender}: check the network between them"
        for receiver in states
        for sender in _list_silent_peers(receiver, states)
    ]


def _list_silent_peers(receiver: PeerState, states: Sequence[PeerState]) -> list[str]:
    senders = receiver.heartbeat.receiving_from if receiver.alive and receiver.heartbeat else None
    if senders is None:
        return []
    return [node.name for node in states if _is_polling(node) and node.name not in (*senders, receiver.name)]


def _is_polling(node: PeerState) -> bool:
    """Return whether every peer should have had a poll from `node`. A node that is starting or stopping sends none."""
    heartbeat = node.heartbeat
    return node.alive and heartbeat is not None and heartbeat.receiving_from is not None and not heartbeat.draining


def find_peer_problems(states: Sequence[PeerState], own_name: str, removed: Collection[str]) -> list[HealthReason]:
    """Return the problems that concern one node but do not keep the cluster from being in sync."""
    problems = []
    for node in states:
        name = node.name
        if name in removed:
            advice = "it is removed again once all other nodes are healthy; if it keeps running then, switch it off"
            problems.append(HealthReason(f"{name} was removed, but has returned: {advice}", "node-removed"))
        if name != own_name and node.heartbeat is not None and node.heartbeat.data_loss:
            advice = f"run `unibus cluster posture`, and follow the advice of {name}"
            text = f"{name} reports that the cluster has lost acknowledged data: {advice}"
            problems.append(HealthReason(text, "peer-data-loss"))
    return problems


def list_peer_losses(states: Sequence[PeerState], own_name: str) -> list[int]:
    """Return, for each other node that reports a loss, the frame number up to which frames may be missing."""
    heartbeats = [node.heartbeat for node in states if node.name != own_name and node.heartbeat is not None]
    ends = [heartbeat.lost_until for heartbeat in heartbeats if heartbeat.data_loss or heartbeat.lost_until is not None]
    return [MAX_NUMBER if end is None else end for end in ends]


def node_statuses(states: Sequence[PeerState]) -> list[NodeStatus]:
    """Convert peer states for `/healthz`."""
    return [
        NodeStatus(
            name=node.name,
            alive=node.alive,
            last_seen_seconds=round(node.age, 1),
            version=node.heartbeat.version if node.heartbeat else None,
            draining=node.heartbeat.draining if node.heartbeat else None,
            advertised=bool(node.heartbeat.url) if node.heartbeat else None,
            serving=_is_serving(node),
            history_served=node.heartbeat.history_served if node.heartbeat else None,
            silent_peers=_list_silent_peers(node, states),
        )
        for node in states
    ]


def _is_serving(node: PeerState) -> bool | None:
    if not node.alive:
        return False
    return node.heartbeat.serving if node.heartbeat else None


def public_urls(states: Sequence[PeerState]) -> list[str]:
    """Return the public URLs of the live nodes that are not draining."""
    unique_urls = {
        node.heartbeat.url
        for node in states
        if node.alive and node.heartbeat and node.heartbeat.url and not node.heartbeat.draining
    }
    return sorted(unique_urls)


def _decode(value: bytes) -> Heartbeat | None:
    try:
        return Heartbeat.model_validate_json(value)
    except ValidationError:
        return None


def _format_setting(value: object) -> str:
    return {True: "on", False: "off", None: "none"}[value] if value is None or isinstance(value, bool) else str(value)
