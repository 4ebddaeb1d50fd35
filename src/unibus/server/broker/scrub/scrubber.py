"""Scrubs (reads in full) this node's replicas periodically, and reports and contains their damage."""

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator, Callable

from unibus._errors import BrokerUnavailableError
from unibus.model.api.health import HealthReason
from unibus.model.api.replicas import ReplicaState, ReplicaStatus
from unibus.model.subjects import STREAM
from unibus.server.broker.cluster.monitor import RECORDS_STREAM
from unibus.server.broker.context import SessionContext
from unibus.server.broker.scrub.inspection import Inspection, StreamPlacement, describe, inspect
from unibus.server.broker.scrub.interval import choose_interval
from unibus.server.broker.scrub.padding import PADDING_SUBJECTS, BlockPadder
from unibus.server.broker.scrub.reports import CONTENTS, ReplicaReports, build_status, request_scrub
from unibus.server.broker.stream.read_gate import ReadGate
from unibus.server.broker.system_connections import SystemConnections

_MIN_RETRY_DELAY = 0.25
_RETRY_DELAY_FRACTION = 0.1
"""Unfinished work is retried after this fraction of the time for which it has been unfinished."""
_MAX_RETRY_DELAY = 600.0


class Scrubber:
    """Verifies the replicas on one nats-server, for the length of a session. Only a `ClusterScrubber` can repair them.

    Args:
        context: The node's settings and collaborators.
        conns: The daemon's connections to nats-server.
        reports: Receives the state of this node's replicas.
        read_gate: Decides whether a backup may read a replica that could not be compared with all others.
        stored_bytes: Returns the size of nats-server's store.

    Attributes:
        padder: Closes the last block of a damaged stream that has only one replica.
        records_damaged: Whether two readings found the local records replica damaged, and no later reading found it
            intact. Never set if the stream has only one replica, so that the bus can still be backed up from the
            daemon's copy.
    """

    def __init__(
        self,
        context: SessionContext,
        conns: SystemConnections,
        reports: ReplicaReports,
        read_gate: ReadGate,
        stored_bytes: Callable[[], int],
    ) -> None:
        self._conns = conns
        self._configured_interval = context.options.scrub_interval
        self._loss_detector = context.loss_detector
        self._log = context.log
        self._stored_bytes = stored_bytes
        self._reports = reports
        self._node = reports.node
        self._read_gate = read_gate
        self._scrub_errors: dict[str, str] = {}
        self._padding_errors: dict[str, str] = {}
        self._rebuild_error = ""
        self._unfinished_since: float | None = None
        self._wake = asyncio.Event()
        self.padder = BlockPadder(self._conns, self._loss_detector)
        self.records_damaged = False

    @property
    def problems(self) -> list[HealthReason]:
        """Reasons for `/healthz` to report this node as degraded."""
        problems = [HealthReason(str(status), "data-damaged") for status in self._reports.replicas if status.damaged]
        for name, error in self._padding_errors.items():
            risk = f"a crash could lose new {CONTENTS[name]}, which cannot be kept apart from the damage ({error})"
            problems.append(HealthReason(f"{risk}: free space, or restore a backup"))
        if self._unfinished_since is not None and time.monotonic() - self._unfinished_since > _MAX_RETRY_DELAY:
            for name, error in self._scrub_errors.items():
                problems.append(HealthReason(f"cannot check the {CONTENTS[name]} for damage: {error}"))
        if self._rebuild_error:
            problems.append(HealthReason(self._rebuild_error))
        return problems

    async def run(self) -> None:
        """Scrub until cancelled."""
        await self._scrub_periodically()

    async def verify(self) -> list[ReplicaStatus]:
        """Read every replica of the replicated streams now, and return those that are not confirmed intact.

        Raises:
            BrokerUnavailableError: A stream has no leader.
        """
        streams = [stream for stream in await self._fetch_streams() if stream.cluster.replicas]
        results = [await self._verify(stream, node) for stream in streams for node in stream.members]
        results += [status for status in self._reports.replicas if status.state == "rebuilding"]
        return [status for status in results if status.state != "intact"]

    @contextlib.asynccontextmanager
    async def verified_leaders(self, *, allow_message_loss: bool) -> AsyncIterator[None]:
        """Guard a backup, which reads from the stream leaders, by verifying their replicas.

        Args:
            allow_message_loss: Accept a damaged messages replica if all the others are damaged too.

        Raises:
            BrokerUnavailableError: A leader's replica is not intact, or a leader changed during the block.
        """
        streams = [stream for stream in await self._fetch_streams() if stream.cluster.replicas]
        for stream in streams:
            leader = stream.cluster.leader
            if allow_message_loss and stream.name == STREAM and not self._reports.list_alternatives(stream, leader):
                continue
            result = await self._inspect(stream, leader)
            if result.lost:
                status = build_status(stream.name, leader, "damaged", str(result))
                raise BrokerUnavailableError(f"cannot back up while {status} (see /healthz)")
            if result.unreachable and stream.name == STREAM and not allow_message_loss:
                await self._read_gate.check_replica(leader)
        yield
        leaders = {stream.name: stream.cluster.leader for stream in await self._fetch_streams()}
        if any(leaders.get(stream.name) != stream.cluster.leader for stream in streams):
            raise BrokerUnavailableError("a stream changed its leader during the backup: try again")

    async def contain_message_damage(self) -> None:
        """Protect new messages from damage that a backup or a verification has found, and scrub again."""
        with contextlib.suppress(BrokerUnavailableError):
            if stream := await describe(self._conns, STREAM, self._node):
                await self._contain_damage(stream)
        self._wake.set()  # a scrub in progress takes the purged padding for the missing messages

    async def _contain_damage(self, stream: StreamPlacement) -> None:
        """Keep new entries out of a damaged block, unless other replicas store them too."""
        if stream.cluster.replicas or stream.name not in PADDING_SUBJECTS:
            return
        try:
            await self.padder.pad_last_block(stream.name)
        except BrokerUnavailableError as error:
            self._padding_errors[stream.name] = error.message
        else:
            self._padding_errors.pop(stream.name, None)

    async def _verify(self, stream: StreamPlacement, node: str) -> ReplicaStatus:
        try:
            result = await self._inspect(stream, node)
        except BrokerUnavailableError as error:
            return build_status(stream.name, node, "unverified", error.message)
        state: ReplicaState = "intact" if result.intact else "unverified"
        return build_status(stream.name, node, "damaged" if result.lost else state, str(result))

    async def _inspect(self, stream: StreamPlacement, node: str) -> Inspection:
        """Inspect any node's replica, and have that node scrub it if it is damaged."""
        result = await inspect(self._conns, stream, node)
        if result.lost and node == self._node:
            self._wake.set()
        elif result.lost:
            await request_scrub(self._conns, node)
        return result

    async def _scrub_periodically(self) -> None:
        now = time.monotonic
        pending = set[str]()
        next_scrub = now()
        while True:
            if self._wake.is_set() or now() >= next_scrub:
                pending = set(CONTENTS)
                next_scrub = now() + choose_interval(self._configured_interval, self._stored_bytes())
                self._begin_round()
            pending = {name for name in CONTENTS if name in pending and not await self._scrub(name)}
            if await self._rebuild_if_damaged():
                pending = set(CONTENTS)
                self._unfinished_since = None
            delay = next_scrub - now()
            self._unfinished_since = (self._unfinished_since or now()) if pending else None
            if self._unfinished_since is not None:
                backoff = _MIN_RETRY_DELAY + (now() - self._unfinished_since) * _RETRY_DELAY_FRACTION
                delay = min(delay, _MAX_RETRY_DELAY, backoff * random.uniform(0.5, 1.5))  # noqa: S311 - jitter
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(max(delay, _MIN_RETRY_DELAY)):
                    await self._wake.wait()

    def _begin_round(self) -> None:
        self._wake.clear()

    async def _scrub(self, name: str) -> bool:
        """Update the status of one local replica. Return False if it needs another attempt soon."""
        self._scrub_errors.pop(name, None)
        try:
            return await self._scrub_stream(name, await describe(self._conns, name, self._node))
        except BrokerUnavailableError as error:
            self._scrub_errors[name] = error.message
            if self._reports.state(name) == "unverified":
                self._reports.set_state(name, "unverified", error.message)
            return False

    async def _scrub_stream(self, name: str, stream: StreamPlacement | None) -> bool:
        if stream is not None and self._node in stream.members:
            return await self._scrub_replica(stream)
        if stream is None and name == STREAM:
            # The stream is about to be created, loaded or imported, and must not be read before it is verified.
            self._reports.set_state(name, "unverified")
            return False
        self._reports.local.replicas.pop(name, None)
        self._padding_errors.pop(name, None)
        if name == RECORDS_STREAM:
            self.records_damaged = False
        return True

    async def _scrub_replica(self, stream: StreamPlacement) -> bool:
        name = stream.name
        previous = self._reports.state(stream.name)
        if previous == "rebuilding" and stream.cluster.desired is not None:
            return False
        result = await self._inspect_local(stream)
        if result.lost:
            await self._contain_damage(stream)  # harmless, so it does not wait for a second reading
        else:
            self._padding_errors.pop(name, None)
        if result.lost and previous != "damaged":
            # Stop reads at once, but raise the alarm only if a second reading agrees.
            self._reports.set_state(name, "unverified")
            if name == STREAM:
                self._record_message_loss()
            result = await self._inspect_local(stream)
        if result.lost or result.intact:
            await self._record_verdict(stream, result.lost)
        if result.lost:
            await self._report_damage(stream, result)
            return not stream.cluster.replicas and name not in self._padding_errors
        if name == STREAM:
            await self._record_message_scrub(stream, result)
        if result.intact:
            self._reports.set_state(name, "intact")
        elif self._reports.state(name) in {None, "unverified"}:  # an earlier verdict stands
            self._reports.set_state(name, "unverified", str(result))
        return result.intact and stream.cluster.desired is None

    async def _record_verdict(self, stream: StreamPlacement, lost: int) -> None:
        if stream.name == RECORDS_STREAM:
            self.records_damaged = bool(lost and stream.cluster.replicas)
        elif stream.name == STREAM:
            is_repairable = bool(self._reports.list_alternatives(stream, self._node))
            await self._loss_detector.record_unrepaired(self._conns, 0 if is_repairable else lost)

    async def _inspect_local(self, stream: StreamPlacement) -> Inspection:
        return await self._inspect_replica(stream, lambda _frames: None)

    async def _inspect_replica(self, stream: StreamPlacement, on_read: Callable[[int], None]) -> Inspection:
        return await inspect(self._conns, stream, self._node, on_read)

    def _record_message_loss(self) -> None:
        """Remember the loss, also across a restart, until a scrub finds the replica intact."""
        self._loss_detector.replica_suspect = True
        self._loss_detector.replica_damaged = True

    async def _record_message_scrub(self, _stream: StreamPlacement, result: Inspection, /) -> None:
        """Act on a scrub of the messages that has found no loss."""
        if result.intact:
            self._loss_detector.replica_suspect = False
            self._loss_detector.replica_damaged = False

    async def _report_damage(self, stream: StreamPlacement, result: Inspection) -> None:
        self._reports.set_state(stream.name, "damaged", str(result))

    async def _rebuild_if_damaged(self) -> bool:
        if all(self._reports.state(name) != "damaged" for name in CONTENTS):
            self._rebuild_error = ""
            return False
        return await self._rebuild()

    async def _rebuild(self) -> bool:
        """Return whether a rebuild of this node's replicas has begun."""
        self._rebuild_error = "a single node cannot repair damage: restore a backup"
        return False

    async def _fetch_streams(self) -> list[StreamPlacement]:
        return [stream for name in CONTENTS if (stream := await describe(self._conns, name, self._node))]
