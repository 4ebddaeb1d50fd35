"""Validation of blob manifests."""

import pytest

from tests.support.builders import SIGNED_AT, DirectoryBuilder, RoomBuilder, identity, user
from unibus._errors import BlobInvalidError, FrameInvalidError, LogForkedError, LogRolledBackError, OldEpochError
from unibus.client._blobs.manifests import (
    Blob,
    key_of,
    manifest_envelope,
    open_manifest,
    seal_manifest,
    validate_manifest,
)
from unibus.client._reading.validator import FrameValidator
from unibus.crypto.blobs import COMMITMENT_BYTES, sealed_size
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import Envelope, FrameContent, seal_frame
from unibus.crypto.heads import Head
from unibus.errors import VerificationError
from unibus.model.api.schemas import BlobView
from unibus.model.blobs import BlobManifest, manifest_purpose

ID, OTHER = b64u(bytes(32)), b64u(bytes([4]) * 32)
MANIFEST = BlobManifest(name="report", size=10, key=b64u(bytes([9]) * 32))


@pytest.fixture
def room() -> RoomBuilder:
    """Ada's room, with bob as a member and rex as a reader."""
    dir_builder = DirectoryBuilder()
    dir_builder.admit("bob", "rex", "eve")
    room = RoomBuilder(dir_builder)
    room.add("bob")
    room.add("rex", role="reader")
    return room


def blob_view(manifest: bytes, by: str = "bob", *, blob: str = ID, size: int = sealed_size(10)) -> BlobView:
    return BlobView(id=blob, size=size, uploader=user(by), stored_at=SIGNED_AT, manifest=b64u(manifest))


def build_manifest(room: RoomBuilder, by: str = "bob", *, blob: str = ID) -> bytes:
    """Seal a well-formed manifest, whether or not `by` has write access."""
    key, directory = room.key(room.state.epoch.number), room.builder.directory
    return seal_manifest(blob, MANIFEST, identity(by).signing, key, room.state, directory, float(SIGNED_AT))


def forge_manifest(
    room: RoomBuilder, text: bytes, *, by: str = "bob", epoch: int = 1, room_head: Head | None = None
) -> bytes:
    """Seal a manifest with arbitrary content, epoch and room head."""
    content = FrameContent(SIGNED_AT * 1000, room_head or room.state.head, room.builder.directory.head, (text,))
    ref, key = room.state.epoch_ref(epoch), room.key(epoch)
    return seal_frame(identity(by).signing, key, ref, bytes(16), 0, content, manifest_purpose(ID)).data


def verify(listing: BlobView, room: RoomBuilder) -> Blob:
    envelope = manifest_envelope(listing)
    content = open_manifest(
        listing, room.key(envelope.epoch), room.state, room.builder.directory.user_of(envelope.device)
    )
    directory = room.builder.directory

    def accept(envelope: Envelope, content: FrameContent) -> None:
        FrameValidator().accept(envelope, content, room.state, directory)

    return validate_manifest(listing, content, directory, accept)


def test_valid_manifest_is_accepted(room: RoomBuilder) -> None:
    blob = verify(blob_view(build_manifest(room)), room)
    assert (blob.id, blob.handle, blob.name, blob.size, key_of(blob)) == (ID, "bob", "report", 10, bytes([9]) * 32)
    assert b64u(key_of(blob)) not in repr(blob) + repr(MANIFEST)


def test_unknown_members_are_ignored(room: RoomBuilder) -> None:
    text = MANIFEST.model_dump_json().replace("{", '{"thumbnail":{"width":8},').encode()
    assert verify(blob_view(forge_manifest(room, text)), room) == verify(blob_view(build_manifest(room)), room)


def test_manifest_stays_valid_after_removal(room: RoomBuilder) -> None:
    listing = blob_view(build_manifest(room))
    room.apply(room.sign_remove("bob"))
    assert verify(listing, room).handle == "bob"


@pytest.mark.parametrize("handle", ["rex", "eve"])
def test_non_writer_is_rejected(room: RoomBuilder, handle: str) -> None:
    with pytest.raises(FrameInvalidError, match="could not write"):
        verify(blob_view(build_manifest(room, handle), handle), room)


def test_removed_member_is_rejected(room: RoomBuilder) -> None:
    room.apply(room.sign_remove("bob"))
    with pytest.raises(FrameInvalidError, match="could not write"):
        verify(blob_view(build_manifest(room)), room)


def test_old_epoch_is_rejected(room: RoomBuilder) -> None:
    room.apply(room.sign_remove("rex"))
    with pytest.raises(OldEpochError):
        verify(blob_view(forge_manifest(room, MANIFEST.model_dump_json().encode(), epoch=1)), room)


@pytest.mark.parametrize(
    ("head", "error"), [(Head(2, bytes(32)), LogForkedError), (Head(9, bytes(32)), LogRolledBackError)]
)
def test_unknown_head_is_rejected(room: RoomBuilder, head: Head, error: type[VerificationError]) -> None:
    with pytest.raises(error):
        verify(blob_view(forge_manifest(room, MANIFEST.model_dump_json().encode(), room_head=head)), room)


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"{}",
        b"[1]",
        b"\xff",
        MANIFEST.model_dump_json().replace("report", "../report").encode(),
        MANIFEST.model_dump_json().replace("10", "-1").encode(),
        MANIFEST.model_dump_json().replace("report", "\\u0000").encode(),
    ],
)
def test_malformed_content_is_rejected(room: RoomBuilder, text: bytes) -> None:
    with pytest.raises(BlobInvalidError, match="is malformed"):
        verify(blob_view(forge_manifest(room, text)), room)


@pytest.mark.parametrize(
    ("change", "pattern"),
    [
        ({"blob": OTHER}, "modified or belongs to another blob"),
        ({"by": "ada"}, "reported uploader"),
        ({"size": sealed_size(11)}, "reported size"),
        ({"size": sealed_size(10) - COMMITMENT_BYTES}, "reported size"),
    ],
)
def test_server_metadata_must_match_manifest(room: RoomBuilder, change: dict[str, str], pattern: str) -> None:
    with pytest.raises(BlobInvalidError, match=pattern):
        verify(blob_view(build_manifest(room), **change), room)  # type: ignore[arg-type]  # the type differs per case


def test_malformed_frame_is_rejected(room: RoomBuilder) -> None:
    for raw in (b"", b"x" * 300):
        with pytest.raises(BlobInvalidError):
            verify(blob_view(raw), room)
    for text in ("=", "A"):
        with pytest.raises(BlobInvalidError):
            verify(blob_view(b"").model_copy(update={"manifest": text}), room)
