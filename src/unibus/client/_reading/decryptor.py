"""Opens the frames of a room: fetches their key and the logs that they refer to, verifies, decrypts and judges them.

Stored messages and signals go through the same steps, each with an `Opener` of its own, because they are checked for
replays separately. `unseal` and `accept` raise what is wrong with a frame, `catch_up` what is wrong with the server.

`came` is when a frame arrived (`time.monotonic`): what was fetched after that is not fetched again. None means unknown.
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
"""What is wrong with a frame that cannot be opened."""


class Opener:
    """Opens one room's frames in the order in which the bus shows them."""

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
        """What is in the frame; None for one from before this identity joined a room whose history is not shared.

        `alone` says that no other member can read it.

        Raises what is in REFUSED; and as `Replica.sync_room`, to look for epoch and key.
        """
        room = await self.know_epoch(envelope.epoch, came)
        if envelope.epoch not in room.epochs:
            verify_frame(frame, envelope, room.epoch_ref(envelope.epoch), purpose)
            raise self.under_other_key(room, envelope)
        try:
            key = await self._keyring.key(room, envelope.epoch)
        except NotFoundError:
            if room.departure(self._replica.user):
                raise  # they have gone since it came
            return None
        if alone:
            key = self._keyring.paired(key, await self._sealing_key(envelope.sender, came))
        try:
            return open_frame(frame, envelope, key, room.epoch_ref(envelope.epoch), purpose)
        except OtherKey as error:
            raise self.under_other_key(room, envelope) from error

    async def catch_up(self, content: Content, came: float | None = None) -> None:
        """Fetch what the frame names and is not known yet. Raises as `Replica.sync_room` and `sync_directory`."""
        replica, room, directory = self._replica, content.room_head.sequence, content.directory_head.sequence
        await replica.look_for(DIRECTORY, lambda: directory <= replica.directory.head.sequence, came)
        await replica.look_for(room_log(self._room), lambda: room <= replica.rooms[self._room].head.sequence, came)

    def accept(self, envelope: Envelope, content: Content, at: int = 0) -> None:
        """Return if the frame may be believed, which stands at the number `at`. Raises as `FrameValidator.accept`."""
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
        """What it means that the frame, whose signature holds, is under a key that is not in the room's log."""
        sender, epoch, directory = envelope.sender, envelope.epoch, self._replica.directory
        if not room.may_write(sender, directory):
            return FrameInvalidError("a frame under a key that the room does not have, from somebody who may not write")
        error = EpochHiddenError(
            f"{directory.handle_of(sender)} uses a room key that the server does not show: one of the two lies, and may"
            " hide a removal from you"
        )
        shown = shown_key(room, epoch)
        self._contradicted(room, sender, Claim((epoch, 0, 0), error.code, error.message, shown=shown))
        return error

    def _contradicted(self, room: Room, sender: str, claim: Claim) -> None:
        if self._keeper.memory.contradictions.add(room, self._replica.directory, sender, claim):
            self._keeper.shown()  # the next process may be one that only sends

    async def _sealing_key(self, user: str, came: float | None) -> bytes:
        users = self._replica.directory.users
        await self._replica.look_for(DIRECTORY, lambda: user in users, came)
        if user not in users:
            raise FrameInvalidError("a frame of somebody who was never on the bus")
        return users[user].sealing

    async def know_epoch(self, epoch: int, came: float | None = None) -> Room:
        """The room, with that epoch if there is one. Raises as `Replica.sync_room`."""
        rooms = self._replica.rooms
        await self._replica.look_for(
            room_log(self._room), lambda: self._room in rooms and epoch in rooms[self._room].epochs, came
        )
        return rooms[self._room]


def check_publisher(subject: str, expected: str) -> None:
    """Return if the frame came on its sender's own subject, for which the bus's permissions vouch. Raises FrameInvalidError.

    Else any member could show an old frame of another's to who has not seen it, or begins to read anew.
    """
    if subject != expected:
        raise FrameInvalidError("a frame that somebody else published than signed it")
