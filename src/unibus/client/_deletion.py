"""The steps of deleting messages.

Attachments are deleted before the record that deletes their message, so that an interrupted deletion can be repeated.
"""

from collections.abc import Iterable
from contextlib import suppress

from unibus.client._blobs.blobs import RoomBlobs
from unibus.client.messages import Message, frame_of
from unibus.crypto.encoding import b64u
from unibus.errors import NotFoundError, UpgradeRequiredError, VerificationError
from unibus.model.bodies import RoomDelete
from unibus.model.room.deletions import Deletions


async def delete_attachments(blobs: RoomBlobs, messages: Iterable[Message]) -> None:
    """Delete each message's attachment if the message's sender uploaded it. Another member's file is kept."""
    for blob, sender in {(message.attachment.id, message.sender_id) for message in messages if message.attachment}:
        # A bad attachment, or one that claims a newer format, must not prevent the deletion of its message.
        with suppress(NotFoundError, UpgradeRequiredError, VerificationError):
            if (await blobs.find(blob)).sender_id == sender:
                await blobs.delete(blob)


def count_remaining(deletions: Deletions, message: Message) -> int:
    """Return how many messages of the frame of `message` are not deleted."""
    frame = frame_of(message)
    return deletions.count_remaining(message.sender_id, frame.id, frame.size)


def build_deletion(deletions: Deletions, message: Message, *, whole_frame: bool) -> RoomDelete | None:
    """Return the record that deletes a message, or None if nothing is left to delete.

    The record deletes the whole frame if `whole_frame` is set, or if the frame's other messages are already deleted.
    """
    frame = frame_of(message)
    remaining = count_remaining(deletions, message)
    if not remaining or (deletions.hides(message.sender_id, message.id) and not whole_frame):
        return None
    return RoomDelete(
        frame=frame.id,
        sender=message.sender_id,
        session=b64u(frame.envelope.session),
        counter=frame.envelope.counter,
        number=message.position.sequence,
        offset=None if whole_frame or remaining == 1 else message.position.offset,
    )
