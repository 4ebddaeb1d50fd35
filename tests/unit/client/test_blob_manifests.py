"""Validation of blob manifests."""

import pytest

from tests.support.builders import AT, RoomStory, Story, identity, user
from unibus.client._blobs.manifests import Blob, believe, manifest_epoch, open_manifest, seal_manifest
from unibus.client._reading.validator import FrameValidator
from unibus.crypto.blobs import COMMITMENT, sealed_size
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import Content, Envelope, seal_frame
from unibus.crypto.heads import Head
from unibus.errors import (
    BlobInvalidError,
    FrameInvalidError,
    LogForkedError,
    LogRolledBackError,
    OldEpochError,
    VerificationError,
)
from unibus.model.blobs import BlobManifest, manifest_purpose
from unibus.model.wire import BlobView

ID, OTHER = b64u(bytes(32)), b64u(bytes([4]) * 32)
MANIFEST = BlobManifest(name="report", size=10, key=b64u(bytes([9]) * 32))


@pytest.fixture
def room() -> RoomStory:
    """Ada's room, with bob as a member and rex as a reader."""
    story = Story()
    story.admit("bob", "rex", "eve")
    room = RoomStory(story)
    room.add("bob")
    room.add("rex", role="reader")
    return room


def view(manifest: bytes, by: str = "bob", *, blob: str = ID, size: int = sealed_size(10)) -> BlobView:
    return BlobView(id=blob, size=size, uploader=user(by), stored_at=AT, manifest=b64u(manifest))


def sealed(room: RoomStory, by: str = "bob", *, blob: str = ID) -> bytes:
    """Seal a well-formed manifest, whether or not `by` has write access."""
    key, directory = room.key(room.state.epoch.number), room.story.directory
    return seal_manifest(blob, MANIFEST, identity(by).signing, key, room.state, directory, float(AT))


def forged(room: RoomStory, text: bytes, *, by: str = "bob", epoch: int = 1, knows: Head | None = None) -> bytes:
    """Seal a manifest with arbitrary content, epoch and room head."""
    content = Content(AT * 1000, knows or room.state.head, room.story.directory.head, (text,))
    ref, key = room.state.epoch_ref(epoch), room.key(epoch)
    return seal_frame(identity(by).signing, key, ref, bytes(16), 0, content, manifest_purpose(ID))


def judged(shown: BlobView, room: RoomStory) -> Blob:
    content = open_manifest(shown, room.key(manifest_epoch(shown)), room.state)
    directory = room.story.directory

    def accept(envelope: Envelope, content: Content) -> None:
        FrameValidator().accept(envelope, content, room.state, directory)

    return believe(shown, content, directory, accept)


def test_a_writers_manifest_is_believed(room: RoomStory) -> None:
    blob = judged(view(sealed(room)), room)
    assert (blob.id, blob.handle, blob.name, blob.size, blob.key) == (ID, "bob", "report", 10, bytes([9]) * 32)
    assert b64u(blob.key) not in repr(blob) + repr(blob.manifest)


def test_it_is_believed_after_its_signer_has_left(room: RoomStory) -> None:
    shown = view(sealed(room))
    room.take(room.removal("bob"))
    assert judged(shown, room).handle == "bob"


@pytest.mark.parametrize("who", ["rex", "eve"])
def test_who_may_not_write_is_not_believed(room: RoomStory, who: str) -> None:
    with pytest.raises(FrameInvalidError, match="could not write"):
        judged(view(sealed(room, who), who), room)


def test_who_was_removed_is_not_believed(room: RoomStory) -> None:
    room.take(room.removal("bob"))
    with pytest.raises(FrameInvalidError, match="could not write"):
        judged(view(sealed(room)), room)


def test_a_key_from_before_a_removal_is_not_used_by_who_knew(room: RoomStory) -> None:
    room.take(room.removal("rex"))
    with pytest.raises(OldEpochError):
        judged(view(forged(room, MANIFEST.model_dump_json().encode(), epoch=1)), room)


@pytest.mark.parametrize(
    ("head", "error"), [(Head(2, bytes(32)), LogForkedError), (Head(9, bytes(32)), LogRolledBackError)]
)
def test_heads_that_are_not_in_the_log_are_not_believed(
    room: RoomStory, head: Head, error: type[VerificationError]
) -> None:
    with pytest.raises(error):
        judged(view(forged(room, MANIFEST.model_dump_json().encode(), knows=head)), room)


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
def test_a_members_nonsense_is_named(room: RoomStory, text: bytes) -> None:
    with pytest.raises(BlobInvalidError, match="is malformed"):
        judged(view(forged(room, text)), room)


@pytest.mark.parametrize(
    ("change", "name"),
    [
        ({"blob": OTHER}, "modified or belongs to another blob"),
        ({"by": "ada"}, "reported uploader"),
        ({"size": sealed_size(11)}, "reported size"),
        ({"size": sealed_size(10) - COMMITMENT}, "reported size"),
    ],
)
def test_what_a_server_shows_with_it_has_to_fit(room: RoomStory, change: dict[str, str], name: str) -> None:
    with pytest.raises(BlobInvalidError, match=name):
        judged(view(sealed(room), **change), room)  # type: ignore[arg-type]  # the type differs per case


def test_what_is_no_manifest_at_all_is_named(room: RoomStory) -> None:
    for raw in (b"", b"x" * 300):
        with pytest.raises(BlobInvalidError):
            judged(view(raw), room)
    for text in ("=", "A"):
        with pytest.raises(BlobInvalidError):
            judged(view(b"").model_copy(update={"manifest": text}), room)
