"""Derives the cluster's state from the responses of this node's nats-server. Missing data never counts as healthy."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass

from pydantic import BaseModel, ValidationError

from unibus._errors import BrokerUnavailableError
from unibus.model.api.health import ClusterStatus, RouteStatus, StreamStatus
from unibus.model.subjects import STREAM
from unibus.server.broker.process.status import NatsClusterStatus
from unibus.server.broker.stream.replicas import ReplicationState


class _Route(BaseModel):
    remote_id: str
    remote_name: str
    rtt: str = ""


class _RouteList(BaseModel):
    routes: list[_Route] = []


class _RoutezResponse(BaseModel):
    data: _RouteList


@dataclass(frozen=True, slots=True)
class RoutePeer:
    """A connected node, with its `server_id` (`N…`) in `server` and the measured round-trip time in `rtt`."""

    name: str
    server: str
    rtt: str


def parse_peers(response: Mapping[str, object]) -> tuple[RoutePeer, ...]:
    """Return the connected nodes in a ROUTEZ response.

    Raises:
        BrokerUnavailableError: The response is malformed.
    """
    try:
        routes = _RoutezResponse.model_validate(response).data.routes
    except ValidationError as error:
        raise BrokerUnavailableError("invalid ROUTEZ response from nats-server") from error
    peers = {route.remote_name: RoutePeer(route.remote_name, route.remote_id, route.rtt) for route in routes}
    return tuple(peers[name] for name in sorted(peers))


def find_quorum_problem(routes: NatsClusterStatus, peers: Sequence[RoutePeer], configured_size: int) -> str:
    """Return why the cluster has no quorum, or "" if it has one. `configured_size` includes this node."""
    size = max(routes.size, configured_size)
    online = len(peers) + 1
    # An isolated leader takes seconds to step down, but its routes close sooner.
    if online < size // 2 + 1:
        return f"waiting for the cluster: {online} of {size} nodes"
    if routes.leader is None:
        return f"waiting for the cluster: its {size} nodes are electing a leader"
    return ""


def find_stream_problem(messages: ReplicationState | None) -> str:
    """Return why messages cannot be stored, or "" if they can. `messages` is None if there is no stream."""
    if messages is None:
        return "waiting for the cluster: the message stream does not exist yet"
    if not messages.quorum:
        return f"waiting for the cluster: too few of the {messages.replicas} message replicas are online"
    return ""


def build_status(
    routes: NatsClusterStatus,
    peers: Sequence[RoutePeer],
    streams: Mapping[str, ReplicationState],
    *,
    moving: bool = False,
    voter_ids: frozenset[str] | None = None,
) -> ClusterStatus:
    """Build the cluster's part of `/healthz`. If JetStream described no `streams`, there is no quorum.

    `moving` means that replicas are still being added or removed. Losing a node then can cost the quorum.
    """
    return ClusterStatus(
        name=routes.cluster,
        size=routes.size,
        voter_ids=voter_ids,
        leader=routes.leader,
        quorum=bool(streams) and all(state.quorum for state in streams.values()),
        ha=STREAM in streams and not moving and all(state.replicas >= 3 for state in streams.values()),
        route_tls=routes.tls,
        route_tls_not_after=routes.tls_not_after,
        peers=[RouteStatus(**asdict(peer)) for peer in peers],
        streams={name: StreamStatus(**asdict(state), quorum=state.quorum) for name, state in streams.items()},
    )
