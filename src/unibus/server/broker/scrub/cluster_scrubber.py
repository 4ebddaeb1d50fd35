"""Scrubs a cluster node's replicas, keeps readers off damaged ones, and has them rebuilt.

A replica becomes intact only by comparison with every other replica. `HistoryGate` decides whether the messages
replica is served before that.
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import override

from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import wait_first
from unibus.model.api.health import HealthReason, HistoryStatus
from unibus.model.subjects import STREAM
from unibus.server.broker.cluster.monitor import ClusterMonitor
from unibus.server.broker.consumers.listing import delete_consumers, list_consumers
from unibus.server.broker.context import SessionContext
from unibus.server.broker.scrub import rebuild
from unibus.server.broker.scrub.history_gate import HistoryGate
from unibus.server.broker.scrub.inspection import Inspection, StreamPlacement
from unibus.server.broker.scrub.padding import BlockPadder
from unibus.server.broker.scrub.reports import ReplicaReports
from unibus.server.broker.scrub.scrubber import Scrubber
from unibus.server.broker.stream.read_gate import ReadGate
from unibus.server.broker.system_connections import SystemConnections

_POLL_INTERVAL = 1.0
_MEMBERSHIP_INTERVAL = 5.0
_IDLE_POLL_DELAY = 4.0
_IDLE_MEMBERSHIP_DELAY = 60.0
_REJOINING = "it is rejoining its stream, which takes five minutes if a node of this name was just removed"


class ClusterScrubber(Scrubber):
    """Verifies and repairs the replicas of one node of a cluster. `history` receives the results for the messages."""

    def __init__(
        self,
        context: SessionContext,
        conns: SystemConnections,
        reports: ReplicaReports,
        read_gate: ReadGate,
        stored_bytes: Callable[[], int],
        cluster: ClusterMonitor,
        history: HistoryGate,
    ) -> None:
        super().__init__(context, conns, reports, read_gate, stored_bytes)
        self._cluster = cluster
        self._history = history
        self._awaits_peer = False
        self.padder = BlockPadder(self._conns, None)

    @property
    @override
    def problems(self) -> list[HealthReason]:
        return [*super().problems, *self._history.problems]

    @override
    async def run(self) -> None:
        """Scrub and exchange status reports until cancelled."""
        await self._reports.listen(self._wake.set)
        await wait_first(self._poll_peers(), self._watch_membership(), self._history.run(), self._scrub_after_loading())

    async def _scrub_after_loading(self) -> None:
        while self._history.is_loading:  # noqa: ASYNC110 - the scrub would only slow down the loading
            await asyncio.sleep(_POLL_INTERVAL)
        await self._scrub_periodically()

    @override
    def _begin_round(self) -> None:
        super()._begin_round()
        self._awaits_peer = False

    @override
    async def _scrub_stream(self, name: str, stream: StreamPlacement | None) -> bool:
        if stream is not None and name == STREAM and self._awaits_peer and stream.offline:
            return False  # reading a large replica again would change nothing
        has_replica = stream is not None and self._node in stream.members
        if stream is not None and not has_replica and stream.under_replicated:
            self._reports.set_state(name, "rebuilding", _REJOINING)
            if stream.cluster.desired is None:
                await rebuild.rejoin(self._conns, stream, self._cluster.name)
            return False
        if name == STREAM and not has_replica:
            self._history.withhold()  # a replica that this node gets later must be compared again
        return await super()._scrub_stream(name, stream)

    @override
    async def _inspect_local(self, stream: StreamPlacement) -> Inspection:
        """Inspect a local replica, and tell the gate the progress."""
        done = 0

        def on_read(frames: int) -> None:
            nonlocal done
            done += frames
            if stream.name == STREAM:
                total = max(done, stream.state.messages)
                self._history.verifying = HistoryStatus(stage="verifying", done=done, total=total)

        try:
            return await self._inspect_replica(stream, on_read)
        finally:
            self._history.verifying = None

    @override
    def _record_message_loss(self) -> None:
        super()._record_message_loss()
        self._history.withhold()

    @override
    async def _record_message_scrub(self, stream: StreamPlacement, result: Inspection) -> None:
        if result.intact:
            self._loss_detector.replica_damaged = False
        await self._history.record_scrub(stream, result)
        self._awaits_peer = self._history.is_large and self._reports.local.readable and not result.intact

    @override
    async def _report_damage(self, stream: StreamPlacement, result: Inspection) -> None:
        await super()._report_damage(stream, result)
        await self._isolate(stream)

    async def _isolate(self, stream: StreamPlacement) -> None:
        """Move leadership and open consumers away from the local replica."""
        alternatives = self._reports.list_alternatives(stream, self._node)
        if not alternatives:
            return
        reachable = [node for node in alternatives if node in self._reports.peers]
        if stream.cluster.leader == self._node and reachable:
            await rebuild.transfer_leadership(self._conns, stream, reachable[0])
        if stream.name == STREAM:
            all_consumers, _ = await list_consumers(self._conns)
            readers = [consumer for consumer in all_consumers if consumer.config.deliver_subject]
            local = [reader.name for reader in readers if reader.cluster.get("leader") == self._node]
            await delete_consumers(self._conns, local)

    @override
    async def _rebuild(self) -> bool:
        # Raise the flag before reading the others' flags: two nodes may both back off, but never both proceed.
        self._reports.local.evacuating = True
        try:
            await self._check_can_rebuild()
            streams = await self._fetch_streams()
            await rebuild.evacuate(self._conns, streams, self._node)
        except BrokerUnavailableError as error:
            self._rebuild_error = f"the replicas on {self._node} cannot be rebuilt yet: {error.message}"
            self._log.warning("replica rebuild postponed", reason=error.message)
            return False
        else:
            self._rebuild_error = ""
            for stream in streams:
                self._reports.set_state(stream.name, "rebuilding")
            return True
        finally:
            self._reports.local.evacuating = False

    async def _check_can_rebuild(self) -> None:
        streams = await self._fetch_streams()
        for stream in streams:
            if not self._reports.list_alternatives(stream, self._node):
                raise BrokerUnavailableError(f"no other replica of {stream.name} is intact: restore a backup")
        for node in {member for stream in streams for member in stream.members} - {self._node}:
            report = await self._reports.fetch(node)
            if report is None:
                raise BrokerUnavailableError(f"{node} does not respond: start that node")
            if report.evacuating or any(status.state == "rebuilding" for status in report.replicas.values()):
                raise BrokerUnavailableError(f"waiting for {node} to rebuild first")

    async def _watch_membership(self) -> None:
        """Scrub early when this node has gained a replica, or has left a stream and must rejoin it."""
        while True:
            await asyncio.sleep(_MEMBERSHIP_INTERVAL)
            await self._cluster.wait_active(_IDLE_MEMBERSHIP_DELAY)
            with contextlib.suppress(BrokerUnavailableError):
                for stream in await self._fetch_streams():
                    state = self._reports.state(stream.name)
                    member = self._node in stream.members
                    joined = member and state is None
                    left = not member and stream.under_replicated and state != "rebuilding"
                    if joined or left:
                        self._wake.set()

    async def _poll_peers(self) -> None:
        while True:
            reports = {peer: report for peer in self._cluster.peers if (report := await self._reports.fetch(peer))}
            if self._unfinished_since is not None and reports.keys() - self._reports.peers.keys():
                self._unfinished_since = None  # the returning peer may be what was missing
                self._wake.set()
            self._reports.peers = reports
            await asyncio.sleep(_POLL_INTERVAL)
            if all(status.state == "intact" for status in self._reports.replicas):
                await self._cluster.wait_active(_IDLE_POLL_DELAY)
