"""The auth callout's messages (NATS ADR-26): decrypts and checks requests, builds signed answers.

Pure: clock and randomness are arguments. Must never accept an identity before its signature over the server's nonce was
verified, because nats-server leaves that to the callout.
"""

import base64
import binascii
import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import lru_cache

from nacl.exceptions import CryptoError
from nacl.public import Box, PrivateKey, PublicKey
from pydantic import BaseModel, ValidationError

from unibus.crypto.nats_login import ROOMS_PREFIX, claimed_user, verify_certificate
from unibus.crypto.nkeys import decode_public, verify
from unibus.errors import InvalidInputError, SignatureInvalidError, SignatureMissingError
from unibus.model.names import check_room_id
from unibus.server.broker.auth import nats_jwt
from unibus.server.broker.auth.permissions import Permissions
from unibus.server.broker.connections.registry import Connection
from unibus.server.broker.keys import BusKeys
from unibus.server.broker.process.config import LOGIN, MEMBERS

SUBJECT = "$SYS.REQ.USER.AUTH"
XKEY_HEADER = "Nats-Server-Xkey"
_SEALED = b"xkv1"
_AUDIENCE = "nats-authorization-request"
_ONE_TIME = re.compile(r"U[A-Z2-7]{55}")
"""What a user's public nkey looks like. The server generates one for each request and never uses it again."""


class _Client(BaseModel):
    id: int
    kind: str
    type: str = ""
    host: str = ""
    nonce: str = ""


class _Connect(BaseModel):
    nkey: str = ""
    sig: str = ""
    auth_token: str = ""


class _Server(BaseModel):
    id: str


class _Request(BaseModel):
    server_id: _Server
    user_nkey: str
    client_info: _Client
    connect_opts: _Connect


@dataclass(frozen=True, slots=True)
class Attempt:
    """A connection that wants to be admitted.

    `cid` is its number at the server, `nkey` its login key. Its auth token holds that key's `certificate`, and the
    `wish` that names rooms. `one_time` is the key that the server generated for this request, `reply_to` the server's
    curve key (`X…`). `recalled` says that it was admitted before.
    """

    server: str
    one_time: str
    cid: int
    host: str
    transport: str
    nkey: str
    certificate: str
    nonce: str
    signature: str
    wish: str
    reply_to: str
    recalled: bool = False

    @property
    def claimed(self) -> str:
        """The unverified user that the certificate names, or the login key if there is no certificate."""
        return claimed_user(self.certificate) or self.nkey


def read_request(body: bytes, reply_to: str, keys: BusKeys, server: str, now: int) -> Attempt:
    """The attempt in a request that our own server (`server`, `N…`) has signed and encrypted for us.

    `reply_to` is the server's curve key, from the request's header; `now` is the Unix time in seconds. Raises
    InvalidInputError.
    """
    claims = nats_jwt.read(_open(body, reply_to, keys.curve), server, kind="N")
    expires = claims.get("exp")
    if claims.get("aud") != _AUDIENCE or claims.get("sub") != keys.issuer.public:
        raise InvalidInputError("the request is meant for another")
    if not isinstance(expires, int) or expires < now:
        raise InvalidInputError("the request has expired")
    try:
        request = _Request.model_validate(claims.get("nats"))
    except ValidationError as error:
        raise InvalidInputError("the request lacks what a callout request has") from error
    if request.server_id.id != server:
        raise InvalidInputError("the request names another server")
    if not _ONE_TIME.fullmatch(request.user_nkey):
        raise InvalidInputError("the request names no key for the connection")
    client, connect = request.client_info, request.connect_opts
    certificate, _, wish = connect.auth_token.partition(";")
    return Attempt(
        server=server,
        one_time=request.user_nkey,
        cid=client.id,
        host=client.host,
        transport=f"{client.kind}/{client.type}",
        nkey=connect.nkey,
        certificate=certificate,
        nonce=client.nonce,
        signature=connect.sig,
        wish=wish,
        reply_to=reply_to,
    )


def prove(attempt: Attempt, bus: str) -> str:
    """The authenticated user of the attempt on `bus`. Raises SignatureMissingError or SignatureInvalidError."""
    if attempt.transport not in {"Client/nats", "Client/websocket"}:
        raise SignatureInvalidError("only NATS clients may connect, over TCP or a WebSocket")
    if not attempt.nkey or not attempt.certificate or not attempt.signature or not attempt.nonce:
        raise SignatureMissingError("connect with the seed and the token from `unibus identity nats-seed`")
    if not verify(attempt.nkey, attempt.nonce.encode(), _signature(attempt.signature)):
        raise SignatureInvalidError("the signature over the server's nonce does not hold")
    return verify_certificate(attempt.certificate, attempt.nkey, bus)


def recall(attempt: Attempt, known: Connection) -> Attempt:
    """The attempt for a connection that is open already, and that nats-server asks about again.

    By then nats-server has forgotten its nkey and token, but not its signature, which is verified again. `known` has
    what it was admitted with. If the client itself has logged in again, what it says now must not count:
    nats-server before 2.12.8 lets it keep its subscriptions, and a later removal finds connections by their rooms.
    """
    wish = ROOMS_PREFIX + ",".join(sorted(known.rooms or ()))
    return replace(attempt, nkey=known.nkey, certificate=known.certificate, wish=wish, recalled=True)


def wished_rooms(attempt: Attempt) -> tuple[str, ...] | None:
    """The rooms that the connection asks for (`;rooms=<id>,<id>` in its token), None for all. Raises InvalidInputError."""
    if not attempt.wish:
        return None
    if not attempt.wish.startswith(ROOMS_PREFIX):
        raise InvalidInputError(f"the auth token must be <certificate> or <certificate>;{ROOMS_PREFIX}<id>,<id>")
    listed = attempt.wish.removeprefix(ROOMS_PREFIX)
    return tuple(dict.fromkeys(check_room_id(room) for room in listed.split(","))) if listed else ()


def approval(attempt: Attempt, granted: Permissions, keys: BusKeys, now: int, until: int | None = None) -> str:
    """The answer that admits the connection to the members' account, with the permissions `granted`.

    nats-server closes the connection at the Unix time `until`, in seconds.
    """
    user = {
        "iat": now,
        "sub": attempt.one_time,
        "aud": MEMBERS,
        "name": LOGIN,
        "nats": {"type": "user", "version": 2, "subs": -1, "data": -1, "payload": -1, **granted.claims()},
        **({} if until is None else {"exp": until}),
    }
    return _answer(attempt, {"jwt": nats_jwt.sign(user, keys.issuer)}, keys, now)


def refusal(attempt: Attempt, reason: str, keys: BusKeys, now: int) -> str:
    """The answer that rejects the connection. `reason` appears in the server's log, and not at the client."""
    return _answer(attempt, {"error": reason}, keys, now)


def seal(answer: str, reply_to: str, curve: PrivateKey, nonce: bytes) -> bytes:
    """`answer`, encrypted for the server's curve key; `nonce` is 24 fresh random bytes."""
    return _SEALED + _box(curve, reply_to).encrypt(answer.encode(), nonce)


def _answer(attempt: Attempt, verdict: Mapping[str, object], keys: BusKeys, now: int) -> str:
    nats = {"type": "authorization_response", "version": 2, **verdict}
    claims = {"iat": now, "sub": attempt.one_time, "aud": attempt.server, "nats": nats}
    return nats_jwt.sign(claims, keys.issuer)


def _open(body: bytes, reply_to: str, curve: PrivateKey) -> bytes:
    if not reply_to or not body.startswith(_SEALED):
        raise InvalidInputError("the request is not encrypted")
    try:
        return _box(curve, reply_to).decrypt(body.removeprefix(_SEALED))
    except (CryptoError, ValueError) as error:
        raise InvalidInputError("the request was not encrypted for this daemon") from error


@lru_cache(maxsize=4)
def _box(curve: PrivateKey, reply_to: str) -> Box:
    """The key agreement with the server's curve key, which stays the same while the server runs."""
    return Box(curve, PublicKey(decode_public(reply_to, "X")))


def _signature(text: str) -> bytes:
    """The bytes of a signature. Clients use either base64 alphabet (RFC 4648), with padding or without."""
    plain = text.rstrip("=").replace("-", "+").replace("_", "/")
    try:
        return base64.b64decode(plain + "=" * (-len(plain) % 4), validate=True)
    except (binascii.Error, ValueError) as error:
        raise SignatureInvalidError("the signature is not base64") from error
