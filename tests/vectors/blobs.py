"""Vectors for blob encryption, blob manifests and invites."""

from hashlib import sha256

from tests.support.builders import first_identity, seal_chunks, user
from tests.vectors.frames import HEADS, SESSION
from tests.vectors.keys import EPOCH, KEY
from tests.vectors.strict_json import REJECTED
from unibus.crypto.blobs import COMMITMENT_BYTES, commitment
from unibus.crypto.encoding import b64u, dump_json
from unibus.crypto.frames import FrameContent, seal_frame
from unibus.crypto.invites import DecodedToken
from unibus.crypto.nkeys import SigningKey
from unibus.model.blobs import BlobManifest, manifest_purpose

Json = dict[str, object]
BLOB_KEY = bytes(range(32))
SIZES = {"an empty blob": 0, "five bytes": 5, "one full chunk": 65_536, "one extra byte": 65_537}


def plaintext(size: int) -> bytes:
    """The vectors' plaintext: byte i is i modulo 251."""
    return bytes(i % 251 for i in range(size))


def blob_vectors() -> Json:
    """Build `blobs.json`."""
    small_blob = seal_chunks(BLOB_KEY, plaintext(5), 0, final=True)
    key_commitment, chunk = small_blob[:COMMITMENT_BYTES], small_blob[COMMITMENT_BYTES:]
    unterminated = seal_chunks(BLOB_KEY, plaintext(65_536), 0, final=False)
    invalid = {
        "a bit flipped": key_commitment + bytes([chunk[0] ^ 1]) + chunk[1:],
        "truncated inside the tag": small_blob[:-1],
        "empty input": b"",
        "the commitment alone": key_commitment,
        "without the commitment": chunk,
        "with the commitment of another key": commitment(bytes(32)) + chunk,
        "sixteen extra bytes": small_blob + bytes(16),
        "sealed under another key": seal_chunks(bytes(32), plaintext(5), 0, final=True),
        "chunks numbered from one": key_commitment + seal_chunks(BLOB_KEY, plaintext(5), 1, final=True),
    }
    return {
        "comment": "key_hex seals; byte i of the plaintext is i modulo 251; id is the SHA-256 of all sealed bytes, of "
        "which the first 32 are the commitment to the key",
        "key_hex": BLOB_KEY.hex(),
        "blobs": [_blob(comment, size) for comment, size in SIZES.items()],
        "invalid": [
            {"comment": comment, "sealed_hex": sealed.hex(), "error": "blob-invalid"}
            for comment, sealed in invalid.items()
        ],
        "truncated_at_chunk": {
            "comment": "a first chunk of 65,536 bytes that is not marked as the last, and nothing after it: invalid",
            "sealed_sha256": b64u(sha256(unterminated).digest()),
            "error": "blob-invalid",
        },
        "manifest": _manifest(),
        "manifests": _manifests(),
        "invite": _invite(),
    }


def _blob(comment: str, size: int) -> Json:
    sealed = seal_chunks(BLOB_KEY, plaintext(size), 0, final=True)
    return {
        "comment": comment,
        "size": size,
        "sealed_size": len(sealed),
        "id": b64u(sha256(sealed).digest()),
        "prefix_hex": sealed[:64].hex(),
        "suffix_hex": sealed[-32:].hex(),
    }


def _manifest() -> Json:
    sealed = seal_chunks(BLOB_KEY, plaintext(5), 0, final=True)
    blob = b64u(sha256(sealed).digest())
    manifest = BlobManifest(name="notes.txt", size=5, key=b64u(BLOB_KEY), media_type="text/plain")
    content = FrameContent(1_800_000_000_123, *HEADS, (manifest.model_dump_json(exclude_none=True).encode(),))
    frame = seal_frame(first_identity("ada").signing, KEY, EPOCH, SESSION, 0, content, manifest_purpose(blob)).data
    return {
        "comment": "a frame of purpose 'blob manifest' about the blob's id; invalid as a message or for another id",
        "bus": EPOCH.bus,
        "room": EPOCH.room,
        "number": EPOCH.number,
        "room_key_hex": KEY.hex(),
        "blob": blob,
        "sender": user("ada"),
        "manifest": manifest.model_dump(exclude_none=True),
        "frame_hex": frame.hex(),
        "other_blob": b64u(bytes(32)),
        "error": "frame-invalid",
    }


def _manifests() -> list[Json]:
    fields = {"name": "notes.txt", "size": 5, "key": b64u(BLOB_KEY), "media_type": None}

    def changed(**changes: object) -> bytes:
        return dump_json(fields | changes)

    def extended(value: bytes) -> bytes:
        return b'{"future":%b,%b' % (value, changed()[1:])

    names = {"a name that is not in NFC": "e\u0301", "an unassigned character": "\U00050000"}
    valid = {comment: (changed(name=name), fields | {"name": name}) for comment, name in names.items()}
    valid["an unknown member"] = extended(b"[1]"), fields
    invalid = {
        "a path as name": changed(name="a/b"),
        "a direction override": changed(name="a\u202eb"),
        "a format character of Unicode 15": changed(name="\U00013439"),
        "a name of 256 bytes": changed(name="\xe9" * 128),
        "a size with a fraction": changed(size=5.0),
        "a size of -0": changed(size=0).replace(b":0", b":-0"),
        "a size over 2^48": changed(size=2**48 + 1),
        "a media type without a slash": changed(media_type="text"),
        **{f"in an unknown member: {comment}": extended(text) for comment, text in REJECTED.items()},
    }
    cases: list[Json] = [{"comment": name, "json_hex": text.hex(), "fields": to} for name, (text, to) in valid.items()]
    cases += [{"comment": name, "json_hex": text.hex(), "error": "blob-invalid"} for name, text in invalid.items()]
    return [*cases, {"comment": "a newer format", "json_hex": b'{"v":2}'.hex(), "error": "upgrade-required"}]


def _invite() -> Json:
    token = DecodedToken(EPOCH.bus, SigningKey.from_seed(bytes([7] * 32)), "http://192.0.2.1:8470")
    return {
        "comment": "an invite token's contents, and the invite proof for this identity",
        "token": token.text,
        "bus": token.bus,
        "invite": token.key.public,
        "seed_hex": token.key.seed.hex(),
        "url": token.url,
        "user": user("bob"),
        "proof": token.prove(first_identity("bob").device),
    }
