"""Vectors for room keys: commitments, links, digests of sealed keys, and sealed keys to open."""

from dataclasses import asdict, replace

from tests.support.builders import first_identity, user
from unibus._errors import SealedKeyInvalidError
from unibus.crypto.encoding import b64u
from unibus.crypto.roomkey import (
    EpochRef,
    commitment,
    derive_pairwise_key,
    encrypt_topic,
    link,
    open_sealed,
    seal_to,
    sealed_digest,
)

Json = dict[str, object]
EPOCH = EpochRef(b64u(bytes(range(32))), "unibus2room2of2the2vectors", 2)
KEY, PREVIOUS_KEY = bytes(range(32)), bytes(range(32, 64))


def fresh_sealed() -> bytes:
    """A key sealed to Ada. HPKE is randomized: the generator keeps the one that is in the file."""
    return seal_to(KEY, EPOCH, user("ada"), first_identity("ada").sealing.public)


def opens(sealed: bytes) -> bool:
    """Return whether `sealed` still decrypts to the expected key."""
    try:
        return open_sealed(first_identity("ada").sealing, user("ada"), sealed, EPOCH, commitment(KEY, EPOCH)) == KEY
    except SealedKeyInvalidError:
        return False


def key_vectors(sealed: bytes) -> Json:
    """Build `room-keys.json`, around one sealed key."""
    valid = _case("sealed to ada for this epoch", sealed)
    flipped = [
        (f"a bit flipped in the {part}", bytes([*sealed[:offset], sealed[offset] ^ 1, *sealed[offset + 1 :]]))
        for part, offset in (
            ("version", 0),
            ("KEM id", 2),
            ("KDF id", 4),
            ("AEAD id", 6),
            ("ML-KEM ciphertext", 7),
            ("X25519 share", 7 + 1088),
            ("ciphertext", 7 + 1120),
            ("tag", len(sealed) - 1),
        )
    ]
    invalid = [
        *(_case(comment, other) for comment, other in flipped),
        _case("truncated", sealed[:-1]),
        _case("one extra byte", sealed + b"\0"),
        _case("empty input", b""),
        _case("opened by another member", sealed, seed=first_identity("bob").seed),
        _case("moved to another bus", sealed, epoch=replace(EPOCH, bus=b64u(bytes(32)))),
        _case("moved to another room", sealed, epoch=replace(EPOCH, room="a" * 26)),
        _case("moved to another epoch", sealed, epoch=replace(EPOCH, number=3)),
        _case("the record commits to another key", sealed, committed=PREVIOUS_KEY),
    ]
    linked, first = link(KEY, EPOCH, PREVIOUS_KEY), replace(EPOCH, number=1)
    return {
        "comment": (
            "Room keys. A sealed key is decrypted with the seed's sealing key and must match the commitment. "
            "HPKE is randomized, so these only test decryption."
        ),
        "sealed": [{**valid, "room_key_hex": KEY.hex()}],
        "sealed_invalid": [{**case, "error": SealedKeyInvalidError.code} for case in invalid],
        "links": [
            {
                "comment": "from the key of epoch 2 to that of epoch 1",
                **asdict(EPOCH),
                "room_key_hex": KEY.hex(),
                "link_hex": linked.hex(),
                "previous_commitment_hex": commitment(PREVIOUS_KEY, first).hex(),
                "previous_key_hex": PREVIOUS_KEY.hex(),
            }
        ],
        "links_invalid": [
            {
                "comment": comment,
                **asdict(EPOCH),
                "room_key_hex": key.hex(),
                "link_hex": data.hex(),
                "previous_commitment_hex": commitment(PREVIOUS_KEY, first).hex(),
                "error": SealedKeyInvalidError.code,
            }
            for comment, key, data in (
                ("a bit flipped", KEY, bytes([linked[0] ^ 1]) + linked[1:]),
                ("another key", PREVIOUS_KEY, linked),
                ("leads to another key than the log commits to", KEY, link(KEY, EPOCH, KEY)),
            )
        ],
        "topics": [
            {
                "comment": comment,
                **asdict(epoch),
                "room_key_hex": KEY.hex(),
                "ciphertext_hex": encrypt_topic(KEY, EPOCH, "Café at ten", bytes(range(12))).hex(),
                "topic": topic,
            }
            for comment, epoch, topic in (("a topic", EPOCH, "Café at ten"), ("moved to another epoch", first, None))
        ],
        "pairs": [
            {
                "comment": "the pairwise key of two members, which both derive identically",
                "room_key_hex": KEY.hex(),
                "seed": first_identity(member).seed,
                "other_seed": first_identity(other).seed,
                "pair_key_hex": derive_pairwise_key(
                    KEY, first_identity(member).sealing, first_identity(other).sealing.public
                ).hex(),
            }
            for member, other in (("ada", "bob"), ("bob", "ada"), ("ada", "cyd"))
        ],
        "digests": [
            {
                "comment": "the hash that a record carries over all its sealed keys, here short stand-ins",
                "sealed_hex": {name: data.hex() for name, data in sorted(keys.items())},
                "digest_hex": sealed_digest(keys).hex(),
            }
            for keys in (
                {},
                {user("ada"): b"1"},
                {user("ada"): b"1", user("bob"): b"2"},
                {user("ada"): b"2", user("bob"): b"1"},
            )
        ],
    }


def _case(
    comment: str, sealed: bytes, *, seed: str | None = None, epoch: EpochRef = EPOCH, committed: bytes = KEY
) -> Json:
    return {
        "comment": comment,
        **asdict(epoch),
        "seed": seed or first_identity("ada").seed,
        "commitment_hex": commitment(committed, epoch).hex(),
        "sealed_hex": sealed.hex(),
    }
