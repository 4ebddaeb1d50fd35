"""An invalid manifest from a malicious member affects only its own blob."""

import json
import secrets
from collections.abc import AsyncIterator, Callable
from hashlib import sha256
from itertools import product
from pathlib import Path

import pytest

from tests.integration.e2e.blobs.scenario import Scene, blob_scene, names
from tests.support.builders import AT, seal_chunks
from tests.support.internals import context_of
from tests.support.node_options import StartNode
from tests.unit.crypto.two_keys import chunk_of_two_keys
from unibus.client.messages import RejectedFrame
from unibus.crypto.blobs import commitment
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import Content, seal_frame
from unibus.crypto.heads import EMPTY, Head
from unibus.errors import BlobInvalidError, VerificationError
from unibus.model.blobs import manifest_purpose

ONE = b"x"
Text = Callable[[str], str]
"""Builds a manifest for `CONTENT` from the encoded blob key."""


@pytest.fixture
async def scene(start_node: StartNode, data_dir: Path) -> AsyncIterator[Scene]:
    async with blob_scene(start_node, data_dir) as scene:
        yield scene


async def store(scene: Scene, sealed: bytes, *messages: str, **changes: object) -> str:
    """Upload ciphertext as bob with an arbitrary manifest, and return the blob ID."""
    bus, room = scene.buses["bob"], scene.rooms["bob"].state
    blob = b64u(sha256(sealed).digest())
    told = {"sent_at": AT * 1000, "room_head": room.head, "directory_head": bus.directory.head} | changes
    content = Content(messages=tuple(text.encode("utf-8", "surrogatepass") for text in messages), **told)  # type: ignore[arg-type]
    key, epoch = await context_of(bus).keyring.current(room), room.epoch_ref(room.epoch.number)
    signing = bus.identity.signing
    frame = seal_frame(signing, key, epoch, secrets.token_bytes(16), 0, content, manifest_purpose(blob))
    await scene.ask("bob", "PUT", f"/{blob}/upload", json.dumps({"size": len(sealed)}).encode())
    await scene.ask("bob", "PATCH", f"/{blob}/upload?offset=0", sealed)
    await scene.ask("bob", "POST", f"/{blob}/upload", json.dumps({"manifest": b64u(frame)}).encode())
    return blob


def manifest(**changes: object) -> Text:
    """Return a factory for a valid manifest with `changes` applied. None omits a field."""

    def text(key: str) -> str:
        told = {"name": "x", "size": 1, "key": key} | changes
        return json.dumps({name: value for name, value in told.items() if value is not None})

    return text


REFUSED: dict[str, Text] = {
    "nothing": lambda _: "",
    "no object": lambda _: "[]",
    "nested deeply": lambda _: '{"name":' + "[" * 1500 + "]" * 1500 + "}",
    "a duplicate field": lambda key: f'{{"key":"{b64u(bytes(32))}","key":"{key}","name":"x","size":1}}',
    "an unknown field": manifest(more=1),
    "no name": manifest(name=None),
    "an empty name": manifest(name=""),
    "a name that is a path": manifest(name="../x"),
    "a lone surrogate": manifest(name="\ud800"),
    "an unescaped lone surrogate": lambda key: f'{{"key":"{key}","name":"\ud800","size":1}}',
    "a name that is too long": manifest(name="x" * 256),
    "a name that is a number": manifest(name=1),
    "a size below zero": manifest(size=-1),
    "a size of another blob": manifest(size=2),
    "a size beyond a key's budget": manifest(size=2**48 + 1),
    "the largest size that JSON carries": manifest(size=2**53 - 1),
    "a size beyond it": manifest(size=2**64),
    "a size of 2,000 digits": manifest(size=10**1999),
    "a size that is a fraction": manifest(size=1.0),
    "a size beyond a double": lambda key: f'{{"key":"{key}","name":"x","size":1e999}}',
    "a size that is NaN": lambda key: f'{{"key":"{key}","name":"x","size":NaN}}',
    "a size that is true": manifest(size=True),
    "a short key": lambda key: manifest(key=key[:-1])(key),
    "a long key": lambda key: manifest(key=key + "A")(key),
    "a key with stray bits": lambda key: manifest(key=key[:-1] + "B")(key),
    "an invalid type": manifest(media_type="x"),
    "a type of two lines": manifest(media_type="text/plain\n"),
    "a type that is too long": manifest(media_type="text/" + "x" * 123),
}


async def test_no_manifest_ends_the_list(scene: Scene) -> None:
    async def stored(*messages: Text, **changes: object) -> str:
        key = secrets.token_bytes(32)
        return await store(
            scene, seal_chunks(key, ONE, 0, ends=True), *(text(b64u(key)) for text in messages), **changes
        )

    bad = {what: await stored(text) for what, text in REFUSED.items()}
    bad |= {"no message": await stored(), "two messages": await stored(manifest(), manifest())}
    for log, head in product(("room_head", "directory_head"), (EMPTY, Head(2**32 - 1, bytes(32)))):
        bad[f"{log} {head.sequence}"] = await stored(manifest(), **{log: head})
    await stored(manifest(name="before all clocks"), sent_at=0)
    await stored(manifest(name="beyond all calendars"), sent_at=2**64 - 1)
    refused: list[RejectedFrame] = []
    listed = await scene.rooms["ada"].blobs(on_rejected=refused.append)
    assert [found.name for found in listed] == ["before all clocks", "beyond all calendars"]
    assert len(refused) == len(bad)
    for what, blob in bad.items():
        with pytest.raises(VerificationError):
            pytest.fail(f"{what} was accepted: {await scene.rooms['ada'].blob(blob)}")


async def test_one_id_has_one_content_whatever_its_manifest_says(scene: Scene, tmp_path: Path) -> None:
    # This chunk decrypts under two keys. Without key commitment, a re-upload could change the content behind an ID.
    one, other = bytes(32), bytes([1]) * 32
    sealed = commitment(one) + chunk_of_two_keys(one, other)
    blob = await store(scene, sealed, manifest(size=16)(b64u(one)))
    await scene.rooms["ada"].get_blob(blob, tmp_path / "target")
    await scene.rooms["bob"].delete_blob(blob)
    assert await store(scene, sealed, manifest(size=16)(b64u(other))) == blob
    with pytest.raises(BlobInvalidError, match="another key"):
        await scene.rooms["ada"].get_blob(blob, tmp_path / "again")
    assert names(tmp_path) == ["data", "target"]
