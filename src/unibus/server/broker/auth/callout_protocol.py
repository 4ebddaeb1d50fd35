"""Auth callout messages (NATS ADR-26): decrypts and verifies requests, and builds signed responses. No I/O.

nats-server leaves it to the callout to verify the client's signature over the server nonce, so no identity may be
trusted before `authenticate` has returned it.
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

from unibus._errors import SignatureInvalidError, SignatureMissingError
from unibus.crypto.nats_login import ROOMS_PREFIX, claimed_device, verify_certificate
from unibus.crypto.nkeys import DeviceId, decode_public, verify
from unibus.errors import InvalidInputError
from unibus.model.names import check_room_id
from unibus.server.broker.auth import nats_jwt
from unibus.server.broker.auth.permissions import Permissions
from unibus.server.broker.connections.registry import RegisteredConnection
from unibus.server.broker.process.config import MEMBER_ACCOUNT, MEMBER_LOGIN
from unibus.server.broker.settings.keys import BrokerKeys

SUBJECT = "$SYS.REQ.USER.AUTH"
XKEY_HEADER = "Nats-Server-Xkey"
_XKEY_PREFIX = b"xkv1"
_AUDIENCE = "nats-authorization-request"
_USER_NKEY = re.compile(r"U[A-Z2-7]{55}")
"""A user's public nkey. nats-server generates a new one for each request."""


class _ClientInfo(BaseModel):
    id: int
    kind: str
    type: str = ""
    host: str = ""
    nonce: str = ""


class _ConnectOptions(BaseModel):
    nkey: str = ""
    sig: str = ""
    auth_token: str = ""


class _ServerInfo(BaseModel):
    id: str


class _Request(BaseModel):
    server_id: _ServerInfo
    user_nkey: str
    client_info: _ClientInfo
    connect_opts: _ConnectOptions


@dataclass(frozen=True, slots=True)
class LoginAttempt:
    """A connection's request to log in.

    Attributes:
        server_id: nats-server's id (`N…`).
        ephemeral_nkey: The key that nats-server generated for this request.
        cid: The connection's id on nats-server.
        nkey: The client's login key.
        certificate: The login key's certificate, from the auth token.
        room_filter: The rest of the auth token, which may list rooms.
        server_xkey: nats-server's curve key (`X…`).
        is_reauth: Whether this connection was admitted before.
    """

    server_id: str
    ephemeral_nkey: str
    cid: int
    host: str
    transport: str
    nkey: str
    certificate: str
    nonce: str
    signature: str
    room_filter: str
    server_xkey: str
    is_reauth: bool = False

    @property
    def unverified_device(self) -> DeviceId:
        """The unverified device that the certificate names, or the login key if there is no certificate."""
        return DeviceId(claimed_device(self.certificate) or self.nkey)


def decode_request(body: bytes, server_xkey: str, keys: BrokerKeys, server_id: str, now: int) -> LoginAttempt:
    """Decrypt a callout request and verify that our own nats-server signed it.

    Args:
        body: The encrypted request.
        server_xkey: nats-server's curve key, from the request header.
        keys: The daemon's keys.
        server_id: Our nats-server's id (`N…`).
        now: The Unix time, in seconds.

    Raises:
        InvalidInputError: The request is malformed, expired or not from this nats-server.
    """
    claims = nats_jwt.decode(_decrypt(body, server_xkey, keys.curve), server_id, kind="N")
    expires = claims.get("exp")
    if claims.get("aud") != _AUDIENCE or claims.get("sub") != keys.issuer.public:
        raise InvalidInputError("callout request has the wrong audience or subject")
    if not isinstance(expires, int) or expires < now:
        raise InvalidInputError("callout request has expired")
    try:
        request = _Request.model_validate(claims.get("nats"))
    except ValidationError as error:
        raise InvalidInputError("callout request has missing or invalid fields") from error
    if request.server_id.id != server_id:
        raise InvalidInputError("callout request is from another server")
    if not _USER_NKEY.fullmatch(request.user_nkey):
        raise InvalidInputError("callout request has an invalid user_nkey")
    client = request.client_info
    connect = request.connect_opts
    certificate, _, room_filter = connect.auth_token.partition(";")
    return LoginAttempt(
        server_id=server_id,
        ephemeral_nkey=request.user_nkey,
        cid=client.id,
        host=client.host,
        transport=f"{client.kind}/{client.type}",
        nkey=connect.nkey,
        certificate=certificate,
        nonce=client.nonce,
        signature=connect.sig,
        room_filter=room_filter,
        server_xkey=server_xkey,
    )


def authenticate(attempt: LoginAttempt, bus: str) -> DeviceId:
    """Verify the attempt's credentials for `bus` and return the device.

    Raises:
        SignatureMissingError: The credentials are incomplete.
        SignatureInvalidError: The signature, certificate or transport is invalid.
    """
    if attempt.transport not in {"Client/nats", "Client/websocket"}:
        raise SignatureInvalidError("only NATS clients may connect, over TCP or a WebSocket")
    if not attempt.nkey or not attempt.certificate or not attempt.signature or not attempt.nonce:
        raise SignatureMissingError("connect with the seed and the token from `unibus identity nats-seed --json`")
    if not verify(attempt.nkey, attempt.nonce.encode(), _decode_signature(attempt.signature)):
        raise SignatureInvalidError("invalid signature over the server nonce")
    return verify_certificate(attempt.certificate, attempt.nkey, bus)


def restore_login(attempt: LoginAttempt, connection: RegisteredConnection) -> LoginAttempt:
    """Restore the original login of an open connection that nats-server is reauthenticating.

    nats-server has discarded the nkey and token by then, but not the signature, which is verified again. If the client
    sent a second CONNECT, its new values must be ignored: nats-server before 2.12.8 lets the client keep its
    subscriptions, and a later removal finds connections by their rooms.
    """
    room_filter = ROOMS_PREFIX + ",".join(sorted(connection.rooms or ()))
    return replace(
        attempt, nkey=connection.nkey, certificate=connection.certificate, room_filter=room_filter, is_reauth=True
    )


def requested_rooms(attempt: LoginAttempt) -> tuple[str, ...] | None:
    """Return the rooms listed in the auth token (`;rooms=<id>,<id>`), or None for all rooms.

    Raises:
        InvalidInputError: The list is malformed.
    """
    if not attempt.room_filter:
        return None
    if not attempt.room_filter.startswith(ROOMS_PREFIX):
        raise InvalidInputError(f"the auth token must be <certificate> or <certificate>;{ROOMS_PREFIX}<id>,<id>")
    room_list = attempt.room_filter.removeprefix(ROOMS_PREFIX)
    return tuple(dict.fromkeys(check_room_id(room) for room in room_list.split(","))) if room_list else ()


def build_approval(
    attempt: LoginAttempt, permissions: Permissions, keys: BrokerKeys, now: int, expires_at: int | None = None
) -> str:
    """Build the response that admits a connection to the members' account until `expires_at` (Unix seconds)."""
    user = {
        "iat": now,
        "sub": attempt.ephemeral_nkey,
        "aud": MEMBER_ACCOUNT,
        "name": MEMBER_LOGIN,
        "nats": {"type": "user", "version": 2, "subs": -1, "data": -1, "payload": -1, **permissions.claims()},
        **({} if expires_at is None else {"exp": expires_at}),
    }
    return _sign_response(attempt, {"jwt": nats_jwt.sign(user, keys.issuer)}, keys, now)


def build_rejection(attempt: LoginAttempt, reason: str, keys: BrokerKeys, now: int) -> str:
    """Build the response that rejects a connection. `reason` goes to nats-server's log, not to the client."""
    return _sign_response(attempt, {"error": reason}, keys, now)


def encrypt_response(response: str, server_xkey: str, curve: PrivateKey, nonce: bytes) -> bytes:
    """Encrypt a response for nats-server's curve key. `nonce` is 24 fresh random bytes."""
    return _XKEY_PREFIX + _box(curve, server_xkey).encrypt(response.encode(), nonce)


def _sign_response(attempt: LoginAttempt, result: Mapping[str, object], keys: BrokerKeys, now: int) -> str:
    nats = {"type": "authorization_response", "version": 2, **result}
    claims = {"iat": now, "sub": attempt.ephemeral_nkey, "aud": attempt.server_id, "nats": nats}
    return nats_jwt.sign(claims, keys.issuer)


def _decrypt(body: bytes, server_xkey: str, curve: PrivateKey) -> bytes:
    if not server_xkey or not body.startswith(_XKEY_PREFIX):
        raise InvalidInputError("callout request is not encrypted")
    try:
        return _box(curve, server_xkey).decrypt(body.removeprefix(_XKEY_PREFIX))
    except (CryptoError, ValueError) as error:
        raise InvalidInputError("callout request is not encrypted for this daemon") from error


@lru_cache(maxsize=4)
def _box(curve: PrivateKey, server_xkey: str) -> Box:
    """Derive the shared key, which is constant while nats-server runs."""
    return Box(curve, PublicKey(decode_public(server_xkey, "X")))


def _decode_signature(text: str) -> bytes:
    """Accept both base64 alphabets (RFC 4648), padded or not, because clients differ."""
    unpadded = text.rstrip("=").replace("-", "+").replace("_", "/")
    try:
        return base64.b64decode(unpadded + "=" * (-len(unpadded) % 4), validate=True)
    except (binascii.Error, ValueError) as error:
        raise SignatureInvalidError("the signature is not base64") from error
