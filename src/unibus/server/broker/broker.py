"""The daemon's entry point to this package: starts nats-server, applies membership changes and reports status."""

import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Set
from typing import Any

import nats.errors
from structlog.typing import FilteringBoundLogger

from unibus._errors import BrokerUnavailableError
from unibus.crypto.encoding import b64u, dump_json
from unibus.model.api.health import BrokerStatus, HealthReason
from unibus.model.api.schemas import LatestFrame
from unibus.model.api.usage import ConnectionList
from unibus.model.bodies import RoomDelete
from unibus.model.records import Record
from unibus.model.subjects import events
from unibus.server.broker.admin import ClusterAdmin, StreamAdmin
from unibus.server.broker.cluster.peers import PeerConfirmations
from unibus.server.broker.connections.relay import open_relay
from unibus.server.broker.context import BrokerHooks, SessionContext
from unibus.server.broker.ingest.overload import OVERLOADED
from unibus.server.broker.ingest.quota import QUOTA_EXCEEDED
from unibus.server.broker.process.status import NatsStatus
from unibus.server.broker.session.services import NatsSession
from unibus.server.broker.session.stall import STALLED
from unibus.server.broker.session.supervisor import NatsSupervisor
from unibus.server.broker.stream import erasure, rooms_stream
from unibus.server.services.interfaces import (
    AccessPolicy,
    RelayedConnection,
    RevokedAccess,
)
from unibus.server.services.limits.reserve import SpaceReserve

CONFIG_MISMATCH = "nats-server is not using the configuration that the daemon generated: restart the daemon"
_NATS_STATUS_FIELDS = ("version", "listen", "jetstream", "durable", "sync_interval", "tls", "tls_not_after")
MAX_INLINE_BYTES = 5120  # a record of this size and a sealed key fit in the 8 KiB that clients accept


class Broker:
    """The daemon's interface to a supervised nats-server.

    Args:
        supervisor: Starts, restarts and stops nats-server.
        policy: The source of users' current rights.
        log: The daemon's logger.
        hooks: Callbacks for the audit log and the metrics.
        clock: Returns the Unix time, in seconds.
        monotonic: A monotonic clock, in seconds.
        peers: Confirms removals with the other nodes; None for a single node.
        reserve: Refuses frames when the disk is nearly full.
        list_peer_losses: Returns, for each other node that reports a loss, the frame number up to which it reaches.

    Attributes:
        messages: Purges, exports and imports stored messages.
        cluster: Changes replica counts and cluster membership.
    """

    def __init__(
        self,
        supervisor: NatsSupervisor,
        policy: AccessPolicy,
        log: FilteringBoundLogger,
        *,
        hooks: BrokerHooks | None = None,
        clock: Callable[[], float] = time.time,
        monotonic: Callable[[], float] = time.monotonic,
        peers: PeerConfirmations | None = None,
        reserve: SpaceReserve | None = None,
        list_peer_losses: Callable[[], list[int]] = list,
    ) -> None:
        self.supervisor = supervisor
        self._options = options = supervisor.options
        self._log = log
        self._backend = supervisor.backend
        self._loss_detector = supervisor.loss_detector
        self._peers = peers
        self._context = SessionContext(
            options=options,
            backend=self._backend,
            keys=supervisor.keys,
            loss_detector=self._loss_detector,
            policy=policy,
            clock=clock,
            log=log,
            hooks=hooks or BrokerHooks(),
            monotonic=monotonic,
            peers=peers,
            reserve=reserve or SpaceReserve(),
            list_peer_losses=list_peer_losses,
        )
        self.messages = StreamAdmin(supervisor)
        self.cluster = ClusterAdmin(supervisor)

    async def start(self) -> None:
        """Start nats-server and wait until it accepts logins.

        Raises:
            StartupError: nats-server cannot start. The message says what to change.
        """
        await self.supervisor.start(self._context)

    async def stop(self) -> None:
        """Shut down. An embedded nats-server has exited when this returns."""
        await self.supervisor.stop()

    @property
    def client_port(self) -> int:
        """The port that members connect to. It is stable across nats-server restarts."""
        return self._backend.port

    @property
    def private(self) -> bool:
        return self._options.private

    async def renew_certificate(self) -> None:
        """Load the renewed certificate without dropping connections.

        Raises:
            BrokerUnavailableError: The reload failed.
        """
        if (session := self.supervisor.session) is not None and self._options.descriptors:
            await session.renew_certificate()

    def status(self) -> BrokerStatus:
        """Return the broker's part of `/healthz`, as last read from nats-server."""
        session = self.supervisor.session
        down_reason = self.supervisor.down_reason
        nats_status = session.monitor.status if session and not down_reason else None
        reason = down_reason or (session.monitor.unavailable_reason if session else "")
        storage_problem = self._backend.storage_problem()
        return BrokerStatus(
            kind=self._backend.kind,
            up=nats_status is not None,
            ready=nats_status is not None and not reason,
            reason=self._options.redact_paths(reason),
            reasons=list(self._find_problems(storage_problem, up=nats_status is not None, unavailable=bool(reason))),
            write_error=bool(storage_problem),
            auth=self._options.mode.value if session and session.monitor.config_matches else "unknown",
            operator=bool(self._options.operators),
            restarts=self.supervisor.restarts,
            version_warnings=self.supervisor.list_version_warnings(nats_status.version) if nats_status else None,
            data_loss=self._options.redact_paths(self._loss_detector.loss),
            **(_session_fields(session, nats_status) if session else {}),
        )

    def _find_problems(self, storage_problem: str, *, up: bool, unavailable: bool) -> Iterator[HealthReason]:
        session = self.supervisor.session
        if session and up and not session.monitor.config_matches:
            yield HealthReason(CONFIG_MISMATCH)
        if unavailable and (route_hint := self._backend.route_hint()):
            yield HealthReason(route_hint)
        if storage_problem:
            yield HealthReason(storage_problem, "messages-unwritable")
        if session is None:
            return
        if up and not unavailable:
            yield from session.scrubber.problems
        if session.limits:
            yield from session.limits.problems
        if session.quota and session.quota.exceeded:
            yield HealthReason(QUOTA_EXCEEDED, "disk-low")
        if session.ingest.is_overloaded:
            yield HealthReason(OVERLOADED, "overloaded")
        if up and session.monitor.stall.is_reading:
            yield HealthReason(STALLED, "overloaded")

    async def list_connections(self, nodes: Collection[str]) -> ConnectionList:
        """Return the members' connections to this node and to the cluster's other `nodes`."""
        return await self.supervisor.running().connection_lister.collect(nodes if self._options.cluster else ())

    def open_relay(
        self, client_address: str, *, forwarded: bool
    ) -> contextlib.AbstractAsyncContextManager[RelayedConnection]:
        """Connect to nats-server for a WebSocket client of the HTTP port.

        `forwarded` says whether a trusted proxy reported `client_address`.

        Raises:
            BrokerUnavailableError: nats-server is down.
        """
        session = self.supervisor.running()
        return open_relay(session.endpoint, session.members.registry, client_address, forwarded=forwarded)

    async def read_latest(self, user: str, room: str, senders: Sequence[str]) -> tuple[list[LatestFrame], int]:
        """Return the last frames of the first `senders`, and the number of senders that were looked up."""
        session = self.supervisor.running()
        try:
            return await session.latest.read_page(user, room, senders)
        except BrokerUnavailableError as error:
            if isinstance(error.__cause__, TimeoutError) and not session.conns.lost.done():
                raise BrokerUnavailableError("the node is busy, and could not read the messages: try again") from error
            raise

    async def announce(self, users: Set[str], record: Record, sealed: Mapping[str, bytes]) -> None:
        """Notify `users` of a new record, each with their own sealed key."""
        session = self.supervisor.session
        if session is None or session.scope.failed.done():
            return
        if self.private and self._options.cluster is None:
            # Skip offline users, who fetch the log when they connect. Only a single node knows who is offline.
            users = session.members.registry.connected(users)
        with contextlib.suppress(nats.errors.Error):  # the supervisor reports a broken connection
            for user, body in build_announcements(users, record, sealed, private=self.private):
                await session.conns.core.publish(events(user), body)

    async def revoke_room(self, user: str, room: str) -> None:
        """Revoke a user's access to a room.

        After this returns, this node neither delivers the room's frames to the user nor accepts the user's frames for
        the room.
        """
        if (session := self.supervisor.session) is not None:
            session.ingest.revoke(user, room)
            await session.members.disconnect(user, room)

    async def confirm_revocation(self, log: str, position: int, revoked: Collection[RevokedAccess]) -> list[str]:
        """Wait until any other nodes have applied a record, and return the nodes that did not confirm."""
        return [] if self._peers is None else await self._peers.wait_confirmed(log, position, revoked)

    async def apply_retention(self, room: str, seconds: int | None, size: int | None) -> bool:
        """Apply a room's retention limits, and return whether work remains. A failure is only logged."""
        try:
            if (session := await self._prepare_purge()) is None:
                return False  # a later sweep applies the limits
            return await session.retention.apply(room, seconds, size, session.context.clock())
        except BrokerUnavailableError as error:
            self._log.warning("cannot apply room retention", room=room, reason=error.message)
            return False  # the next sweep retries

    async def finish_purges(self) -> None:
        """Finish the purges that a crash or an election has interrupted. A failure is only logged."""
        try:
            if (session := await self._prepare_purge()) is not None:
                await session.retention.finish_purges()
        except BrokerUnavailableError as error:
            self._log.info("cannot check for an interrupted purge yet", reason=error.message)

    async def _prepare_purge(self) -> NatsSession | None:
        """Return the session, or None if purges should wait for the loading."""
        session = self.supervisor.writable()
        if session.delays_retention and not session.is_short_of_space():
            return None
        await session.read_gate.check_replica()  # what is deleted depends on the leader's replica
        return session

    async def erase_frame(self, room: str, deletion: RoomDelete) -> bool:
        """Erase a deleted frame, and return True. After a failure, log it and return False to ask for a retry."""
        try:
            session = self.supervisor.writable()
            await session.read_gate.check_replica()  # a damaged replica would report that the frame is gone
            sequence = (await rooms_stream.fetch_state(session.conns)).numbering.sequence(deletion.number)
            bus = session.context.policy.bus_id()
            purging = self._loss_detector.purging
            if sequence and await erasure.erase_frame(session.conns, purging, bus, room, deletion, sequence):
                session.retention.mark_erased(room, sequence)
        except BrokerUnavailableError as error:
            self._log.warning("cannot erase a deleted frame yet", room=room, reason=error.message)
            return False
        return True

    async def disconnect(self, user: str) -> None:
        """Close all connections and deliveries of a user before returning."""
        if (session := self.supervisor.session) is not None:
            session.ingest.revoke(user, None)
            await session.members.disconnect(user, None)


def _session_fields(session: NatsSession, nats_status: NatsStatus | None) -> dict[str, Any]:
    """Return the fields of `BrokerStatus` that need a session. Most also need nats-server to be up."""
    fields: dict[str, Any] = {
        "reserve": session.limits is not None,
        "cluster": session.monitor.cluster.status if session.monitor.cluster else None,
        "connections": len(session.members.registry),
        "consumers": len(session.consumers),
    }
    if nats_status is not None:
        fields["stored_bytes"], fields["max_bytes"] = session.message_storage()
        fields["replicas"] = session.replica_reports.replicas
        fields["history"] = session.history.status if session.history else None
        fields["indexes"] = session.index_keeper.status() if session.index_keeper else None
        fields |= {name: getattr(nats_status, name) for name in _NATS_STATUS_FIELDS}
    return fields


def build_announcements(
    users: Iterable[str], record: Record, sealed: Mapping[str, bytes], *, private: bool
) -> Iterator[tuple[str, bytes]]:
    """Yield each user with the JSON that announces the log's new head.

    On a `private` bus, the announcement includes the record, if it is small enough, and the user's sealed key.
    Otherwise all users would fetch both at once, which took 11 s for 2,000 clients.

    On any other bus, the announcement has only the head. Others could read it there, or publish a false announcement,
    and a record's signature does not prove that the record was appended.
    """
    event: dict[str, object] = {"log": record.log, "sequence": record.sequence, "hash": record.head.hash}
    if private and len(record.raw) <= MAX_INLINE_BYTES:
        event["record"] = record.raw.decode("ascii")
    body = dump_json(event)
    for user in users:
        if private and user in sealed:
            yield user, dump_json(event | {"sealed": b64u(sealed[user])})
        else:
            yield user, body
