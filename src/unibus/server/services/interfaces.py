"""The interfaces between the services and the broker. Neither side imports the other's implementation."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence, Set
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple, Protocol

from unibus.crypto.nkeys import DeviceId
from unibus.errors import UnibusError
from unibus.model.api.replicas import ReplicaStatus
from unibus.model.api.schemas import LatestFrame
from unibus.model.bodies import RoomDelete
from unibus.model.numbering import CONTINUOUS, Numbering
from unibus.model.records import Record


@dataclass(frozen=True, slots=True)
class Grants:
    """The permissions of one NATS connection. Stored messages are authorized separately, per delivery.

    Attributes:
        user: The user's public nkey.
        write: The rooms that the connection may publish to.
        read: The rooms whose signals the connection may receive.
    """

    user: str
    write: tuple[str, ...]
    read: tuple[str, ...] = ()


LoginHook = Callable[[str, str, UnibusError | None], None]
"""Called for each NATS login with the claimed user, the address, and the error if it was rejected.

During the call, `server.services.audit.ACTOR` holds the authenticated user.
"""

DeliveryRejectedHook = Callable[[str, str | None, UnibusError], None]
"""Called for each rejected delivery request with the user, the room if known, and the error."""

ScaleHook = Callable[[str, str, str, int], Awaitable[None]]
"""Called with operator, address, stream and count before an operator's NATS tool raises a replica count.

Raising `StorageUnavailableError` prevents the change.
"""

ReadLatest = Callable[[str, str, Sequence[str]], Awaitable[tuple[list[LatestFrame], int]]]
"""Called with an authorized user, a room and senders. Returns a page of last frames, and how many senders it covers."""

ByteProgress = Callable[[int, int], object]
"""Called with the bytes that are done, and their total."""

RevokedAccess = tuple[str, str | None]
"""A user and the room that they lost access to, or None for the whole bus."""


class AccessPolicy(Protocol):
    """Authorization decisions that the services provide to the broker."""

    def bus_id(self) -> str:
        """Return the bus id, to which login certificates are bound.

        Raises:
            StorageUnavailableError: The directory is not loaded yet.
            UnknownUserError: The bus has not been created yet.
        """

    def stale_reason(self) -> str | None:
        """Return why this node's state may be stale, or None if it is current."""

    def user_of(self, device: DeviceId) -> str | None:
        """Return the user that a device belongs to, even if either is revoked, or None for an unknown key."""

    def require_device(self, device: DeviceId) -> None:
        """Check that a device may log in.

        Raises:
            UnknownUserError: The device is unknown or revoked, or its user is revoked.
            StorageUnavailableError: This node's state may be stale.
        """

    async def authorize_connection(self, user: str, rooms: Sequence[str] | None) -> Grants:
        """Compute the permissions of a new connection, without archived rooms and rooms that the user is not in.

        If `rooms` is None, the connection gets as many of the user's rooms as one connection allows.

        Raises:
            UnknownUserError: The user is unknown or revoked.
            LimitReachedError: Too many rooms were requested.
        """

    async def may_write(self, user: str, room: str) -> bool:
        """Return whether `user` may store a frame in `room`.

        Raises:
            StorageUnavailableError: This node's state may be stale, or the room cannot be loaded.
        """

    async def require_read(self, user: str, room: str) -> int:
        """Check that `user` may currently read `room`, and return the sequence of the room's last record.

        Raises:
            UnknownUserError: The user is unknown or revoked.
            NotFoundError: The room does not exist or the user is not a member.
        """

    async def list_erased_senders(self, room: str) -> Set[str]:
        """Return the users who have had a whole frame deleted in `room`. An unknown room has none."""


class BrokerEffects(Protocol):
    """Broker operations that follow an append. None of them fails because a client has disconnected."""

    async def announce(self, users: Set[str], record: Record, sealed: Mapping[str, bytes]) -> None:
        """Notify users of an appended record. Each user gets only their own key from `sealed`."""

    async def revoke_room(self, user: str, room: str) -> None:
        """Close the user's deliveries for `room` and all their connections that can access it."""

    async def disconnect(self, user: str) -> None:
        """Close all the user's deliveries and connections, including those still being opened."""

    async def confirm_revocation(self, log: str, position: int, revoked: Collection[RevokedAccess]) -> list[str]:
        """Wait a few seconds at most for all live nodes to enforce a revoking record.

        Args:
            log: The record's log.
            position: The record's sequence number.
            revoked: The access that the record revokes. If another node does not respond, this node deletes the
                affected consumers on that node.

        Returns:
            The names of the nodes that did not confirm the revocation, including nodes that seem to be down.
        """

    async def finish_purges(self) -> None:
        """Finish the interrupted purges of all rooms on a best-effort basis, even if their limits are gone."""

    async def apply_retention(self, room: str, seconds: int | None, size: int | None) -> bool:
        """Delete a room's oldest messages on a best-effort basis. A later call deletes what this one could not.

        Args:
            room: The room ID.
            seconds: The maximum age, or None for no limit.
            size: The maximum total bytes, or None for no limit.

        Returns:
            Whether the room has more frames than one call can count, in which case the caller should call again now.
        """

    async def erase_frame(self, room: str, deletion: RoomDelete) -> bool:
        """Erase the frame of `room` that matches `deletion`, if any. Return False if the erasure must be retried."""


@dataclass(frozen=True, slots=True)
class StreamState:
    """A stream's message count, total size, and first and last sequence numbers."""

    messages: int
    bytes: int
    first: int
    last: int
    numbering: Numbering = CONTINUOUS
    nats_server: str = field(default="", compare=False)
    """For a snapshot, the version of nats-server that wrote it, if known."""
    floors: Mapping[str, int] | None = field(default=None, compare=False)
    """For a snapshot, the last sequence of each room that a restore must delete. None restores every message."""
    last_loss: int = field(default=0, compare=False)
    """The frame number up to which the latest loss without a discontinuity reached, or 0."""


class MessageUsage(NamedTuple):
    """A room's stored frames. `size` is in bytes, if known. `last_stored_at` is in Unix seconds, if there are any."""

    frames: int
    size: int | None
    last_stored_at: int | None


class MessageMeter(Protocol):
    """The broker operations for reporting what is stored."""

    async def measure_room(self, room: str) -> MessageUsage:
        """Count a room's frames and their bytes."""


class MessagePurger(Protocol):
    """The broker operation for purging abandoned rooms."""

    async def purge_room(self, room: str) -> int:
        """Delete all messages of `room`, and return how many there were."""


class MessageExporter(Protocol):
    """The broker operation for exporting messages."""

    async def snapshot(self, path: Path) -> StreamState:
        """Write a point-in-time snapshot of all messages to the new file `path`, and return the state in it.

        Raises:
            OSError: The file cannot be written.
        """


class VerifiableMessages(MessageExporter, Protocol):
    """A running stream whose snapshots can be tested."""

    async def snapshot(self, path: Path, omitted: Set[str] = frozenset()) -> StreamState:
        """Like `MessageExporter.snapshot`, without the messages of the `omitted` rooms.

        Raises:
            ConstraintError: This node cannot leave rooms out.
            QuotaExceededError: The node has no space to copy the other rooms.
            DataDamagedError: Some of the other rooms' frames cannot be read.
        """

    async def estimate_room_sizes(self) -> Mapping[str, int]:
        """Return the bytes of each room that has messages, or nothing if this node cannot leave rooms out."""

    async def verify_replicas(self) -> list[ReplicaStatus]:
        """Read every replica in the cluster, and return those that are not confirmed intact."""

    def verified_leaders(self, *, allow_message_loss: bool) -> AbstractAsyncContextManager[None]:
        """Ensure that a backup inside the block reads only from replicas that were just verified.

        Raises:
            BrokerUnavailableError: A stream leader's replica is not intact, or a leader changed during the block.
        """

    async def check_snapshot(
        self, path: Path, state: StreamState, progress: ByteProgress, *, is_partial: bool = False
    ) -> str | None:
        """Restore the snapshot at `path` into a temporary nats-server, and compare it with the running stream.

        A snapshot that `is_partial` must contain exactly the frames that `state` counts.

        Returns:
            A description of the messages that are lost, or None if there are none.

        Raises:
            BackupInvalidError: The snapshot cannot be restored.
        """


class ClusterControl(Protocol):
    """Broker operations for cluster administration."""

    async def set_replicas(self, replicas: int) -> None:
        """Set the replica count of every stream.

        Raises:
            ConstraintError: The cluster cannot use that count.
        """

    async def remove_peer(self, node: str) -> bool:
        """Permanently remove `node` from the cluster, and return whether it was a member."""


class NodeRegistry(Protocol):
    """The daemons that the cluster's store lists."""

    def nodes(self) -> Collection[str]:
        """Return the names of the nodes that have a heartbeat."""

    def lease_holders(self) -> Collection[str]:
        """Return the nodes that may still be serving."""

    def removed_nodes(self) -> Collection[str]:
        """Return the names that are marked as removed."""

    async def remove_node(self, name: str) -> None:
        """Mark a name as removed, and delete its heartbeat."""


@dataclass(frozen=True, slots=True)
class Capacity:
    """A store's available space in bytes: for messages, for new blobs, and for both together."""

    messages: int
    blobs: int
    total: int


class MessageImporter(Protocol):
    """Broker operations for the target of a restore or migration."""

    async def capacity(self) -> Capacity:
        """Return the space that is available for an import."""

    async def import_snapshot(self, path: Path, state: StreamState, source: str, /) -> StreamState:
        """Import a stream snapshot, preserving its sequence numbers, and return the stream's state. Idempotent.

        `source` is the bus's content digest. Data left by an interrupted import with the same digest is replaced.

        Raises:
            ConstraintError: The stream already contains other messages.
            BackupInvalidError: The snapshot does not match `state`.
            StorageUnavailableError: There is not enough disk space.
            OSError: The file cannot be read.
        """


class RelayedConnection(NamedTuple):
    """A connection to nats-server for a WebSocket client.

    `greeting` is the INFO line, which was already read. `get_user` returns the user who has logged in, if any.
    """

    greeting: bytes
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    get_user: Callable[[], str]


class OwnCa(Protocol):
    """The CA that a node has created for itself. Implemented in the daemon."""

    pem: bytes
    digest: str

    async def accept_note(self, digest: str) -> None:
        """Prepare for an admin's note that confirms the CA with this digest, or raise to refuse the note."""


class OpenRelay(Protocol):
    """Connects to nats-server on behalf of a WebSocket client."""

    def __call__(self, client_address: str, *, forwarded: bool) -> AbstractAsyncContextManager[RelayedConnection]:
        """Open the connection. `forwarded` says whether a trusted proxy reported the IP address `client_address`."""
