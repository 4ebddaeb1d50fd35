"""Vectors for nkeys, identities and cards."""

from tests.support.builders import first_identity
from tests.support.forging import card, header, sealing_field, token
from unibus.crypto import nkeys, sealing
from unibus.crypto.encoding import b64u, dump_json
from unibus.crypto.identity import CARD_TYP
from unibus.crypto.nats_login import certify
from unibus.errors import InvalidInputError

Json = dict[str, object]
# The sum of a prime-order point and a point of order 8. Its owner can create signatures that every verifier accepts,
# and others that only cofactored verifiers accept.
MIXED_KEY = bytes.fromhex("9b9ed9b65edc2a68e5e1bedc1dfaeeef5527ce1d54232cf928d3c3f8e40a8ed3")
ALWAYS_VALID = bytes.fromhex(
    "62392309c06b44a2cb12cc69d6e5c22581ff7c85a071f0917401495403a2c8f2"
    "18650147652931a94a89d47c7fd998c3c9a961a7b36afb6d2d99f6ba550df20c"
)
VALID_WITH_COFACTOR = bytes.fromhex(
    "05c0bded24276005cd6a94524f09250427adda0691427bfbbb35f9fe3e79bc90"
    "99fd460312e4e1f214224024dae4c9e53ad73e6bfd7db5aa785564cc43ec030c"
)


def nkey_vectors() -> Json:
    """Build `nkeys.json`."""
    raw, ada = bytes(range(32)), first_identity("ada")
    keys = [
        {
            "comment": f"kind {kind}: prefix, 32 bytes, CRC-16/XMODEM (little endian), as base32 without padding",
            "kind": kind,
            "bytes_hex": raw.hex(),
            "public": nkeys.encode_public(kind, raw),
            "seed": nkeys.encode_seed(kind, raw),
        }
        for kind in "UANX"
    ]
    last = ada.device.nkey[-1]
    invalid = [
        (
            "one character mistyped",
            ada.device.nkey[:9] + ("A" if ada.device.nkey[9] != "A" else "B") + ada.device.nkey[10:],
        ),
        ("the last character replaced", ada.device.nkey[:-1] + ("A" if last != "A" else "B")),
        ("lower case", ada.device.nkey.lower()),
        ("padded", ada.device.nkey + "="),
        ("truncated", ada.device.nkey[:-1]),
        ("with a trailing character that encodes no full byte", ada.device.nkey + "A"),
        ("a trailing newline", ada.device.nkey + "\n"),
        ("an account's key", nkeys.encode_public("A", raw)),
        ("a seed", nkeys.encode_seed("U", ada.signing.seed)),
        ("empty input", ""),
    ]
    key = nkeys.SigningKey.from_seed(raw)
    signature = key.sign(b"unibus")
    order = 2**252 + 27742317777372353535851937790883648493
    other_s = (int.from_bytes(signature[32:], "little") + order).to_bytes(32, "little")
    neutral = b"\1" + bytes(31)
    signatures = [
        ("Ed25519 (RFC 8032) of the ASCII text unibus", key.public, signature, True),
        (
            "the same with the group's order added to S: a second form of one signature",
            key.public,
            signature[:32] + other_s,
            False,
        ),
        (
            "a small-order key, for which a lenient verifier accepts this signature for any text",
            nkeys.encode_public("U", neutral),
            neutral + bytes(32),
            False,
        ),
        (
            "a key with a small-order component, which is accepted",
            nkeys.encode_public("U", MIXED_KEY),
            ALWAYS_VALID,
            True,
        ),
        (
            "the same key, with a signature that only cofactored verification accepts",
            nkeys.encode_public("U", MIXED_KEY),
            VALID_WITH_COFACTOR,
            False,
        ),
    ]
    return {
        "comment": "NATS nkeys, as unibus reads and writes them. `invalid` are not user keys.",
        "keys": keys,
        "invalid": [{"comment": comment, "public": text, "error": InvalidInputError.code} for comment, text in invalid],
        "signatures": [
            {"comment": comment, "public": public, "text": "unibus", "signature_hex": value.hex(), "valid": is_valid}
            for comment, public, value, is_valid in signatures
        ],
    }


def card_vectors() -> Json:
    """Build `identities.json`."""
    ada, bob = first_identity("ada"), first_identity("bob")
    valid = [
        {
            "comment": f"{name}: the seed gives the signing key, and by HKDF-SHA256 and SHAKE-256 the sealing key",
            "seed": first_identity(name).seed,
            "user": first_identity(name).device.nkey,
            "sealing_hex": first_identity(name).sealing.public.hex(),
            "card": first_identity(name).card(),
        }
        for name in ("ada", "bob")
    ]
    duplicate_key = dump_json(header(CARD_TYP))[:-1] + b',"typ":"unibus-card+jws"}'
    payload = {"sealing": sealing_field(ada.sealing.public), "user": ada.device.nkey, "v": 1}
    invalid = [
        ("signed by another user", card("bob")),
        ("another user's id with the signer's sealing key", card(user=bob.device.nkey)),
        ("of another typ", card(typ="unibus-record+jws")),
        ("of another version", card(v=2)),
        ("a version that only equals 1 in some languages: true", card(v=True)),
        ("a version that only equals 1 in some languages: 1.0", card(v=1.0)),
        ("an unknown member", card(handle="ada")),
        ("an unknown member beside the key", card(sealing=sealing_field(ada.sealing.public, more=1))),
        ("another suite", card(sealing=sealing_field(ada.sealing.public, suite="X25519"))),
        ("a truncated key", card(sealing=sealing_field(ada.sealing.public[:-1]))),
        (
            "an ML-KEM key with coefficients out of range",
            card(sealing=sealing_field(b"\xff" * 1184 + ada.sealing.public[1184:])),
        ),
        (
            "an X25519 key of small order, which nobody can seal to",
            card(sealing=sealing_field(ada.sealing.public[:1184] + bytes(32))),
        ),
        ("alg none", token(header(CARD_TYP, alg="none"), payload).decode()),
        ("crit", token(header(CARD_TYP, crit=["exp"]), payload).decode()),
        ("a duplicate key in the header", token(duplicate_key, payload).decode()),
        ("a payload in UTF-16", token(header(CARD_TYP), dump_json(payload).decode().encode("utf-16")).decode()),
        ("the signature's last character replaced by a non-canonical equivalent", _flip_unused_bit(ada.card())),
        ("padded", ada.card() + "=="),
        ("truncated", ada.card()[:-1]),
    ]
    return {
        "comment": f"Identities from their seeds, and cards. Suite: {sealing.SUITE}. Cards in `invalid` are invalid.",
        "identities": valid,
        "invalid": [{"comment": comment, "card": text, "error": InvalidInputError.code} for comment, text in invalid],
    }


def _flip_unused_bit(text: str) -> str:
    alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
    return text[:-1] + alphabet[alphabet.index(text[-1]) ^ 1]


def login_vectors() -> Json:
    """Build `nats-logins.json`."""
    ada, bob = first_identity("ada"), first_identity("bob")
    bus, other_bus = b64u(bytes([1]) * 32), b64u(bytes([2]) * 32)
    login, other_login = ada.nats_login(bus, ada.device.nkey), ada.nats_login(other_bus, ada.device.nkey)
    valid = [("ada's login", bus, login), ("another bus gives another key", other_bus, other_login)]
    invalid = [
        ("for another bus", other_login.key.public, other_login.certificate),
        ("for another key", bob.nats_login(bus, bob.device.nkey).key.public, login.certificate),
        ("with another user's name", login.key.public, login.certificate.replace(ada.device.nkey, bob.device.nkey)),
        ("for the identity key itself", ada.device.nkey, certify(ada.signing, ada.device.nkey, bus)),
        ("truncated", login.key.public, login.certificate[:-1]),
    ]
    return {
        "comment": "NATS login keys and their certificates",
        "logins": [
            {
                "comment": comment,
                "seed": ada.seed,
                "bus": id_,
                "nats_seed": credentials.seed,
                "nkey": credentials.key.public,
                "certificate": credentials.certificate,
            }
            for comment, id_, credentials in valid
        ],
        "invalid": [
            {"comment": comment, "bus": bus, "nkey": nkey, "certificate": certificate, "error": "signature-invalid"}
            for comment, nkey, certificate in invalid
        ],
    }
