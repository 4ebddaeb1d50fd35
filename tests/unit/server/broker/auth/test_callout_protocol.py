"""Decoding and verifying callout requests, including forged, expired and malformed ones."""

from collections.abc import Callable
from typing import Any

import pytest
from nacl.public import Box, PrivateKey, PublicKey

from tests.support.broker.harness import BUS, Member, connect_options
from unibus._errors import SignatureInvalidError, SignatureMissingError
from unibus.crypto.encoding import b64u
from unibus.crypto.nkeys import SigningKey, decode_public, encode_public, encode_seed
from unibus.errors import InvalidInputError, UnibusError
from unibus.server.broker.auth import callout_protocol, nats_jwt
from unibus.server.broker.auth.permissions import ALLOW_ALL
from unibus.server.broker.process.config import MEMBER_LOGIN
from unibus.server.broker.settings.keys import BrokerKeys

NOW = 1_800_000_000
NONCE = "the server's nonce"
Claims = dict[str, Any]


def _keys(first: int) -> BrokerKeys:
    numbers = iter(range(first, 256))
    return BrokerKeys.generate(lambda count: bytes([next(numbers)]) * count)


KEYS = _keys(1)
SERVER = SigningKey.from_seed(b"n" * 32, "N")
SERVER_CURVE = PrivateKey(b"x" * 32)
SERVER_XKEY = encode_public("X", bytes(SERVER_CURVE.public_key))
ALICE, MALLORY = Member(SigningKey.from_seed(b"a" * 32)), Member(SigningKey.from_seed(b"m" * 32))


def _claims() -> Claims:
    return {
        "aud": "nats-authorization-request",
        "sub": KEYS.issuer.public,
        "exp": NOW + 2,
        "nats": {
            "server_id": {"id": SERVER.public, "name": "node"},
            "user_nkey": Member(SigningKey.from_seed(b"o" * 32)).user,
            "client_info": {"id": 7, "host": "127.0.0.1", "kind": "Client", "type": "nats", "nonce": NONCE},
            "connect_opts": {**connect_options(ALICE, NONCE), "protocol": 1},
        },
    }


def _encrypt(token: str, to: BrokerKeys = KEYS, by: PrivateKey = SERVER_CURVE) -> bytes:
    box = Box(by, PublicKey(decode_public(to.curve_public, "X")))
    return b"xkv1" + box.encrypt(token.encode(), b"n" * 24)


def _decode(claims: Claims, now: int = NOW) -> callout_protocol.LoginAttempt:
    return callout_protocol.decode_request(
        _encrypt(nats_jwt.sign(claims, SERVER)), SERVER_XKEY, KEYS, SERVER.public, now
    )


def test_valid_request_identifies_user() -> None:
    attempt = _decode(_claims())
    assert (callout_protocol.authenticate(attempt, BUS).nkey, attempt.cid, attempt.host) == (
        ALICE.key.public,
        7,
        "127.0.0.1",
    )
    assert callout_protocol.requested_rooms(attempt) is None


def _without(*path: str) -> Callable[[Claims], object]:
    def change(claims: Claims) -> object:
        for name in path[:-1]:
            claims = claims[name]
        return claims.pop(path[-1])

    return change


@pytest.mark.parametrize(
    "change",
    [
        lambda claims: claims.update(aud="another"),
        lambda claims: claims.update(sub=_keys(9).issuer.public),
        lambda claims: claims.update(exp=NOW - 1),
        lambda claims: claims.update(exp="never"),
        lambda claims: claims["nats"]["server_id"].update(id=SigningKey.from_seed(b"z" * 32, "N").public),
        lambda claims: claims["nats"].update(user_nkey="U"),
        lambda claims: claims["nats"]["client_info"].update(id="seven"),
        lambda claims: claims.update(nats=[]),
        *[_without(*p) for p in (("exp",), ("aud",), ("nats",), ("nats", "client_info"), ("nats", "connect_opts"))],
    ],
)
def test_invalid_claims_are_rejected(change: Callable[[Claims], object]) -> None:
    claims = _claims()
    change(claims)
    with pytest.raises(InvalidInputError):
        _decode(claims)


@pytest.mark.parametrize(
    ("body", "server_xkey"),
    [
        (nats_jwt.sign(_claims(), SERVER).encode(), ""),
        (nats_jwt.sign(_claims(), SERVER).encode(), SERVER_XKEY),
        (_encrypt(nats_jwt.sign(_claims(), SERVER)), ""),
        (_encrypt(nats_jwt.sign(_claims(), SERVER)), "X"),
        (_encrypt(nats_jwt.sign(_claims(), SERVER)), SERVER.public),
        (_encrypt(nats_jwt.sign(_claims(), SERVER), by=PrivateKey(b"y" * 32)), SERVER_XKEY),
        (_encrypt(nats_jwt.sign(_claims(), SERVER), to=_keys(9)), SERVER_XKEY),
        (_encrypt(nats_jwt.sign(_claims(), SERVER))[:-1], SERVER_XKEY),
        (b"xkv1", SERVER_XKEY),
        (b"", SERVER_XKEY),
        (_encrypt(nats_jwt.sign(_claims(), SigningKey.from_seed(b"z" * 32, "N"))), SERVER_XKEY),
        (_encrypt(nats_jwt.sign(_claims(), ALICE.key)), SERVER_XKEY),
        (_encrypt("a.b"), SERVER_XKEY),
        (_encrypt("..."), SERVER_XKEY),
    ],
)
def test_request_must_be_encrypted_and_signed_by_server(body: bytes, server_xkey: str) -> None:
    with pytest.raises(InvalidInputError):
        callout_protocol.decode_request(body, server_xkey, KEYS, SERVER.public, NOW)


def test_other_jwt_algorithm_is_rejected() -> None:
    _, body, signature = nats_jwt.sign(_claims(), SERVER).split(".")
    head = b64u(b'{"alg":"none","typ":"JWT"}')
    with pytest.raises(InvalidInputError):
        nats_jwt.decode(f"{head}.{body}.{signature}".encode(), SERVER.public, kind="N")


@pytest.mark.parametrize(
    ("client", "connect", "error_type"),
    [
        ({}, {"nkey": ""}, SignatureMissingError),
        ({}, {"sig": ""}, SignatureMissingError),
        ({"nonce": ""}, {}, SignatureMissingError),
        ({"nonce": "another"}, {}, SignatureInvalidError),
        ({}, {"sig": connect_options(MALLORY, NONCE)["sig"]}, SignatureInvalidError),
        ({}, {"auth_token": ""}, SignatureMissingError),
        ({}, {"auth_token": "é.é"}, SignatureInvalidError),
        ({}, {"sig": "é"}, SignatureInvalidError),
        ({}, {"sig": "A"}, SignatureInvalidError),
        ({}, {"nkey": KEYS.issuer.public}, SignatureInvalidError),
        ({"type": "mqtt"}, {}, SignatureInvalidError),
        ({"kind": "Leafnode"}, {}, SignatureInvalidError),
    ],
)
def test_invalid_credentials_are_rejected(
    client: dict[str, str], connect: dict[str, str], error_type: type[UnibusError]
) -> None:
    claims = _claims()
    claims["nats"]["client_info"].update(client)
    claims["nats"]["connect_opts"].update(connect)
    with pytest.raises(error_type):
        callout_protocol.authenticate(_decode(claims), BUS)


@pytest.mark.parametrize(
    ("token", "rooms"),
    [
        ("rooms=", ()),
        ("rooms=" + "a" * 26, ("a" * 26,)),
        (",".join(["rooms=" + "a" * 26, "b" * 26, "a" * 26]), ("a" * 26, "b" * 26)),
    ],
)
def test_room_filter_is_parsed(token: str, rooms: tuple[str, ...]) -> None:
    claims = _claims()
    claims["nats"]["connect_opts"]["auth_token"] = ALICE.token(token)
    assert callout_protocol.requested_rooms(_decode(claims)) == rooms


@pytest.mark.parametrize("token", ["x", "a" * 26, "rooms=*", "rooms=,", "rooms=" + "A" * 26, "rooms=" + "a" * 26 + ","])
def test_malformed_room_filter_is_rejected(token: str) -> None:
    claims = _claims()
    claims["nats"]["connect_opts"]["auth_token"] = ALICE.token(token)
    with pytest.raises(InvalidInputError):
        callout_protocol.requested_rooms(_decode(claims))


def test_approval_is_bound_to_request() -> None:
    attempt = _decode(_claims())
    response = callout_protocol.build_approval(attempt, ALLOW_ALL, KEYS, NOW)
    outer = nats_jwt.decode(response.encode(), KEYS.issuer.public, kind="A")
    assert (outer["aud"], outer["sub"]) == (SERVER.public, attempt.ephemeral_nkey)
    inner = nats_jwt.decode(outer["nats"]["jwt"].encode(), KEYS.issuer.public, kind="A")  # type: ignore[index]  # JSON of a known form
    assert (inner["aud"], inner["sub"], inner["name"]) == ("BUS", attempt.ephemeral_nkey, MEMBER_LOGIN)


def test_response_is_encrypted_for_server() -> None:
    sealed = callout_protocol.encrypt_response("answer", SERVER_XKEY, KEYS.curve, b"n" * 24)
    box = Box(SERVER_CURVE, PublicKey(decode_public(KEYS.curve_public, "X")))
    assert box.decrypt(sealed.removeprefix(b"xkv1")) == b"answer"
    assert b"answer" not in sealed


def test_keys_do_not_show_in_a_repr() -> None:
    signing_keys = (KEYS.issuer, KEYS.core, KEYS.auth, KEYS.system, KEYS.ingest)
    text = "".join(f"{value!r} {value}" for value in (KEYS, *signing_keys))
    for seed in (*(key.seed for key in signing_keys), bytes(KEYS.curve)):
        assert repr(seed)[2:-1] not in text
        assert seed.hex() not in text
    assert not [key for key in signing_keys if encode_seed(key.kind, key.seed) in text]
    assert text.startswith(f"{BrokerKeys.__name__}()")
