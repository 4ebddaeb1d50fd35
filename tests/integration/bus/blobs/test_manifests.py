"""An invalid manifest from a malicious member affects only its own blob."""

import json
import secrets
from collections.abc import Callable
from hashlib import sha256
from itertools import product
from pathlib import Path

import pytest

from tests.integration.bus.blobs.scenario import BlobScenario, list_names
from tests.support.builders import SIGNED_AT, seal_chunks
from tests.support.gcm_collision import colliding_chunk
from tests.support.internals import context_of, directory_of, state_of
from unibus._errors import BlobInvalidError
from unibus.client.messages import RejectedFrame
from unibus.crypto.blobs import commitment
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import FrameContent, seal_frame
from unibus.crypto.heads import EMPTY_HEAD, Head
from unibus.errors import VerificationError
from unibus.model.blobs import manifest_purpose

pytestmark = pytest.mark.asyncio(loop_scope="module")

CONTENT = b"x"
ManifestFactory = Callable[[str], str]
"""Builds a manifest for `CONTENT` from the encoded blob key."""


async def store(scenario: BlobScenario, sealed: bytes, *messages: str, **changes: object) -> str:
    """Upload ciphertext as bob with an arbitrary manifest, and return the blob ID."""
    client, room = scenario.clients["bob"], state_of(scenario.rooms["bob"])
    blob = b64u(sha256(sealed).digest())
    fields = {
        "sent_at": SIGNED_AT * 1000,
        "room_head": room.head,
        "directory_head": directory_of(client).head,
    } | changes
    content = FrameContent(messages=tuple(text.encode("utf-8", "surrogatepass") for text in messages), **fields)  # type: ignore[arg-type]
    key, epoch = await context_of(client).keyring.get_current_key(room), room.epoch_ref(room.epoch.number)
    signing = context_of(client).identity.signing
    frame = seal_frame(signing, key, epoch, secrets.token_bytes(16), 0, content, manifest_purpose(blob)).data
    await scenario.request("bob", "PUT", f"/{blob}/upload", json.dumps({"size": len(sealed)}).encode())
    await scenario.request("bob", "PATCH", f"/{blob}/upload?offset=0", sealed)
    await scenario.request("bob", "POST", f"/{blob}/upload", json.dumps({"manifest": b64u(frame)}).encode())
    return blob


def manifest(**changes: object) -> ManifestFactory:
    """Return a factory for a valid manifest with `changes` applied. None omits a field."""

    def text(key: str) -> str:
        fields = {"name": "x", "size": 1, "key": key} | changes
        return json.dumps({name: value for name, value in fields.items() if value is not None})

    return text


INVALID_MANIFESTS: dict[str, ManifestFactory] = {
    "nothing": lambda _: "",
    "no object": lambda _: "[]",
    "nested deeply": lambda _: '{"name":' + "[" * 1500 + "]" * 1500 + "}",
    "a duplicate field": lambda key: f'{{"key":"{b64u(bytes(32))}","key":"{key}","name":"x","size":1}}',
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


async def test_invalid_manifests_do_not_break_listing(scenario: BlobScenario) -> None:
    async def store_with(*messages: ManifestFactory, **changes: object) -> str:
        key = secrets.token_bytes(32)
        return await store(
            scenario, seal_chunks(key, CONTENT, 0, final=True), *(text(b64u(key)) for text in messages), **changes
        )

    bad = {label: await store_with(text) for label, text in INVALID_MANIFESTS.items()}
    bad |= {"no message": await store_with(), "two messages": await store_with(manifest(), manifest())}
    for log, head in product(("room_head", "directory_head"), (EMPTY_HEAD, Head(2**32 - 1, bytes(32)))):
        bad[f"{log} {head.sequence}"] = await store_with(manifest(), **{log: head})
    await store_with(manifest(name="before all clocks"), sent_at=0)
    await store_with(manifest(name="beyond all calendars"), sent_at=2**64 - 1)
    rejected: list[RejectedFrame] = []
    blobs = await scenario.rooms["ada"].blobs(on_rejected=rejected.append)
    assert [info.name for info in blobs] == ["before all clocks", "beyond all calendars"]
    assert len(rejected) == len(bad)
    for label, blob in bad.items():
        with pytest.raises(VerificationError):
            pytest.fail(f"{label} was accepted: {await scenario.rooms['ada'].blob(blob)}")


async def test_blob_id_commits_to_the_key(scenario: BlobScenario, tmp_path: Path) -> None:
    # This chunk decrypts under two keys. Without key commitment, a re-upload could change the content behind an ID.
    first_key, second_key = bytes(32), bytes([1]) * 32
    sealed = commitment(first_key) + colliding_chunk(first_key, second_key)
    blob = await store(scenario, sealed, manifest(size=16)(b64u(first_key)))
    await scenario.rooms["ada"].get_blob(blob, tmp_path / "target")
    await scenario.rooms["bob"].delete_blob(blob)
    assert await store(scenario, sealed, manifest(size=16)(b64u(second_key))) == blob
    with pytest.raises(BlobInvalidError, match="another key"):
        await scenario.rooms["ada"].get_blob(blob, tmp_path / "again")
    assert list_names(tmp_path) == ["target"]
