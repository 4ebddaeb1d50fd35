"""The state of the cluster as one node sees it, from its own server's answers. Pure.

Must never treat a missing answer as a good one: what is unknown is shown as unknown.
"""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass

from pydantic import BaseModel, ValidationError

from unibus.errors import BrokerUnavailableError
from unibus.model.health import ClusterStatus, RouteStatus, StreamStatus
from unibus.model.subjects import STREAM
from unibus.server.broker.process.posture import Routes
from unibus.server.broker.stream.replicas import Copies


class _Route(BaseModel):
    remote_id: str
    remote_name: str
    rtt: str = ""


class _RouteList(BaseModel):
    routes: list[_Route] = []


class _RouteAnswer(BaseModel):
    data: _RouteList


@dataclass(frozen=True, slots=True)
class Peer:
    """Another server that is connected now. `server` is its id (`N…`), `rtt` the measured round-trip time."""

    name: str
    server: str
    rtt: str


def read_peers(answer: Mapping[str, object]) -> tuple[Peer, ...]:
    """The servers in a ROUTEZ answer. Raises BrokerUnavailableError."""
    try:
        routes = _RouteAnswer.model_validate(answer).data.routes
    except ValidationError as error:
        raise BrokerUnavailableError("nats-server's description of its routes is not understood") from error
    found = {route.remote_name: Peer(route.remote_name, route.remote_id, route.rtt) for route in routes}
    return tuple(found[name] for name in sorted(found))


def hindrance(routes: Routes, peers: Sequence[Peer], known: int) -> str:
    """Why the cluster has no quorum, in a few words; empty if it has one.

    `known` is how many servers the operator has configured, including this one.
    """
    size, there = max(routes.size, known), len(peers) + 1
    # A leader that has lost the others takes seconds to notice; its routes end before.
    if there < size // 2 + 1:
        return f"waiting for the cluster: {there} of {size} nodes"
    if routes.leader is None:
        return f"waiting for the cluster: its {size} nodes are choosing a leader"
    return ""


def unkept(messages: Copies | None) -> str:
    """Why messages cannot be stored, in a few words; empty if they can. None means that there is no stream."""
    if messages is None:
        return "waiting for the cluster: it has no stream of messages yet"
    if not messages.quorum:
        return f"waiting for the cluster: too few of the {messages.replicas} nodes that keep the messages are there"
    return ""


def shown(routes: Routes, peers: Sequence[Peer], streams: Mapping[str, Copies]) -> ClusterStatus:
    """The cluster's part of `/healthz`. `streams` are those JetStream described; without any there is no quorum."""
    return ClusterStatus(
        name=routes.cluster,
        size=routes.size,
        leader=routes.leader,
        quorum=bool(streams) and all(copies.quorum for copies in streams.values()),
        ha=STREAM in streams and all(copies.replicas >= 3 for copies in streams.values()),
        route_tls=routes.tls,
        route_tls_not_after=routes.tls_until,
        peers=[RouteStatus(**asdict(peer)) for peer in peers],
        streams={name: StreamStatus(**asdict(copies), quorum=copies.quorum) for name, copies in streams.items()},
    )
