"""The heartbeats that cluster nodes publish every second, and pure functions that evaluate them.

A node must not serve if its name is taken or its settings differ from its peers': it could admit a member that another
node has removed. A heartbeat never contains a secret or a user's name.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import median

from pydantic import BaseModel, ConfigDict, ValidationError

from unibus.crypto.encoding import dump_json
from unibus.model.health import NodeStatus

ALIVE = 5.0
"""Seconds without a heartbeat after which a node counts as down."""


class Rules(BaseModel):
    """Settings that must match on all nodes. `protocol` changes when two versions cannot run together."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    protocol: int = 1
    cluster: str | None
    bus_auth: str
    tls: bool
    route_tls: bool


class Beat(BaseModel):
    """A node's heartbeat.

    `instance` is a random id for the process, `url` its public URL, and `now` its clock in Unix seconds.
    """

    model_config = ConfigDict(frozen=True, extra="ignore")

    instance: str
    version: str
    rules: Rules
    url: str | None = None
    draining: bool = False
    now: float = 0.0

    def encoded(self) -> bytes:
        """Serialize to JSON."""
        return dump_json(self.model_dump())


@dataclass(frozen=True, slots=True)
class Heard:
    """A node's latest heartbeat.

    Attributes:
        name: The node's name.
        age: Seconds since the heartbeat, by the cluster's clock.
        heartbeat: Its contents, or None if it could not be parsed.
        clock_offset: Seconds by which the node's clock was ahead of the cluster's.
    """

    name: str
    ago: float
    beat: Beat | None
    ahead: float = 0.0

    @property
    def alive(self) -> bool:
        """Whether the heartbeat is recent."""
        return self.ago <= ALIVE


def hear(told: Mapping[str, tuple[bytes, float]], now: float) -> list[Heard]:
    """Parse each node's (payload, timestamp) pair, sorted by name. `now` is on the timestamps' clock."""
    found = []
    for name, (value, at) in sorted(told.items()):
        beat = _read(value)
        found.append(Heard(name, max(0.0, now - at), beat, beat.now - at if beat else 0.0))
    return found


def clock_off(heard: Sequence[Heard], own: str) -> float:
    """Return the seconds by which this node's clock is ahead of the live nodes' median; negative if behind."""
    clocks = {node.name: node.ahead for node in heard if node.alive and node.beat is not None}
    return clocks[own] - median(clocks.values()) if own in clocks else 0.0


def namesake(heard: Sequence[Heard], own: str, instance: str) -> str | None:
    """Return an error message if another process uses this node's name.

    Only the newest heartbeat per name is stored. If it is from another instance although this one is publishing too,
    that instance is running.
    """
    for node in heard:
        if node.name == own and node.beat is not None and node.beat.instance != instance:
            return f"another node of this cluster is called {own}: set a unique --node-name"
    return None


def disagreement(heard: Sequence[Heard], own: str, rules: Rules) -> str | None:
    """Return an error message if a live peer has different settings."""
    for node in heard:
        if node.name == own or not node.alive or node.beat is None:
            continue
        theirs, ours = node.beat.rules.model_dump(), rules.model_dump()
        for name, value in ours.items():
            if theirs[name] != value:
                what = name.replace("_", " ")
                return f"{what} is {_word(value)} here and {_word(theirs[name])} on {node.name}: they must match"
    return None


def shown(heard: Sequence[Heard]) -> list[NodeStatus]:
    """Convert peer states for `/healthz`."""
    return [
        NodeStatus(
            name=node.name,
            alive=node.alive,
            last_seen_seconds=round(node.ago, 1),
            version=node.beat.version if node.beat else None,
            draining=node.beat.draining if node.beat else None,
        )
        for node in heard
    ]


def urls(heard: Sequence[Heard]) -> list[str]:
    """Return the public URLs of the live nodes that are not draining."""
    found = {node.beat.url for node in heard if node.alive and node.beat and node.beat.url and not node.beat.draining}
    return sorted(found)


def _read(value: bytes) -> Beat | None:
    try:
        return Beat.model_validate_json(value)
    except ValidationError:
        return None


def _word(value: object) -> str:
    return {True: "on", False: "off", None: "none"}[value] if value is None or isinstance(value, bool) else str(value)
