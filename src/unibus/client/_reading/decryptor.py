"""Verifies and decrypts a room's frames, fetching the keys and records that they refer to.

Messages and signals use separate instances, because their replay checks are separate. `FRAME_ERRORS` from `decrypt`,
and errors from `accept`, mean that one frame is bad. Errors from `catch_up` mean that the node is at fault.

`received_at` is a frame's arrival time (`time.monotonic`), if known. A log that was synced after that time already has
every record that the frame can refer to, so it is not fetched again.
"""

import time
from typing import NamedTuple

from unibus._errors import (
    DeviceUnknownError,
    EpochHiddenError,
    FrameInvalidError,
    HistoryUnreadableError,
    LogForkedError,
    LogRolledBackError,
    SealedKeyInvalidError,
    SealedKeyMissingError,
)
from unibus.client._context import ClientContext
from unibus.client._reading.validator import FrameValidator
from unibus.client._state.fork_evidence import ForkClaim, key_commitment
from unibus.client._state.frame_order import is_past_age_limit
from unibus.crypto.frames import (
    MESSAGE_PURPOSE,
    Envelope,
    FrameContent,
    FrameDecryptionError,
    Purpose,
    open_frame,
    verify_frame,
)
from unibus.crypto.nkeys import DeviceId
from unibus.errors import NotFoundError
from unibus.model.records import DIRECTORY, room_log
from unibus.model.room import VerifiedRoom

FRAME_ERRORS = (
    FrameInvalidError,
    EpochHiddenError,
    SealedKeyMissingError,
    SealedKeyInvalidError,
    HistoryUnreadableError,
)
"""Errors that reject a single frame without stopping the reader."""


class DecryptedFrame(NamedTuple):
    """A frame with a valid signature, which has not been validated against the logs yet. `sender` is a user id."""

    sender: str
    envelope: Envelope
    content: FrameContent


class FrameDecryptor:
    """Decrypts and validates one room's frames in delivery order."""

    def __init__(self, context: ClientContext, room: str, validator: FrameValidator | None = None) -> None:
        self._replica = context.replica
        self._keyring = context.keyring
        self._flusher = context.flusher
        self._room = room
        self._validator = FrameValidator() if validator is None else validator
        self._generation = context.flusher.trust_store.generation

    async def find_sender(self, envelope: Envelope, received_at: float | None = None) -> str:
        """Return the user whose device a frame names. Call this before any other method that takes the envelope.

        Raises:
            DeviceUnknownError: No node has the device in its directory.
        """
        replica = self._replica
        device = envelope.device
        if device not in replica.directory.devices:
            await replica.sync_until(DIRECTORY, lambda: device in replica.directory.devices, received_at)
            if device not in replica.directory.devices:
                raise DeviceUnknownError(
                    f"the frame names a device that is not in the directory ({device.nkey[:12]}…): "
                    "it is forged, or the node is hiding a new device"
                )
        return replica.directory.user_of(device)

    async def decrypt(
        self,
        frame: bytes,
        envelope: Envelope,
        purpose: Purpose = MESSAGE_PURPOSE,
        received_at: float | None = None,
        *,
        pairwise: bool = False,
    ) -> FrameContent | None:
        """Verify a frame's signature and decrypt it. `pairwise` is for frames addressed to this identity alone.

        Returns:
            The content, or None if the frame predates this identity's membership and history is not shared.

        Raises:
            VerificationError: The frame (see `FRAME_ERRORS`) or the node's log is invalid.
            NotFoundError: This identity is no longer a member.
        """
        room = await self.sync_to_epoch(envelope.epoch, received_at)
        if envelope.epoch not in room.epochs:
            verify_frame(frame, envelope, room.epoch_ref(envelope.epoch), purpose)
            raise self.report_unknown_key(room, envelope)
        try:
            key = await self._keyring.get_key(room, envelope.epoch)
        except NotFoundError:
            if room.is_former_member(self._replica.user):
                raise  # we left the room after the frame arrived
            return None
        if pairwise:
            key = self._keyring.derive_pair_key(
                key, room.epochs[envelope.epoch], self._replica.directory.user_of(envelope.device)
            )
        try:
            return open_frame(frame, envelope, key, room.epoch_ref(envelope.epoch), purpose)
        except FrameDecryptionError as error:
            raise self.report_unknown_key(room, envelope) from error

    async def catch_up(self, content: FrameContent, received_at: float | None = None) -> None:
        """Sync the logs up to the heads that a frame refers to."""
        replica = self._replica
        room_sequence = content.room_head.sequence
        directory_sequence = content.directory_head.sequence
        await replica.sync_until(DIRECTORY, lambda: directory_sequence <= replica.directory.head.sequence, received_at)
        await replica.sync_until(
            room_log(self._room), lambda: room_sequence <= replica.rooms[self._room].head.sequence, received_at
        )

    async def is_expired(self, content: FrameContent, received_at: float | None = None) -> bool:
        """Return whether a frame is past the room's age limit, so that it must be skipped once it is validated."""
        rooms = self._replica.rooms
        if not is_past_age_limit(content.sent_at, rooms[self._room].retention, time.time()):
            return False
        # An owner may have raised the limit since the log was fetched.
        await self._replica.sync_since(room_log(self._room), received_at or time.monotonic())
        return is_past_age_limit(content.sent_at, rooms[self._room].retention, time.time())

    def accept(self, envelope: Envelope, content: FrameContent, sequence: int = 0) -> None:
        """Validate a frame with `FrameValidator.accept`, and update the fork evidence."""
        room = self._replica.rooms[self._room]
        directory = self._replica.directory
        if self._generation != self._flusher.trust_store.generation:
            self._generation = self._flusher.trust_store.generation
            self._validator.forget_heads()
        position = envelope.epoch, content.room_head.sequence, content.directory_head.sequence
        try:
            self._validator.accept(envelope, content, room, directory, sequence)
        except (LogForkedError, LogRolledBackError) as error:
            head_hashes = content.room_head.hash, content.directory_head.hash
            self._record_claim(room, envelope.device, ForkClaim(position, error.code, error.message, head_hashes))
            raise
        if self._flusher.trust_store.fork_evidence.resolve(room.id, envelope.device, position):
            self._flusher.mark_dirty()

    def report_unknown_key(self, room: VerifiedRoom, envelope: Envelope) -> EpochHiddenError | FrameInvalidError:
        """Return the error for a validly signed frame whose key is not in the log, and record it as evidence."""
        epoch = envelope.epoch
        directory = self._replica.directory
        sender = directory.active_user_of(envelope.device)
        if sender is None or not room.may_write(sender, directory):
            return FrameInvalidError("the frame uses an unknown room key, and its sender has no write access")
        error = EpochHiddenError(
            f"{directory.handle_of(sender)} uses a room key that is not in the node's log: either the sender is"
            " misbehaving or the node is hiding a record, such as a removal"
        )
        commitment = key_commitment(room, epoch)
        self._record_claim(
            room, envelope.device, ForkClaim((epoch, 0, 0), error.code, error.message, commitment=commitment)
        )
        return error

    def _record_claim(self, room: VerifiedRoom, device: DeviceId, claim: ForkClaim) -> None:
        if self._flusher.trust_store.fork_evidence.add(room, self._replica.directory, device, claim):
            self._flusher.mark_dirty()  # persist it for processes that only send

    async def sync_to_epoch(self, epoch: int, received_at: float | None = None) -> VerifiedRoom:
        """Return the room's state, syncing first if `epoch` is unknown."""
        rooms = self._replica.rooms
        await self._replica.sync_until(
            room_log(self._room), lambda: self._room in rooms and epoch in rooms[self._room].epochs, received_at
        )
        return rooms[self._room]


def check_publisher(subject: str, expected: str) -> None:
    """Check that a frame arrived on its signer's subject, to which nats-server lets nobody else publish.

    Otherwise any member could replay another member's frame to a reader who has not seen it.
    """
    if subject != expected:
        raise FrameInvalidError("the frame was not published by its signer")
