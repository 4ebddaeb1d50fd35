"""A sample blob and its manifest."""

from hashlib import sha256

from tests.support.builders import RoomBuilder, identity
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import FrameContent, Purpose, seal_frame
from unibus.model.blobs import manifest_purpose

DATA = b"sealed bytes" * 10
ID = b64u(sha256(DATA).digest())


def manifest(
    room: RoomBuilder, by: str = "bob", *, blob: str = ID, epoch: int | None = None, purpose: Purpose | None = None
) -> bytes:
    """Encrypt a manifest that is valid unless an argument overrides part of it."""
    number = epoch or room.state.epoch.number
    content = FrameContent(1, room.state.head, room.builder.directory.head, (b"{}",))
    key, ref = room.key(number), room.state.epoch_ref(number)
    return seal_frame(identity(by).signing, key, ref, bytes(16), 0, content, purpose or manifest_purpose(blob)).data
