"""Encrypts and verifies blob manifests, by the same rules as messages.

The node is not trusted to pair a manifest with its blob: the signature covers the blob id, and the signer must have
had write access to the room.
"""

import secrets
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime

from unibus._errors import BlobInvalidError, FrameInvalidError
from unibus.client.messages import from_unix_ms
from unibus.crypto.blobs import sealed_size
from unibus.crypto.encoding import load_signed_json, unb64u
from unibus.crypto.frames import Envelope, FrameContent, FrameDecryptionError, open_frame, read_envelope, seal_frame
from unibus.crypto.nkeys import SigningKey
from unibus.errors import InvalidInputError, UpgradeRequiredError
from unibus.model.api.schemas import BlobView
from unibus.model.blobs import BlobManifest, manifest_purpose
from unibus.model.directory.state import DirectoryState
from unibus.model.room.state import RoomState


@dataclass(frozen=True, slots=True)
class Blob:
    """Verified metadata of a file that is stored in a room.

    Attributes:
        id: The blob id, a hash of the ciphertext.
        sender_id: The uploader's user id.
        handle: The uploader's handle.
        stored_at: Upload time, by the uploader's clock.
    """

    id: str
    sender_id: str
    handle: str
    stored_at: datetime
    _manifest: BlobManifest

    @property
    def name(self) -> str:
        """The file name that the uploader chose."""
        return self._manifest.name

    @property
    def size(self) -> int:
        """The plaintext size in bytes."""
        return self._manifest.size

    @property
    def media_type(self) -> str | None:
        """The media type that the uploader gave, such as "image/png"."""
        return self._manifest.media_type

    def __repr__(self) -> str:
        return f"Blob({self.id}, {self.name!r}, {self.size} bytes, from {self.handle})"


def key_of(blob: Blob) -> bytes:
    """Return the blob's encryption key."""
    return unb64u(blob._manifest.key, size=32)  # noqa: SLF001 - hidden from applications


def seal_manifest(
    blob_id: str,
    manifest: BlobManifest,
    signing_key: SigningKey,
    room_key: bytes,
    room: RoomState,
    directory: DirectoryState,
    now: float,
) -> bytes:
    """Encrypt and sign a manifest as a frame in a new session. `room_key` is current; `now` is in Unix seconds."""
    payload = manifest.model_dump_json(exclude_none=True).encode()
    content = FrameContent(int(now * 1000), room.head, directory.head, (payload,))
    ref = room.epoch_ref(room.epoch.number)
    session = secrets.token_bytes(16)
    counter = 0
    return seal_frame(signing_key, room_key, ref, session, counter, content, manifest_purpose(blob_id)).data


def manifest_envelope(view: BlobView) -> Envelope:
    """Return the manifest's envelope, without verifying it."""
    try:
        return read_envelope(unb64u(view.manifest))
    except (FrameInvalidError, InvalidInputError) as error:
        raise BlobInvalidError(f"the node returned a malformed manifest for blob {view.id}") from error


def open_manifest(view: BlobView, key: bytes, room: RoomState, sender: str) -> FrameContent:
    """Verify a manifest's signature and decrypt it. `sender` is the user whose device its envelope names.

    Raises:
        BlobInvalidError: The manifest was not signed for this blob and room, or not by the reported uploader.
        FrameDecryptionError: The signature is valid, but `key` does not decrypt it.
    """
    frame = unb64u(view.manifest)
    envelope = read_envelope(frame)
    try:
        content = open_frame(frame, envelope, key, room.epoch_ref(envelope.epoch), manifest_purpose(view.id))
    except FrameDecryptionError:
        raise
    except FrameInvalidError as error:
        raise BlobInvalidError(f"the manifest of blob {view.id} was modified or belongs to another blob") from error
    if sender != view.uploader:
        raise BlobInvalidError(f"the reported uploader of blob {view.id} did not sign its manifest")
    return content


def validate_manifest(
    view: BlobView, content: FrameContent, directory: DirectoryState, accept: Callable[[Envelope, FrameContent], None]
) -> Blob:
    """Validate a decrypted manifest. `accept` checks it like a message (see `FrameValidator`), and may raise.

    Raises:
        BlobInvalidError: The manifest is malformed, or its size differs from the node's.
        UpgradeRequiredError: The blob has a newer format.
    """
    envelope = read_envelope(unb64u(view.manifest))
    accept(envelope, content)
    try:
        (payload,) = content.messages
        match fields := load_signed_json(payload):
            case {"v": int(version)} if version > 1:
                raise UpgradeRequiredError(
                    f"blob {view.id} was uploaded with a newer unibus: upgrade unibus on this machine"
                )
        manifest = BlobManifest.model_validate(fields)
    except (ValueError, InvalidInputError) as error:
        raise BlobInvalidError(f"the manifest of blob {view.id} is malformed") from error
    handle = directory.handle_of(view.uploader)
    if view.size != sealed_size(manifest.size):
        raise BlobInvalidError(f"the reported size of blob {view.id} does not match its manifest")
    return Blob(view.id, view.uploader, handle, from_unix_ms(content.sent_at), manifest)
