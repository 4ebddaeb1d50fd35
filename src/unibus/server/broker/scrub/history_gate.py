"""Withholds a cluster node's messages replica that may lack frames, and serves an unverified one as early as is safe.

A replica becomes intact only by a scrub that compares it with every other replica. That is impossible while a node is
down, and takes many minutes for a large replica. The gate gathers the weaker evidence on which `serving` decides
meanwhile: a scrub without some peers, or the counts of a replica whose blocks are all loaded.
"""

import asyncio
import contextlib
import time

from structlog.typing import FilteringBoundLogger

from unibus._errors import BrokerUnavailableError
from unibus.model.api.health import HealthReason, HistoryStatus
from unibus.model.subjects import STREAM
from unibus.server.broker.indexes.keeper import IndexKeeper
from unibus.server.broker.process import binary
from unibus.server.broker.scrub import rebuild
from unibus.server.broker.scrub.inspection import (
    LARGE_REPLICA_BYTES,
    Inspection,
    StreamPlacement,
    compare_counts,
    describe,
)
from unibus.server.broker.scrub.reports import ReplicaReports
from unibus.server.broker.scrub.serving import Comparison, Evidence, Serving, decide_serving
from unibus.server.broker.stream.jsz import fetch_jsz
from unibus.server.broker.stream.loss import LossDetector
from unibus.server.broker.system_connections import SystemConnections

UNCONFIRMED = (
    "history is served, but is unconfirmed until it has been compared with a missing node's replica: "
    "start that node, or run `unibus cluster remove` if the node is gone for good"
)
_POLL_INTERVAL = 1.0


class HistoryGate:
    """Decides whether this node's messages replica is served, for the length of a session.

    Args:
        conns: The daemon's connections to nats-server.
        reports: Publishes the decision to the other nodes.
        loss_detector: Remembers across restarts whether the replica is suspect or damaged.
        keeper: Loads the blocks of the replica.
        log: Receives changes of status.

    Attributes:
        verifying: The progress of the scrub that is reading the replica, if there is one.
    """

    def __init__(
        self,
        conns: SystemConnections,
        reports: ReplicaReports,
        loss_detector: LossDetector,
        keeper: IndexKeeper,
        log: FilteringBoundLogger,
    ) -> None:
        self._conns = conns
        self._reports = reports
        self._node = reports.node
        self._loss_detector = loss_detector
        self._keeper = keeper
        self._log = log
        self._last_scrub: Comparison | None = None
        self._first_match_at: float | None = None
        self._copying: HistoryStatus | None = None
        self.verifying: HistoryStatus | None = None

    @property
    def status(self) -> HistoryStatus:
        """Whether the replica is served, or else the progress towards that."""
        if self._reports.local.readable:
            return HistoryStatus(served=True, unconfirmed=self._reports.local.unconfirmed)
        loading = None
        if self.is_loading:
            total = self._keeper.total_bytes
            loading = HistoryStatus(stage="loading", done=total - self._keeper.unloaded_bytes, total=total)
        return self.verifying or self._copying or loading or HistoryStatus()

    @property
    def problems(self) -> list[HealthReason]:
        """Reasons for `/healthz` to report this node as degraded."""
        if self._is_withheld:
            replica = self._reports.local.replicas[STREAM]
            return [HealthReason(str(replica), "data-damaged" if replica.damaged else None)]
        return [HealthReason(UNCONFIRMED, "history-unconfirmed")] if self._reports.local.unconfirmed else []

    @property
    def is_large(self) -> bool:
        """Whether the replica is so large that it is served before its scrub."""
        return self._keeper.is_needed

    @property
    def is_loading(self) -> bool:
        """Whether the keeper is still loading a large replica."""
        keeper = self._keeper
        return keeper.is_needed and keeper.unloaded_bytes > 0 and not keeper.problem

    @property
    def _is_withheld(self) -> bool:
        return self._reports.state(STREAM) == "unverified" and not self._reports.local.readable

    def withhold(self) -> None:
        """Stop serving the replica, and forget the comparisons that allowed serving it."""
        self._reports.local.matches_reachable = False
        self._reports.local.unconfirmed = False
        self._last_scrub = None
        self._first_match_at = None

    async def record_scrub(self, stream: StreamPlacement, result: Inspection) -> None:
        """Act on a scrub of the replica that has found no loss."""
        compared = frozenset(stream.members) - {self._node, *result.unreachable}
        self._last_scrub = Comparison(compared=compared, matching=compared, is_scrub=True)
        await self._decide(stream, self._last_scrub)

    async def run(self) -> None:
        """Until cancelled, look for new evidence whenever the replica is withheld or unconfirmed."""
        while True:
            await asyncio.sleep(_POLL_INTERVAL)
            if not self._reports.local.readable or self._reports.local.unconfirmed:
                with contextlib.suppress(BrokerUnavailableError):  # the scrub reports why
                    stream = await describe(self._conns, STREAM, self._node)
                    if stream is not None and self._node in stream.members:
                        await self._poll(stream)

    async def _poll(self, stream: StreamPlacement) -> None:
        if self._last_scrub is not None:  # the wait may have ended, or the missing node may have been removed
            await self._decide(stream, self._last_scrub)
        if not self.is_large:
            return
        await self._track_copying(stream)
        may_confirm = self._reports.local.unconfirmed and not stream.offline
        if (self._is_withheld or may_confirm) and (counts := await self._compare_counts(stream)):
            await self._decide(stream, counts)
        await self._hand_over_lead(stream)

    async def _compare_counts(self, stream: StreamPlacement) -> Comparison | None:
        """Return None until every block is loaded, because nats-server counts a damaged block as whole until then."""
        keeper = self._keeper
        if keeper.unloaded_bytes or keeper.problem:
            return None
        counts = await compare_counts(self._conns, stream, self._node)
        return Comparison(
            compared=frozenset(stream.members) - {self._node, *counts.unreachable},
            matching=frozenset(counts.equal),
            is_scrub=False,
            is_short=counts.shortfall > 0,
            has_blank_block=await keeper.has_blank_block(),
            is_version_untested=not binary.is_tested(self._conns.core.server_info["version"]),
        )

    async def _decide(self, stream: StreamPlacement, comparison: Comparison) -> None:
        """Serve the replica if the evidence allows that. Only a scrub that finds a loss takes a decision back."""
        serving = decide_serving(await self._gather_evidence(stream, comparison))
        if serving is Serving.WITHHELD:
            return
        if self._is_withheld and not comparison.is_scrub:
            self._reports.set_state(STREAM, "unverified", "it is served, because it counts as many frames as its peers")
        unconfirmed = serving is Serving.UNCONFIRMED
        if unconfirmed and not self._reports.local.unconfirmed:
            self._log.warning("serving unconfirmed history", reason=UNCONFIRMED)
        self._reports.local.matches_reachable = True
        self._reports.local.unconfirmed = unconfirmed
        self._loss_detector.replica_suspect = unconfirmed  # a restart must not confirm the history

    async def _gather_evidence(self, stream: StreamPlacement, comparison: Comparison) -> Evidence:
        peers = frozenset(stream.members) - {self._node}
        is_vouched_for = False
        # Once history is unconfirmed, no peer can vouch: the peer may be serving only because this node does.
        if peers - comparison.compared and not self._reports.local.unconfirmed:
            if self.is_large and not self._reports.local.readable:
                await self._loss_detector.check_loaded_replica(self._conns, self._node)
            reports = [await self._reports.fetch(node) for node in comparison.matching]
            is_vouched_for = any(report and report.serves_history and not report.unconfirmed for report in reports)
        now = time.monotonic()
        if comparison.matching and self._first_match_at is None:
            self._first_match_at = now
        return Evidence(
            peers=peers,
            comparison=comparison,
            has_known_damage=self._loss_detector.replica_damaged,
            may_have_shrunk=self._loss_detector.replica_suspect,
            is_vouched_for=is_vouched_for,
            waited=now - (self._first_match_at or now),
        )

    async def _track_copying(self, stream: StreamPlacement) -> None:
        replica = (await fetch_jsz(self._conns, self._node)).replicas.get(STREAM)
        stored = replica.bytes if replica else 0
        is_behind = stream.state.bytes - stored > LARGE_REPLICA_BYTES and self._reports.state(STREAM) != "damaged"
        self._copying = HistoryStatus(stage="copying", done=stored, total=stream.state.bytes) if is_behind else None

    async def _hand_over_lead(self, stream: StreamPlacement) -> None:
        """All readers of history need the leader's replica, so a node that withholds its replica must not lead."""
        serving = [node for node, report in self._reports.peers.items() if report.serves_history]
        if stream.cluster.leader == self._node and serving and not self._reports.local.readable:
            await rebuild.transfer_leadership(self._conns, stream, serving[0])
