"""Derives the cluster's state from the responses of this node's server. Missing data never counts as healthy."""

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
    """A connected server, with its id (`N…`) in `server` and the measured round-trip time in `rtt`."""

    name: str
    server: str
    rtt: str


def read_peers(answer: Mapping[str, object]) -> tuple[Peer, ...]:
    """Return the servers in a ROUTEZ response.

    Raises:
        BrokerUnavailableError: The response is malformed.
    """
    try:
        routes = _RouteAnswer.model_validate(answer).data.routes
    except ValidationError as error:
        raise BrokerUnavailableError("invalid ROUTEZ response from nats-server") from error
    found = {route.remote_name: Peer(route.remote_name, route.remote_id, route.rtt) for route in routes}
    return tuple(found[name] for name in sorted(found))


def hindrance(routes: Routes, peers: Sequence[Peer], known: int) -> str:
    """Return why the cluster has no quorum, or "" if it has one. `configured_size` includes this server."""
    size, there = max(routes.size, known), len(peers) + 1
    # An isolated leader takes seconds to step down, but its routes close sooner.
    if there < size // 2 + 1:
        return f"waiting for the cluster: {there} of {size} nodes"
    if routes.leader is None:
        return f"waiting for the cluster: its {size} nodes are electing a leader"
    return ""


def unkept(messages: Copies | None) -> str:
    """Return why messages cannot be stored, or "" if they can. `messages` is None if there is no stream."""
    if messages is None:
        return "waiting for the cluster: the message stream does not exist yet"
    if not messages.quorum:
        return f"waiting for the cluster: too few of the {messages.replicas} message replicas are online"
    return ""


def shown(routes: Routes, peers: Sequence[Peer], streams: Mapping[str, Copies]) -> ClusterStatus:
    """Build the cluster's part of `/healthz`. If JetStream described no `streams`, there is no quorum."""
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
