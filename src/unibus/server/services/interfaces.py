"""The interfaces between the services and the bus. Neither side knows the other's implementation."""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence, Set
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from unibus.errors import UnibusError
from unibus.model.numbering import NO_JUMPS, Numbering
from unibus.model.records import Record
from unibus.model.replicas import ReplicaStatus


@dataclass(frozen=True, slots=True)
class Grants:
    """What one bus connection of `user` (a public nkey) may do.

    It may publish into the rooms in `write`, and receive signals of the rooms in `read`. Stored messages are read
    through deliveries, which are requested separately.
    """

    user: str
    write: tuple[str, ...]
    read: tuple[str, ...] = ()


Decided = Callable[[str, str, UnibusError | None], None]
"""Called for each bus connection: the claimed user, the address, and the error if it was refused.

Meanwhile `server.services.audit.ACTOR` has the authenticated user."""

Undelivered = Callable[[str, str | None, UnibusError], None]
"""Called for each refused delivery: the user, the room if known, and the error."""

Scaled = Callable[[str, str, str, int], Awaitable[None]]
"""Called before an operator's own tool raises the number of replicas: operator, address, stream, number.

Raises StorageUnavailableError, and then it is not raised."""


Taken = tuple[str, str | None]
"""A user who has lost a right: to this room, or None for the whole bus."""


class BusPolicy(Protocol):
    """What the bus asks of the services: who may connect and what they may do, by the current state."""

    def bus_id(self) -> str:
        """Return the bus id, to which login certificates are bound.

        Raises:
            StorageUnavailableError: The directory is not loaded yet.
            UnknownUserError: The bus has not been created yet.
        """

    async def admit(self, user: str, rooms: Sequence[str] | None) -> Grants:
        """The rights of a new connection of `user` that names `rooms`; None means all rooms that fit one connection.

        Named rooms that are archived, or that the user is not in, are left out. Raises UnknownUserError, or LimitReachedError when
        too many are named.
        """

    async def may_write(self, user: str, room: str) -> bool:
        """Return whether `user` may store a frame in `room`, according to the newest records that this node has.

        This needs no quorum, so that an election in the record store does not stop messages. A node that stays out of
        date disconnects its members.

        Raises:
            StorageUnavailableError: The room cannot be loaded.
        """

    async def may_read(self, user: str, room: str) -> None:
        """Return if `user` may read `room` now. Raises UnknownUserError, or NotFoundError, also for a room of others."""


class BusEffects(Protocol):
    """What the services ask of the bus after an append. None of these fails because a client is gone."""

    async def announce(self, users: Set[str], record: Record, sealed: Mapping[str, bytes]) -> None:
        """Tell `users` that `record` was appended, with the keys that are `sealed` to them."""

    async def withdraw(self, user: str, room: str) -> None:
        """Take `room` from `user` now: end its deliveries, and close all connections that may use it."""

    async def cut(self, user: str) -> None:
        """Disconnect `user` now: end all deliveries and connections, including those that are still being opened."""

    async def took_effect(self, log: str, position: int, taken: Collection[Taken]) -> None:
        """Return once the record that has `taken` these rights has taken effect on all nodes that are up.

        It waits for some seconds at most. If a node does not answer, its deliveries of what was taken are ended from
        here.
        """

    async def retain(self, room: str, seconds: int | None, size: int | None) -> None:
        """Delete the room's messages older than `seconds`, and the oldest above `size` bytes; None means no limit.

        What cannot be deleted now is deleted by a later call.
        """


@dataclass(frozen=True, slots=True)
class StreamState:
    """What a stream contains: number of messages, their bytes, and the first and last sequence numbers."""

    messages: int
    bytes: int
    first: int
    last: int
    numbering: Numbering = NO_JUMPS


class MessageDrop(Protocol):
    """What the deletion of abandoned rooms asks of the bus."""

    async def drop(self, room: str) -> int:
        """Drop all messages of `room`; how many there were. Raises BrokerUnavailableError."""


class MessageCopies(Protocol):
    """What a backup asks of the bus."""

    async def snapshot(self, path: Path) -> StreamState:
        """Write all messages as they are at one moment to the new file `path`. Raises BrokerUnavailableError, OSError."""


class VerifiableMessages(MessageCopies, Protocol):
    """A running stream whose snapshots can be tested."""

    async def verify_replicas(self) -> list[ReplicaStatus]:
        """Read every replica in the cluster, and return those that are not confirmed intact."""

    def verified_leaders(self, *, allow_message_loss: bool) -> AbstractAsyncContextManager[None]:
        """Guard a backup: raise BrokerUnavailableError unless it reads from replicas that were just confirmed intact."""

    async def check_snapshot(self, path: Path, state: StreamState) -> str | None:
        """Restore the snapshot at `path` into a temporary server, and compare the result with the running stream.

        Returns:
            A description of the messages that are lost, or None if there are none.

        Raises:
            BackupInvalidError: The snapshot cannot be restored.
        """


class ClusterPlace(Protocol):
    """What the services ask of the cluster."""

    async def keep_on(self, replicas: int) -> None:
        """Store everything on so many nodes. Raises ConstraintError if that is impossible, BrokerUnavailableError."""

    async def give_up(self, node: str) -> None:
        """Remove `node` from the cluster for good. Raises BrokerUnavailableError."""


class MessagesPlace(Protocol):
    """What a move asks of the bus that messages are moved into."""

    async def holds(self, state: StreamState) -> bool:
        """Whether the messages of this bus are `state`. Raises BrokerUnavailableError."""

    async def take_in(self, path: Path, state: StreamState) -> None:
        """Import the messages of the snapshot `path`, which contains `state`, with their sequence numbers.

        Does nothing if they are there already. Raises ConstraintError if there are others, BackupInvalidError if the file does
        not match `state`, StorageUnavailableError if there is too little room, BrokerUnavailableError, OSError.
        """
