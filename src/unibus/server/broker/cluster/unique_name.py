"""Stops a node from joining a cluster under another node's name: the two would share one Raft vote.

Two nats-servers with the same name refuse to connect to each other, so a node asks its peers for their routes (ROUTEZ).
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Sequence

from pydantic import BaseModel

from unibus._errors import BrokerUnavailableError, StartupError
from unibus.server.broker.system_connections import SystemConnections

POLL_INTERVAL = 0.5
_LIVE_SAMPLES = 4
"""A route counts as alive once its message counter has shown this many values. A route's mere existence proves nothing:
after a power failure, peers keep this node's own dead routes for 20 s.
"""


class Route(BaseModel):
    """One route connection. A nats-server assigns `rid` in ascending order."""

    rid: int
    remote_id: str
    remote_name: str
    in_msgs: int


class _Routez(BaseModel):
    routes: list[Route] = []


def select_older_duplicates(routes: Sequence[Route], server_id: str, name: str) -> list[Route]:
    """Select a peer's routes to other nats-servers called `name` that connected before `server_id` did."""
    own_route_ids = [route.rid for route in routes if route.remote_id == server_id]
    return [route for route in routes if route.remote_name == name and all(route.rid < rid for rid in own_route_ids)]


async def ensure_unique_name(conns: SystemConnections, server_id: str, name: str) -> None:
    """Wait until the connected peers confirm that no other node had this name first.

    Args:
        conns: The daemon's connections to its nats-server.
        server_id: That nats-server's id (`N…`).
        name: This node's name.

    Raises:
        StartupError: Another running node has the name.
    """
    message_counts: defaultdict[tuple[str, int], set[int]] = defaultdict(set)
    while True:
        await asyncio.sleep(POLL_INTERVAL)
        with contextlib.suppress(BrokerUnavailableError):  # a peer is slow or has just left: retry
            peers = {route.remote_id for route in await _read_routes(conns, server_id)}
            unique = bool(peers)
            for peer in peers:
                for route in select_older_duplicates(await _read_routes(conns, peer), server_id, name):
                    unique = False
                    message_counts[peer, route.rid].add(route.in_msgs)
            if unique:
                return
        if any(len(counts) >= _LIVE_SAMPLES for counts in message_counts.values()):
            raise StartupError(f"the cluster has a node called {name} already: choose another name with --node-name")


async def _read_routes(conns: SystemConnections, server_id: str) -> list[Route]:
    return (await conns.query(_Routez, f"{server_id}.ROUTEZ")).routes
