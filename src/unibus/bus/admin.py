"""Administrative operations on the message stream and the cluster, run against the current session."""

import contextlib
from pathlib import Path

from unibus.bus.messages import importing, retention, snapshot, stream
from unibus.bus.messages.loss import Marker, describe_unreadable
from unibus.bus.nodes import scaling
from unibus.bus.options import BusOptions
from unibus.bus.server.temporary import trial_restore
from unibus.bus.session.supervisor import ServerSupervisor
from unibus.errors import RuleBroken
from unibus.model.replicas import ReplicaStatus
from unibus.services.ports import StreamState


class StreamAdmin:
    """Purges, exports and imports stored messages."""

    def __init__(self, supervisor: ServerSupervisor, options: BusOptions, marker: Marker) -> None:
        self._supervisor = supervisor
        self._options = options
        self._marker = marker

    async def drop(self, room: str) -> int:
        """See `services.ports.MessageDrop`."""
        links = self._supervisor.writable().links
        async with self._marker.dropping():
            return await retention.drop(links, room)

    async def snapshot(self, path: Path) -> StreamState:
        """See `services.ports.MessageCopies`."""
        return await snapshot.save(self._supervisor.running().links, path)

    async def verify_replicas(self) -> list[ReplicaStatus]:
        """See `services.ports.VerifiableMessages`."""
        return await self._supervisor.running().scrubber.verify()

    def verified_leaders(self, *, allow_message_loss: bool) -> contextlib.AbstractAsyncContextManager[None]:
        """See `services.ports.VerifiableMessages`."""
        return self._supervisor.running().scrubber.verified_leaders(allow_message_loss=allow_message_loss)

    async def check_snapshot(self, path: Path, state: StreamState) -> str | None:
        """See `services.ports.VerifiableMessages`."""
        links = self._supervisor.running().links
        current = await stream.state(links)
        await self._marker.note(links)
        restored = await trial_restore(path, state, self._options.binary)
        return self._options.redact_paths(self._marker.loss) or describe_unreadable(state, current, restored)

    async def holds(self, state: StreamState) -> bool:
        """See `services.ports.MessagesPlace`."""
        return await importing.holds(self._supervisor.writable().links, state)

    async def take_in(self, path: Path, state: StreamState) -> None:
        """See `services.ports.MessagesPlace`."""
        session = self._supervisor.writable()
        async with session.monitor.paused:  # a stream that is being replaced would be reported as lost
            await importing.take_in(session.links, self._options, path, state)


class ClusterAdmin:
    """Changes replica counts and cluster membership."""

    def __init__(self, supervisor: ServerSupervisor, options: BusOptions) -> None:
        self._supervisor = supervisor
        self._options = options

    async def keep_on(self, replicas: int) -> None:
        """See `services.ports.ClusterPlace`."""
        await scaling.keep_on(self._supervisor.running().links, self._options.node, replicas)

    async def give_up(self, node: str) -> None:
        """See `services.ports.ClusterPlace`."""
        for replica in self._supervisor.running().scrubber.replicas:
            if replica.damaged and replica.node != node:
                raise RuleBroken(f"cannot remove {node}, which may hold the only intact copy, while {replica}")
        await scaling.give_up(self._supervisor.running().links, node)
