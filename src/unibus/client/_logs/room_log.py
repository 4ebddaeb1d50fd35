"""One room's log: its verified state, its current key, and the changes that this identity appends to it."""

import logging
import secrets
from collections.abc import Callable
from copy import copy

from unibus._errors import SealedKeyInvalidError, UserKeyUnreadableError
from unibus.client._logs.changes import LogWriter, SignedChange
from unibus.client._logs.keyring import Keyring
from unibus.client._logs.replica import LogReplica
from unibus.client._logs.topic import build_topic, read_topic
from unibus.client.messages import RejectedFrame, log_rejection
from unibus.crypto.roomkey import KEY_BYTES
from unibus.errors import UnibusError
from unibus.model.bodies import RoomLeave, RoomRole, StrictModel
from unibus.model.names import display_name
from unibus.model.records import room_log
from unibus.model.room import VerifiedRoom

log = logging.getLogger("unibus.client")


class RoomLog:
    """Reads and extends the log of one room.

    Record bodies and users are passed as functions, because they must be evaluated after the logs have been synced.
    """

    def __init__(self, room_id: str, replica: LogReplica, keyring: Keyring, writer: LogWriter) -> None:
        self.id = room_id
        self._replica = replica
        self._keyring = keyring
        self._writer = writer

    @property
    def state(self) -> VerifiedRoom:
        """The verified state, as of the last sync or announcement."""
        return self._replica.rooms[self.id]

    @property
    def name(self) -> str:
        """The room's name, which for a direct room is `@` and the other user's handle."""
        return display_name(self.state.name, self._replica.directory.handle_of(self._replica.user))

    async def catch_up(self) -> None:
        """Sync the directory and this room's log."""
        await self._replica.catch_up(self.id)

    async def get_current_key(self) -> bytes:
        """Return the key to encrypt with, unless an owner has seen a different log (see `ForkEvidence`).

        An invalid key never triggers a rotation. Otherwise any member, or the node, could make the others rotate
        endlessly. Such a rotation also cannot link to the previous key, so later members would lose the history.
        """
        state = self.state
        if (error := self._replica.fork_error(state)) is not None:
            raise error
        try:
            return await self._keyring.get_current_key(state)
        except UserKeyUnreadableError:
            raise
        except SealedKeyInvalidError as error:
            sealer = state.sealed_by(self._replica.user)
            handle = "whoever added you" if sealer is None else self._replica.directory.handle_of(sealer)
            raise SealedKeyInvalidError(
                f"cannot decrypt the key of room {state.name!r}: {handle} sealed an invalid key, or the node "
                f"replaced it; run `unibus room rotate {state.id}`, and remove that member if it happens again"
            ) from error

    async def append(self, body: Callable[[], StrictModel | None]) -> None:
        """Append a record that carries no keys, unless `body` returns None."""

        async def build() -> SignedChange | None:
            return None if (needed := body()) is None else self._sign(needed)

        await self._writer.append(build, room_log(self.id))

    async def add(self, user: Callable[[], str], role: RoomRole) -> None:
        """Add or invite a user, and seal the room key to them."""

        async def build() -> SignedChange:
            key = await self.get_current_key()
            return self._writer.signer().add(self.state, self._replica.directory, key, user(), role)

        await self._writer.append(build, room_log(self.id))
        if self.state.history == "since-join" and self.state.encrypted_topic is not None:
            try:
                await self.set_topic(None)
            except UnibusError as error:  # the user was added, so the call must not appear to have failed
                log.warning("the new member cannot read the topic until it is set again: %s", error.message)

    async def topic(self) -> str:
        """Return the topic as of the last sync or announcement."""
        return await read_topic(self.state, self._keyring)

    async def set_topic(self, text: str | None) -> None:
        """Set the topic, first rotating the key if that is due. None encrypts the same topic under the current key."""

        async def build() -> SignedChange | None:
            topic = await self.topic() if text is None else text
            if text is None and not topic:
                return None
            key = await self.get_current_key()
            return self._sign(build_topic(self.state, key, topic))

        await self.rotate(only_if_due=True)
        await self._writer.append(build, room_log(self.id))

    async def remove(self, user: Callable[[], str]) -> None:
        """Remove a member and start a new epoch, or leave if the member is this identity."""

        async def build() -> SignedChange:
            if user() == self._replica.user:
                return self._sign(RoomLeave(successor=None))
            key = await self._get_key_to_link()
            return self._writer.signer().remove(self.state, self._replica.directory, key, user())

        await self._writer.append(build, room_log(self.id))

    async def rotate(self, *, only_if_due: bool = False) -> None:
        """Start a new epoch. With `only_if_due`, do so only if a former member or revoked device holds the key."""

        async def build() -> SignedChange | None:
            if only_if_due and not self.state.rotation_due(self._replica.directory):
                return None
            key = await self._get_key_to_link(automatic=only_if_due)
            return self._writer.signer().rotate(self.state, self._replica.directory, key)

        await self._writer.append(build, room_log(self.id))

    def _sign(self, body: StrictModel) -> SignedChange:
        return self._writer.signer().sign_room_record(self.state, self._replica.directory, body)

    async def _get_key_to_link(self, *, automatic: bool = False) -> bytes:
        """Return the key that the next epoch links back to."""
        try:
            return await self._keyring.get_current_key(self.state)
        except SealedKeyInvalidError as error:
            if automatic and isinstance(error, UserKeyUnreadableError):
                raise UserKeyUnreadableError(
                    f"the key of room {self.name!r} was sealed to a user key that a revoked device withheld from you: "
                    f"wait until another member sends a message, or run `unibus room rotate {self.state.id}`, "
                    "which hides the earlier history from later members"
                ) from error
            # A member could seal an invalid key to the owner to avoid being removed, so continue with a random one. The
            # new epoch's link is then broken and later members cannot read the earlier history, so log the error.
            log_rejection(RejectedFrame(self.id, 0, None, copy(error)))
            return secrets.token_bytes(KEY_BYTES)
