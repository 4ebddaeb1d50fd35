"""NATS nkey encoding and Ed25519 signatures."""

import subprocess
import sys

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from hypothesis import given
from hypothesis import strategies as st
from nacl.signing import SigningKey as LibsodiumKey

from tests.support.builders import identity
from unibus.crypto import nkeys
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import EMPTY_HEAD
from unibus.crypto.identity import IdentityKeys
from unibus.errors import InvalidInputError
from unibus.model.bodies import UserRevoke
from unibus.model.records import DIRECTORY, write_record

# RFC 8032 section 7.1: secret key, public key, message, signature.
RFC8032 = [
    (
        "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60",
        "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a",
        "",
        "e5564300c360ac729086e2cc806e828a84877f1eb8e5d974d873e065224901555fb8821590a33bacc61e39701cf9b46bd25bf5f0595bbe24655141438e7a100b",
    ),
    (
        "4ccd089b28ff96da9db6c346ec114e0f5b8a319f35aba624da8cf6ed4fb8a6fb",
        "3d4017c3e843895a92b70aa74d1b7ebc9c982ccf2ec4968cc0cd55f12af4660c",
        "72",
        "92a009a9f0d4cab8720e820b5f642540a2b27b5416503f8fb3762223ebdb69da085ac1e43e15996e458f3613d0f11d8c387b2eaeb4302aeeb00d291612bb0c00",
    ),
]
# The group order (RFC 8032 section 5.1), for testing signature malleability.
ORDER = 2**252 + 27742317777372353535851937790883648493


@pytest.mark.parametrize(("secret", "public", "message", "signature"), RFC8032)
def test_rfc_8032_signatures(secret: str, public: str, message: str, signature: str) -> None:
    key = nkeys.SigningKey.from_seed(bytes.fromhex(secret))
    assert nkeys.decode_public(key.public).hex() == public
    assert key.sign(bytes.fromhex(message)).hex() == signature
    assert nkeys.verify(key.public, bytes.fromhex(message), bytes.fromhex(signature))


def test_nats_documentation_example() -> None:
    seed = nkeys.decode_seed("SUACSSL3UAHUDXKFSNVUZRF5UHPMWZ6BFDTJ7M6USDXIEDNPPQYYYCU3VY")
    assert nkeys.SigningKey.from_seed(seed).public == "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4"


def test_prefix_encodes_kind() -> None:
    for kind in "UANX":
        public = nkeys.encode_public(kind, bytes(range(32)))
        seed = nkeys.encode_seed(kind, bytes(range(32)))
        assert (public[0], len(public)) == (kind, 56)
        assert (seed[:2], len(seed)) == ("S" + kind, 58)
        assert nkeys.decode_public(public, kind) == nkeys.decode_seed(seed, kind) == bytes(range(32))


@given(st.binary(min_size=32, max_size=32))
def test_three_libraries_agree_on_a_seed(seed: bytes) -> None:
    key = nkeys.SigningKey.from_seed(seed)
    raw = nkeys.decode_public(key.public)
    assert raw == bytes(LibsodiumKey(seed).verify_key)
    assert raw == Ed25519PrivateKey.from_private_bytes(seed).public_key().public_bytes_raw()
    assert nkeys.verify(key.public, b"text", LibsodiumKey(seed).sign(b"text").signature)
    assert nkeys.decode_seed(nkeys.encode_seed("U", seed)) == seed


@given(st.one_of(st.text(max_size=70), st.text("ABCDEFGHIJKLMNOPQRSTUVWXYZ234567=", max_size=70)))
def test_random_text_is_rejected(text: str) -> None:
    for decode in (nkeys.decode_public, nkeys.decode_seed):
        with pytest.raises(InvalidInputError):
            decode(text)
    assert not nkeys.verify(text, b"message", bytes(64))


@given(st.integers(0, 55), st.sampled_from("ABCDEFGHIJKLMNOPQRSTUVWXYZ234567abz018=_+-!\u0662 \n"))
def test_modified_character_is_detected(offset: int, character: str) -> None:
    text = identity("ada").device.nkey
    changed = text[:offset] + character + text[offset + 1 :]
    if changed != text:
        with pytest.raises(InvalidInputError):
            nkeys.decode_public(changed)


@pytest.mark.parametrize(
    "change",
    [
        str.lower,
        lambda t: t + "=",
        lambda t: t + "\n",
        lambda t: t[:-1],
        lambda t: t + "A",  # five extra bits, less than a byte
        lambda t: t * 2,
        # `int(text, 32)` would accept these.
        lambda t: " " + t,
        lambda t: "+" + t,
        lambda t: t[:9] + "_" + t[9:],
        lambda t: "A" * 8 + t,
    ],
)
def test_non_canonical_key_is_rejected(change) -> None:  # type: ignore[no-untyped-def]  # a table of functions
    with pytest.raises(InvalidInputError):
        nkeys.decode_public(change(identity("ada").device.nkey))


def test_wrong_kind_is_rejected() -> None:
    with pytest.raises(InvalidInputError, match="starts with U"):
        nkeys.decode_public(nkeys.encode_public("A", bytes(32)))
    with pytest.raises(InvalidInputError, match="starts with SU"):
        nkeys.decode_seed(nkeys.encode_seed("A", bytes(32)))
    with pytest.raises(InvalidInputError):
        nkeys.decode_seed(identity("ada").device.nkey)


@pytest.mark.parametrize("size", [0, 31, 33])
def test_wrong_size_is_rejected(size: int) -> None:
    with pytest.raises(InvalidInputError, match="starts with U"):
        nkeys.decode_public(nkeys.encode_public("U", bytes(size)))
    with pytest.raises(InvalidInputError, match="starts with SU"):
        nkeys.decode_seed(nkeys.encode_seed("U", bytes(size)))


def test_non_canonical_seed_is_rejected() -> None:
    # 36 bytes leave two unused bits in the last character, which base32 decoders ignore.
    seed = nkeys.encode_seed("U", identity("ada").signing.seed)
    others = [seed[:-1] + last for last in "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567" if last != seed[-1]]
    for other in others:
        with pytest.raises(InvalidInputError):
            nkeys.decode_seed(other)
    assert len(others) == 31


def test_errors_and_reprs_never_show_a_secret() -> None:
    ada = identity("ada")
    for parse, seed in (
        (nkeys.decode_seed, ada.nats_login("bus", ada.device.nkey).seed),
        (IdentityKeys.from_seed, ada.seed),
    ):
        with pytest.raises(InvalidInputError) as caught:
            parse(seed[:-1] + ("A" if seed[-1] != "A" else "B"))
        assert seed[20:40] not in str(caught.value)
    for text in (repr(ada), repr(ada.signing), str(ada.sealing)):
        assert ada.seed not in text
        assert ada.signing.seed.hex() not in text
        assert repr(ada.signing.seed) not in text


def test_signature_is_not_malleable() -> None:
    # S + order satisfies the bare equation (RFC 8032 section 5.1.7), which would give one record two encodings.
    key = identity("ada").signing
    signature = key.sign(b"message")
    malleated_s = int.from_bytes(signature[32:], "little") + ORDER
    assert nkeys.verify(key.public, b"message", signature)
    assert not nkeys.verify(key.public, b"message", signature[:32] + malleated_s.to_bytes(32, "little"))
    assert not nkeys.verify(key.public, b"message", signature + b"\0")
    assert not nkeys.verify(key.public, b"message", signature[:-1])
    assert not nkeys.verify(key.public, b"message", b"")
    # Moving the boundary between signature and message must fail too.
    assert not nkeys.verify(key.public, b"essage", signature + b"m")
    assert not nkeys.verify(key.public, signature[-1:] + b"message", signature[:-1])


@pytest.mark.parametrize(
    "point",
    [
        "0100000000000000000000000000000000000000000000000000000000000000",
        "0000000000000000000000000000000000000000000000000000000000000000",
        "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05",
        "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
    ],
)
def test_small_order_key_never_verifies(point: str) -> None:
    # With such a key one signature is valid for any message, so its owner could repudiate or swap what was signed.
    public = nkeys.encode_public("U", bytes.fromhex(point))
    identity_point = b"\1" + bytes(31)
    for signature in (identity_point + bytes(32), bytes.fromhex(point) + bytes(32)):
        assert not any(nkeys.verify(public, message, signature) for message in (b"", b"a", b"b", b"c", b"d"))


def test_sign_nonce_is_not_a_signing_oracle() -> None:
    ada = identity("ada")
    assert nkeys.verify(ada.device.nkey, b"WBxDNmlzYqVUJdI", ada.signing.sign_nonce(b"WBxDNmlzYqVUJdI"))
    record = write_record(ada.signing, b64u(bytes(32)), DIRECTORY, EMPTY_HEAD, UserRevoke(user=ada.device.nkey), at=0)
    signing_input = record.rpartition(b".")[0]
    for challenge in (signing_input, b"", b"a.b", b"a\n", b'"@method": GET', b"a" * 65, b"\0\0\0\x0funibus frame v1"):
        with pytest.raises(InvalidInputError, match="not a nonce"):
            ada.signing.sign_nonce(challenge)


def test_signing_works_if_all_imports_are_lazy() -> None:
    code = "from unibus.crypto.identity import IdentityKeys; IdentityKeys.from_secret(bytes(32)).signing.sign(b'')"
    result = subprocess.run([sys.executable, "-X", "lazy_imports=all", "-c", code], capture_output=True, check=False)
    assert (result.returncode, result.stderr) == (0, b"")
