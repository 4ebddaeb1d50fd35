"""Scrubs (reads in full) this node's replicas periodically, keeps readers off damaged ones, and has them rebuilt.

A replica becomes intact only by comparison with every other replica. `HistoryGate` decides whether the messages
replica is served before that.
"""

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

from structlog.typing import FilteringBoundLogger

from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import wait_first
from unibus.model.api.health import HistoryStatus
from unibus.model.api.replicas import ReplicaState, ReplicaStatus
from unibus.model.subjects import STREAM
from unibus.server.broker.cluster.monitor import RECORDS_STREAM
from unibus.server.broker.consumers.listing import delete_consumers, list_consumers
from unibus.server.broker.scrub import rebuild
from unibus.server.broker.scrub.history_gate import HistoryGate
from unibus.server.broker.scrub.inspection import Inspection, StreamPlacement, describe, inspect
from unibus.server.broker.scrub.interval import choose_interval
from unibus.server.broker.scrub.padding import PADDING_SUBJECTS, BlockPadder
from unibus.server.broker.scrub.reports import CONTENTS, ReplicaReports, build_status, request_scrub
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.stream.loss import LossDetector
from unibus.server.broker.system_connections import SystemConnections

_POLL_INTERVAL = 1.0
_MEMBERSHIP_INTERVAL = 5.0
_IDLE_POLL_DELAY = 4.0
_IDLE_MEMBERSHIP_DELAY = 60.0
_MIN_RETRY_DELAY = 0.25
_RETRY_DELAY_FRACTION = 0.1
"""Unfinished work is retried after this fraction of the time for which it has been unfinished."""
_MAX_RETRY_DELAY = 600.0
_REJOINING = "it is rejoining its stream, which takes five minutes if a node of this name was just removed"


class Scrubber:
    """Verifies and repairs the replicas on one nats-server, for the length of a session.

    Args:
        conns: The daemon's connections to nats-server.
        options: The node's settings.
        reports: Receives the state of this node's replicas.
        history: Receives the results for the messages replica.
        peers: Returns the names of the other nodes that are up.
        stored_bytes: Returns the size of nats-server's store.
        loss_detector: Tells a single node's padding from a loss.
        log: Receives the reasons why a rebuild waits.

    Attributes:
        padder: Closes the last block of a damaged stream that has only one replica.
        records_damaged: Whether two readings found the local records replica damaged, and no later reading found it
            intact. Never set if the stream has only one replica, so that the bus can still be backed up from the
            daemon's copy.
    """

    def __init__(
        self,
        conns: SystemConnections,
        options: BrokerOptions,
        reports: ReplicaReports,
        history: HistoryGate,
        peers: Callable[[], Sequence[str]],
        stored_bytes: Callable[[], int],
        loss_detector: LossDetector,
        log: FilteringBoundLogger,
    ) -> None:
        self._conns = conns
        self._cluster = options.cluster
        self._configured_interval = options.scrub_interval
        self._reports = reports
        self._history = history
        self._node = reports.node
        self._peers = peers
        self._stored_bytes = stored_bytes
        self._log = log
        self._scrub_errors: dict[str, str] = {}
        self._padding_errors: dict[str, str] = {}
        self._rebuild_error = ""
        self._unfinished_since: float | None = None
        self._awaits_peer = False
        self._wake = asyncio.Event()
        self.padder = BlockPadder(conns, loss_detector if options.cluster is None else None)
        self.records_damaged = False

    @property
    def problems(self) -> list[str]:
        """Reasons for `/healthz` to report this node as degraded."""
        problems = [str(status) for status in self._reports.replicas if status.damaged]
        problems += [
            f"a crash could lose new {CONTENTS[name]}, which cannot be kept apart from the damage ({error}): "
            "free space, or restore a backup"
            for name, error in self._padding_errors.items()
        ]
        problems += self._history.problems
        if self._unfinished_since is not None and time.monotonic() - self._unfinished_since > _MAX_RETRY_DELAY:
            problems += [
                f"cannot check the {CONTENTS[name]} for damage: {error}" for name, error in self._scrub_errors.items()
            ]
        return [*problems, self._rebuild_error] if self._rebuild_error else problems

    async def run(self, wait_active: Callable[[float], Awaitable[None]]) -> None:
        """Scrub and exchange status reports until cancelled.

        `wait_active` waits up to a number of seconds while the cluster is idle.
        """
        if self._cluster is None:
            await self._scrub_periodically()
        else:
            await self._reports.listen(self._wake.set)
            await wait_first(
                self._poll_peers(wait_active),
                self._watch_membership(wait_active),
                self._history.run(),
                self._scrub_after_loading(),
            )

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
                await self._history.check_readable(leader)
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

    async def _scrub_after_loading(self) -> None:
        while self._history.is_loading:  # noqa: ASYNC110 - the scrub would only slow down the loading
            await asyncio.sleep(_POLL_INTERVAL)
        await self._scrub_periodically()

    async def _scrub_periodically(self) -> None:
        now = time.monotonic
        pending = set[str]()
        next_scrub = now()
        while True:
            if self._wake.is_set() or now() >= next_scrub:
                pending = set(CONTENTS)
                next_scrub = now() + choose_interval(self._configured_interval, self._stored_bytes())
                self._awaits_peer = False
                self._wake.clear()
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

    async def _scrub(self, name: str) -> bool:
        """Update the status of one local replica. Return False if it needs another attempt soon."""
        self._scrub_errors.pop(name, None)
        try:
            stream = await describe(self._conns, name, self._node)
            if stream is not None and name == STREAM and self._awaits_peer and stream.offline:
                return False  # reading a large replica again would change nothing
            if stream is not None and self._node in stream.members:
                return await self._scrub_replica(stream)
            if stream is not None and self._cluster is not None and stream.under_replicated:
                self._reports.set_state(name, "rebuilding", _REJOINING)
                if stream.cluster.desired is None:
                    await rebuild.rejoin(self._conns, stream, self._cluster.name)
                return False
        except BrokerUnavailableError as error:
            self._scrub_errors[name] = error.message
            if self._reports.state(name) == "unverified":
                self._reports.set_state(name, "unverified", error.message)
            return False
        if stream is None and name == STREAM:
            # The stream is about to be created, loaded or imported, and must not be read before it is verified.
            self._history.withhold()
            self._reports.set_state(name, "unverified")
            return False
        self._reports.local.replicas.pop(name, None)
        self._padding_errors.pop(name, None)
        if name == RECORDS_STREAM:
            self.records_damaged = False
        if name == STREAM:
            self._history.withhold()  # a replica that this node gets later must be compared again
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
                self._history.record_loss()
            result = await self._inspect_local(stream)
        if name == RECORDS_STREAM and (result.lost or result.intact):
            self.records_damaged = bool(result.lost and stream.cluster.replicas)
        if result.lost:
            self._reports.set_state(name, "damaged", str(result))
            await self._isolate(stream)
            return not stream.cluster.replicas and name not in self._padding_errors
        if name == STREAM:
            await self._history.record_scrub(stream, result)
            self._awaits_peer = self._history.is_large and self._reports.local.readable and not result.intact
        if result.intact:
            self._reports.set_state(name, "intact")
        elif self._reports.state(name) in {None, "unverified"}:  # an earlier verdict stands
            self._reports.set_state(name, "unverified", str(result))
        return result.intact and stream.cluster.desired is None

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
            return await inspect(self._conns, stream, self._node, on_read)
        finally:
            self._history.verifying = None

    async def _isolate(self, stream: StreamPlacement) -> None:
        """Move leadership and open consumers away from the local replica."""
        alternatives = self._reports.list_alternatives(stream, self._node)
        if self._cluster is None or not alternatives:
            return
        reachable = [node for node in alternatives if node in self._reports.peers]
        if stream.cluster.leader == self._node and reachable:
            await rebuild.transfer_leadership(self._conns, stream, reachable[0])
        if stream.name == STREAM:
            all_consumers, _ = await list_consumers(self._conns)
            readers = [consumer for consumer in all_consumers if consumer.config.deliver_subject]
            local = [reader.name for reader in readers if reader.cluster.get("leader") == self._node]
            await delete_consumers(self._conns, local)

    async def _rebuild_if_damaged(self) -> bool:
        if all(self._reports.state(name) != "damaged" for name in CONTENTS):
            self._rebuild_error = ""
            return False
        if self._cluster is None:
            self._rebuild_error = "a single node cannot repair damage: restore a backup"
            return False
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

    async def _fetch_streams(self) -> list[StreamPlacement]:
        return [stream for name in CONTENTS if (stream := await describe(self._conns, name, self._node))]

    async def _watch_membership(self, wait_active: Callable[[float], Awaitable[None]]) -> None:
        """Scrub early when this node has gained a replica, or has left a stream and must rejoin it."""
        while True:
            await asyncio.sleep(_MEMBERSHIP_INTERVAL)
            await wait_active(_IDLE_MEMBERSHIP_DELAY)
            with contextlib.suppress(BrokerUnavailableError):
                for stream in await self._fetch_streams():
                    state = self._reports.state(stream.name)
                    member = self._node in stream.members
                    joined = member and state is None
                    left = not member and stream.under_replicated and state != "rebuilding"
                    if joined or left:
                        self._wake.set()

    async def _poll_peers(self, wait_active: Callable[[float], Awaitable[None]]) -> None:
        while True:
            reports = {peer: report for peer in self._peers() if (report := await self._reports.fetch(peer))}
            if self._unfinished_since is not None and reports.keys() - self._reports.peers.keys():
                self._unfinished_since = None  # the returning peer may be what was missing
                self._wake.set()
            self._reports.peers = reports
            await asyncio.sleep(_POLL_INTERVAL)
            if all(status.state == "intact" for status in self._reports.replicas):
                await wait_active(_IDLE_POLL_DELAY)
