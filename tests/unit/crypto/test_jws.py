"""The strict compact JWS profile, and interoperability with a JOSE library."""

import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st
from joserfc import jws as jose
from joserfc.jwk import OKPKey

from tests.support.builders import first_identity, user
from tests.support.forging import header, token
from unibus._errors import MalformedRecordError
from unibus.crypto import jws, nkeys
from unibus.crypto.encoding import b64u, dump_json

TYP = "unibus-record+jws"
ADA = first_identity("ada")
TOKEN = jws.sign(ADA.signing, TYP, b'{"a":1}')


# RFC 9864 prefers the name Ed25519 to EdDSA; joserfc warns but accepts both.
@pytest.mark.filterwarnings("ignore:EdDSA is deprecated:joserfc.errors.SecurityWarning")
def test_interoperates_with_joserfc() -> None:
    raw = nkeys.decode_public(ADA.device.nkey)
    public = OKPKey.import_key({"kty": "OKP", "crv": "Ed25519", "x": b64u(raw)})
    parsed = jose.deserialize_compact(TOKEN, public, algorithms=["EdDSA"])
    assert (parsed.payload, parsed.headers()) == (b'{"a":1}', header())

    private = OKPKey.import_key({"kty": "OKP", "crv": "Ed25519", "x": b64u(raw), "d": b64u(ADA.signing.seed)})
    jose_token = jose.serialize_compact(dict(header()), b"{}", private, algorithms=["EdDSA"])
    verified = jws.verify_compact(jose_token.encode(), TYP)
    assert (verified.signer, verified.payload) == (ADA.device.nkey, b"{}")


def test_round_trip() -> None:
    verified = jws.verify_compact(TOKEN, TYP)
    assert (verified.signer, verified.payload) == (ADA.device.nkey, b'{"a":1}')
    assert jws.verify_compact(token(header(), {}), TYP).payload == b"{}"


@pytest.mark.parametrize(
    "changed",
    [
        header(alg="none"),
        header(alg="HS256"),
        header(alg="Ed25519"),
        header(alg="eddsa"),
        header(alg=None),
        header(typ="JWT"),
        header(typ="unibus-card+jws"),
        header(typ=TYP.upper()),
        header(crit=["exp"]),
        header(crit=[]),
        header(jwk={"kty": "OKP"}),
        header(b64=False),
        header(kid=user("bob")),
        header(kid=ADA.device.nkey.lower()),
        header(kid=[ADA.device.nkey]),
        header(kid=None),
        header(kid=nkeys.encode_public("A", nkeys.decode_public(ADA.device.nkey))),
        {"alg": "EdDSA", "kid": ADA.device.nkey},
        {},
        [],
        "EdDSA",
        None,
    ],
    ids=repr,
)
def test_unexpected_header_is_rejected(changed: object) -> None:
    with pytest.raises(MalformedRecordError):
        jws.verify_compact(token(changed, {}), TYP)


def test_ambiguous_header_is_rejected() -> None:
    duplicate_key = dump_json(header())[:-1] + b',"typ":"' + TYP.encode() + b'"}'
    for raw in (duplicate_key, dump_json(header()).decode().encode("utf-16"), b"\xef\xbb\xbf" + dump_json(header())):
        with pytest.raises(MalformedRecordError):
            jws.verify_compact(token(raw, {}), TYP)


def test_non_canonical_encoding_is_rejected() -> None:
    head, body, signature = TOKEN.split(b".")
    # 64 bytes end in four unused bits: fifteen other last characters stand for the same signature.
    for last in b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_":
        other = signature[:-1] + bytes([last])
        if other != signature:
            with pytest.raises(MalformedRecordError):
                jws.verify_compact(b".".join((head, body, other)), TYP)
    for other_token in (
        TOKEN + b"==",
        TOKEN + b"\n",
        b" " + TOKEN,
        TOKEN.replace(b".", b"..", 1),
        TOKEN + b".",
        b"." + TOKEN,
    ):
        with pytest.raises(MalformedRecordError):
            jws.verify_compact(other_token, TYP)


def test_swapped_parts_are_rejected() -> None:
    head, _, signature = TOKEN.split(b".")
    for parts in (
        (head, b64u(b'{"a":2}').encode(), signature),
        (head, b"", signature),
        (head, b64u(b'{"a":1}').encode(), b""),
        (head, b64u(b'{"a":1}').encode()),
        (b64u(dump_json(header(alg="none"))).encode(), b64u(b'{"a":1}').encode(), b""),
    ):
        with pytest.raises(MalformedRecordError):
            jws.verify_compact(b".".join(parts), TYP)


def test_missing_payload_is_rejected() -> None:
    head = TOKEN.partition(b".")[0]
    with pytest.raises(MalformedRecordError, match="three parts"):
        jws.verify_compact(head + b"." + b64u(ADA.signing.sign(head)).encode(), TYP)


def test_size_limit() -> None:
    with pytest.raises(MalformedRecordError, match="65536"):
        jws.verify_compact(jws.sign(ADA.signing, TYP, bytes(60_000)), TYP)


def test_padded_headers_are_not_cached() -> None:
    padded = (token(dump_json(header()) + b" " * (40_000 + number), {}) for number in range(50))
    tracemalloc.start()
    try:
        assert {jws.verify_compact(raw, TYP).signer for raw in padded} == {ADA.device.nkey}
        assert tracemalloc.get_traced_memory()[0] < 500_000
    finally:
        tracemalloc.stop()


@given(st.binary(max_size=300))
def test_random_bytes_are_rejected(data: bytes) -> None:
    with pytest.raises(MalformedRecordError):
        jws.verify_compact(data, TYP)


@given(st.integers(0, len(TOKEN) - 1), st.integers(1, 255))
def test_modified_byte_is_detected(offset: int, flip: int) -> None:
    changed = TOKEN[:offset] + bytes([TOKEN[offset] ^ flip]) + TOKEN[offset + 1 :]
    with pytest.raises(MalformedRecordError):
        jws.verify_compact(changed, TYP)


@given(st.binary(max_size=120))
def test_random_signed_header_is_rejected(raw: bytes) -> None:
    with pytest.raises(MalformedRecordError):
        jws.verify_compact(token(raw, {}), TYP)
