"""Verifies and decrypts a room's frames, fetching the keys and records that they refer to.

Messages and signals use separate instances, because their replay checks are separate. Errors from `decrypt` and
`accept` concern the frame; errors from `catch_up` concern the server.

`received_at` is a frame's arrival time (`time.monotonic`), if known. A log that was synced later is not fetched again.
"""

from unibus.client._context import ClientContext
from unibus.client._reading.validator import FrameValidator
from unibus.client._state.fork_evidence import Claim, shown_key
from unibus.crypto.frames import MESSAGES, Content, Envelope, OtherKey, Purpose, open_frame, verify_frame
from unibus.errors import (
    EpochHiddenError,
    FrameInvalidError,
    HistoryUnreadableError,
    LogForkedError,
    LogRolledBackError,
    NotFoundError,
    SealedKeyInvalidError,
    SealedKeyMissingError,
)
from unibus.model.records import DIRECTORY, room_log
from unibus.model.room import Room

REFUSED = (FrameInvalidError, EpochHiddenError, SealedKeyMissingError, SealedKeyInvalidError, HistoryUnreadableError)
"""Errors that reject a single frame without stopping the reader."""


class Opener:
    """Decrypts and validates one room's frames in delivery order."""

    def __init__(self, context: ClientContext, room: str, judge: FrameValidator | None = None) -> None:
        self._replica = context.replica
        self._keyring = context.keyring
        self._keeper = context.keeper
        self._room = room
        self._judge = FrameValidator() if judge is None else judge

    async def unseal(
        self,
        frame: bytes,
        envelope: Envelope,
        purpose: Purpose = MESSAGES,
        came: float | None = None,
        *,
        alone: bool = False,
    ) -> Content | None:
        """Verify a frame's signature and decrypt it. `pairwise` is for frames addressed to this identity alone.

        Returns:
            The content, or None if the frame predates this identity's membership and history is not shared.

        Raises:
            VerificationError: The frame (see `FRAME_ERRORS`) or the server's log is invalid.
            NotFoundError: This identity is no longer a member.
        """
        room = await self.know_epoch(envelope.epoch, came)
        if envelope.epoch not in room.epochs:
            verify_frame(frame, envelope, room.epoch_ref(envelope.epoch), purpose)
            raise self.under_other_key(room, envelope)
        try:
            key = await self._keyring.key(room, envelope.epoch)
        except NotFoundError:
            if room.departure(self._replica.user):
                raise  # we left the room after the frame arrived
            return None
        if alone:
            key = self._keyring.paired(key, await self._sealing_key(envelope.sender, came))
        try:
            return open_frame(frame, envelope, key, room.epoch_ref(envelope.epoch), purpose)
        except OtherKey as error:
            raise self.under_other_key(room, envelope) from error

    async def catch_up(self, content: Content, came: float | None = None) -> None:
        """Sync the logs up to the heads that a frame refers to."""
        replica, room, directory = self._replica, content.room_head.sequence, content.directory_head.sequence
        await replica.look_for(DIRECTORY, lambda: directory <= replica.directory.head.sequence, came)
        await replica.look_for(room_log(self._room), lambda: room <= replica.rooms[self._room].head.sequence, came)

    def accept(self, envelope: Envelope, content: Content, at: int = 0) -> None:
        """Validate a frame with `FrameValidator.accept`, and update the fork evidence."""
        room, directory = self._replica.rooms[self._room], self._replica.directory
        place = envelope.epoch, content.room_head.sequence, content.directory_head.sequence
        try:
            self._judge.accept(envelope, content, room, directory, at)
        except (LogForkedError, LogRolledBackError) as error:
            named = content.room_head.hash, content.directory_head.hash
            self._contradicted(room, envelope.sender, Claim(place, error.code, error.message, named))
            raise
        if self._keeper.memory.contradictions.end(room.id, envelope.sender, place):
            self._keeper.shown()

    def under_other_key(self, room: Room, envelope: Envelope) -> EpochHiddenError | FrameInvalidError:
        """Return the error for a validly signed frame whose key is not in the log, and record it as evidence."""
        sender, epoch, directory = envelope.sender, envelope.epoch, self._replica.directory
        if not room.may_write(sender, directory):
            return FrameInvalidError("the frame uses an unknown room key, and its sender has no write access")
        error = EpochHiddenError(
            f"{directory.handle_of(sender)} uses a room key that is not in the server's log: either the sender is"
            " misbehaving or the server is hiding a record, such as a removal"
        )
        shown = shown_key(room, epoch)
        self._contradicted(room, sender, Claim((epoch, 0, 0), error.code, error.message, shown=shown))
        return error

    def _contradicted(self, room: Room, sender: str, claim: Claim) -> None:
        if self._keeper.memory.contradictions.add(room, self._replica.directory, sender, claim):
            self._keeper.shown()  # persist it for processes that only send

    async def _sealing_key(self, user: str, came: float | None) -> bytes:
        users = self._replica.directory.users
        await self._replica.look_for(DIRECTORY, lambda: user in users, came)
        if user not in users:
            raise FrameInvalidError("the frame's sender is not in the directory")
        return users[user].sealing

    async def know_epoch(self, epoch: int, came: float | None = None) -> Room:
        """Return the room's state, syncing first if `epoch` is unknown."""
        rooms = self._replica.rooms
        await self._replica.look_for(
            room_log(self._room), lambda: self._room in rooms and epoch in rooms[self._room].epochs, came
        )
        return rooms[self._room]


def check_publisher(subject: str, expected: str) -> None:
    """Check that a frame arrived on its signer's subject, to which the broker lets nobody else publish.

    Otherwise any member could replay another member's frame to a reader who has not seen it.
    """
    if subject != expected:
        raise FrameInvalidError("the frame was not published by its signer")
