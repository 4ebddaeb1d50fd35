"""Moves the consumer of a reader who has missed nothing to the end of the stream.

To create a consumer, nats-server reads from the consumer's start to the nearer end of the store, and stores nothing
meanwhile. The last frame of a quiet room can be anywhere in the store.

The end of the stream is always fetched before the room's last frame, so a frame that arrives meanwhile is delivered.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from unibus._errors import BrokerUnavailableError
from unibus.model.subjects import STREAM
from unibus.server.broker.cluster import view
from unibus.server.broker.consumers.seek import has_frames_after
from unibus.server.broker.indexes.loading_gate import LoadingGate
from unibus.server.broker.scrub.inspection import describe
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.raftz import fetch_group
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

MIN_CLUSTER_SKIP_BYTES = 64 << 20
"""A cluster skips nothing less, because a node that does not respond delays the reader by a timeout."""


@dataclass(frozen=True, slots=True)
class IdleReaders:
    """`check_leader` raises if the stream leader's replica may be damaged."""

    conns: SystemConnections
    options: BrokerOptions
    check_leader: Callable[[], Awaitable[None]]
    loading_gate: LoadingGate

    async def skip_ahead(self, room: str, after: int, state: StreamState) -> int:
        """Return `after`, or a later sequence if `room` certainly has no frame up to that sequence."""
        if not state.first <= after < state.last:
            return after
        if not await self.loading_gate.can_find_last(room):
            return after
        if self.options.is_standalone:
            return after if await has_frames_after(self.conns, room, after) else state.last
        later_bytes = state.bytes * (state.last - after) / (state.last - state.first + 1)
        if self.options.cluster is None or later_bytes < MIN_CLUSTER_SKIP_BYTES:
            return after  # an external nats-server may belong to a cluster that this node cannot inspect
        try:
            return await self._skip_in_cluster(room, after)
        except BrokerUnavailableError:
            return after

    async def _skip_in_cluster(self, room: str, after: int) -> int:
        """Skip only if one leader reports both the end of the stream and the room's last frame.

        A deposed leader could report an old frame as the room's last. A Raft term has at most one leader, so every
        connected replica must be in the same term, both before and after the two requests.
        """
        await self.check_leader()
        terms = await self._fetch_terms()
        if len(set(terms.values())) > 1:
            return after
        end = (await rooms_stream.fetch_state(self.conns)).last
        if end <= after or await has_frames_after(self.conns, room, after):
            return after
        return end if await self._fetch_terms() == terms else after

    async def _fetch_terms(self) -> dict[str, int]:
        """Return the Raft term of each connected replica, by node. A stream with one replica has no terms."""
        stream = await describe(self.conns, STREAM, self.options.node)
        group = stream.cluster.raft_group if stream else ""
        routes = await self.conns.request_system(f"{self.conns.server_id}.ROUTEZ")
        nodes = [self.options.node, *(peer.name for peer in view.parse_peers(routes))]
        reports = await fetch_group(self.conns, nodes, group)
        return {node: report.term for node, report in reports.items()}
