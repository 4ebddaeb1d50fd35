"""Rebuilds a node's replicas with JetStream's membership changes: the node leaves its streams, then rejoins them.

JetStream removes a peer from a single stream only if a spare node can take over, so all streams are rebuilt together.
"""

import asyncio
from collections.abc import Sequence

from unibus._errors import BrokerUnavailableError
from unibus.server.broker.scrub.inspection import StreamPlacement, describe, inspect
from unibus.server.broker.system_connections import SystemConnections

_SETTLE_DELAY = 0.5
"""Seconds for a leader or membership change to show in STREAM.INFO. JetStream responds before applying the change."""


async def transfer_leadership(conns: SystemConnections, stream: StreamPlacement, node: str) -> None:
    """Ask the stream's leader to hand over to `node`."""
    if stream.cluster.leader != node:
        await conns.js.request(f"STREAM.LEADER.STEPDOWN.{stream.name}", {"placement": {"preferred": node}})
        await asyncio.sleep(_SETTLE_DELAY)


async def evacuate(conns: SystemConnections, streams: Sequence[StreamPlacement], node: str) -> None:
    """Discard the replicas on `node`, after confirming that an intact replica elsewhere leads each stream.

    The caller must ensure that no other node is evacuated at the same time.

    Raises:
        BrokerUnavailableError: An intact replica could not be confirmed, or JetStream rejected the request.
    """
    for stream in streams:
        if stream.under_replicated or stream.cluster.desired is not None:
            raise BrokerUnavailableError(
                f"stream {stream.name} does not have all its replicas: check that every node is running"
            )
    sources = {}
    for stream in streams:
        if node in stream.members:
            sources[stream.name] = await _find_intact(conns, stream, node)
            await transfer_leadership(conns, stream, sources[stream.name])  # new replicas copy the leader
    for name, source in sources.items():
        current = await describe(conns, name, node)
        if current is None or current.cluster.leader != source:
            raise BrokerUnavailableError(f"stream {name} is changing its leader; the rebuild will be retried")
    await conns.system_js.request("SERVER.EVACUATE", {"peer": node})
    await asyncio.sleep(_SETTLE_DELAY)


async def rejoin(conns: SystemConnections, stream: StreamPlacement, cluster: str) -> None:
    """Bring an under-replicated stream back to its configured number of replicas.

    JetStream adds an evacuated node back only when it chooses the stream's nodes again, which it does when the
    `placement` setting changes. So a placement is set and removed again, after clearing any placement that an
    interrupted attempt left.
    """
    for placement in (None, {"cluster": cluster}, None):
        config = await conns.js.stream_config(stream.name)
        if config is not None:
            await conns.js.update_stream({**config, "placement": placement})


async def _find_intact(conns: SystemConnections, stream: StreamPlacement, excluded: str) -> str:
    """Return a node other than `excluded` whose replica has every message that any replica has, even on `excluded`."""
    reasons = []
    for candidate in (member for member in stream.members if member != excluded):
        try:
            result = await inspect(conns, stream, candidate)
        except BrokerUnavailableError as error:
            reasons.append(error.message)
            continue
        if result.intact:
            return candidate
        reasons.append(f"{candidate}: {result}")
    raise BrokerUnavailableError(f"no other replica of {stream.name} is confirmed intact ({'; '.join(reasons)})")
