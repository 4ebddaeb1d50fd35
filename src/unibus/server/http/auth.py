"""Authenticates signed requests. The order of the checks gives strangers as little as possible:

1. Form, bus, time, and whether a nonce of this process is still known. These cost next to nothing.
2. The signature over method, address and the body's digest.
3. Whether the signer is a user. Only now, because an earlier answer would tell strangers who is on the bus.
4. The body, which is read only now and must have that digest.
5. The nonce, which is claimed last: only a user can fill the store with claims, and nobody can use up another's nonce.

For a body that is stored as it arrives (`authenticate_stream`), the nonce is claimed before it is read. A request that
names a nonce of this process is claimed in memory (`server.http.nonces`); any other in the store, which all nodes share. Must
never use anything of a request that the signature does not cover, except to refuse it.
"""

import math
import re
from collections import Counter
from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass
from hashlib import sha256
from typing import Protocol

from aiohttp import hdrs, web
from multidict import MultiMapping, istr

from unibus.crypto import httpsig
from unibus.errors import (
    BootstrapTokenError,
    InvalidInputError,
    NonceReplayedError,
    RateLimitedError,
    RestoreCooldownError,
    SignatureInvalidError,
    SignatureMissingError,
    SignatureStaleError,
    UnibusError,
    UnknownUserError,
    WrongBusError,
)
from unibus.server.http.body import read_body, read_pieces
from unibus.server.http.limits import BODY_SECONDS, HELD_BODIES
from unibus.server.http.nonces import ServerNonces
from unibus.server.services.audit import ACTOR

_INPUT, _SIGNATURE, _DIGEST = istr("Signature-Input"), istr("Signature"), istr("Content-Digest")
# A Host with a slash in it would move part of the path into the authority: other request, same signed address.
_HOST = re.compile(r"(?:[A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]{1,5})?")
_OTHER_BODY = "the body is not the one that was signed"
_USED = "this signed request was used before; sign it again with a new nonce"


class Claims(Protocol):
    """What this needs of the services: `unibus.server.services.claims.Claims` implements it."""

    async def claim(self, name: str, expires_at: int) -> bool:
        """Claim `name` until the Unix time `expires_at`; False if it is claimed already."""

    async def catch_up(self) -> None:
        """Return once this node knows everything that any node has acknowledged before."""


@dataclass(frozen=True, slots=True)
class Caller:
    """The authenticated sender of a request (a public nkey), and the signed body, empty if there was none."""

    user: str
    body: bytes


class Authenticator:
    """Checks signed requests.

    `bus_id` gives this bus's id, or None before there is a bus; `clock` gives Unix seconds. `stranger` is the error for
    a signer who is no user. `body_seconds` is how long a body may take, `held_bodies` how many bytes of bodies one user
    may have in transit. `pace` raises RateLimitedError when a user asks too often; `unpace` takes that back for a request
    that may be a copy made by somebody else. Signatures up to the time that `floor` gives (Unix seconds) are refused:
    after a restore, it is not known which nonces were used before.
    """

    def __init__(
        self,
        claims: Claims,
        nonces: ServerNonces,
        *,
        bus_id: Callable[[], str | None],
        is_user: Callable[[str], bool],
        clock: Callable[[], float],
        stranger: type[UnibusError] = UnknownUserError,
        body_seconds: float = BODY_SECONDS,
        pace: Callable[[str], None] | None = None,
        unpace: Callable[[str], None] | None = None,
        floor: Callable[[], int] = lambda: 0,
        held_bodies: int = HELD_BODIES,
    ) -> None:
        self._claims = claims
        self._nonces = nonces
        self._held: Counter[str] = Counter()
        self._most_held = held_bodies
        self._floor = floor
        self._bus_id = bus_id
        self._is_user = is_user
        self._clock = clock
        self._stranger = stranger
        self._body_seconds = body_seconds
        self._pace = pace
        self._unpace = unpace
        # The window, the body's time to arrive, and a window for the clocks of other nodes: by then the signature is
        # too old everywhere, and its claim may be forgotten.
        self._claim_seconds = 2 * httpsig.WINDOW + math.ceil(body_seconds)

    async def authenticate(self, request: web.BaseRequest, limit: int = 0) -> Caller:
        """The sender of `request`, and its body of at most `limit` bytes. Succeeds once for each signature.

        Whether the sender may do what they ask is decided by the services. Raises SignatureMissingError, SignatureInvalidError,
        SignatureStaleError, WrongBusError, UnknownUserError, NonceUnknownError, NonceReplayedError, RateLimitedError, and what `read_body` raises.
        """
        signed = await self._admitted(request)
        body = await self._body(request, limit, signed) if signed.digest is not None else b""
        await self._claim(signed)
        return Caller(signed.user, body)

    async def authenticate_stream(
        self, request: web.BaseRequest, limit: int, *, named: bool = False
    ) -> tuple[str, AsyncGenerator[bytes, None]]:
        """The sender of `request`, and its body of at most `limit` bytes, as it arrives. For large bodies.

        `named` says that the signed address contains the hash that the body must have. Then no Content-Digest is
        needed, and the caller has to compare the hash.

        If the body ends with an error, the caller must undo what it did with it: SignatureInvalidError when it is not the
        signed one, and what `read_pieces` raises. The nonce is claimed before the body is read, so that a replayed
        request has no effect. Raises as `authenticate`.
        """
        signed = await self._admitted(request, named=named)
        if signed.digest is None and not named:
            raise SignatureInvalidError("this request needs a body and its signed content-digest")
        await self._claim(signed)
        pieces = read_pieces(request, limit, self._body_seconds)
        return signed.user, pieces if signed.digest is None else _checked(pieces, signed.digest)

    async def _admitted(self, request: web.BaseRequest, *, named: bool = False) -> httpsig.Signed:
        """What a user signed who may ask now."""
        signed = self._verified(request, named=named)
        if not self._is_user(signed.user):
            await self._claims.catch_up()  # another node may have taken somebody in just now
            if not self._is_user(signed.user):
                raise self._stranger
        if self._pace is not None:
            self._pace(signed.user)  # only now: nobody else can use up what a user may ask
        ACTOR.set(signed.user)
        return signed

    async def _body(self, request: web.BaseRequest, limit: int, signed: httpsig.Signed) -> bytes:
        try:
            # Of a copy no body is waited for: it would take of what its signer may have on their way.
            if signed.server_nonce and self._nonces.is_claimed(signed.server_nonce, signed.user, signed.nonce):
                raise NonceReplayedError(_USED)
            body = await self._hold_body(request, limit, signed.user)
            if httpsig.content_digest(body) != signed.digest:
                raise SignatureInvalidError(_OTHER_BODY)
        except UnibusError:
            self._give_back(signed)
            raise
        return body

    async def _hold_body(self, request: web.BaseRequest, limit: int, user: str) -> bytes:
        # A nonce is claimed only after its body, so one signature can begin any number of bodies.
        size = min(limit, limit if request.content_length is None else request.content_length)
        if self._held[user] + size > self._most_held:
            raise RateLimitedError("you send too much at once: go on when some of it has arrived", retry_after=1.0)
        self._held[user] += size
        try:
            return await read_body(request, limit, self._body_seconds)
        finally:
            self._held[user] -= size
            if not self._held[user]:
                del self._held[user]

    async def _claim(self, signed: httpsig.Signed) -> None:
        if signed.server_nonce is not None:
            claimed = self._nonces.claim(signed.server_nonce, signed.user, signed.nonce)
        else:
            name = f"nonce/{signed.user}/{signed.nonce}"
            claimed = await self._claims.claim(name, signed.created + self._claim_seconds)
        if not claimed:
            self._give_back(signed)
            raise NonceReplayedError(_USED)
        if signed.server_nonce is not None:
            await self._claims.catch_up()  # a claim in the store has done so on its way

    def _give_back(self, signed: httpsig.Signed) -> None:
        # Whoever repeats what they overheard, with this body or another, must not use up what its signer may ask.
        if self._unpace is not None:
            self._unpace(signed.user)

    def _verified(self, request: web.BaseRequest, *, named: bool = False) -> httpsig.Signed:
        headers = request.headers
        signature_input, signature = _single(headers, _INPUT), _single(headers, _SIGNATURE)
        if signature_input is None or signature is None:
            raise SignatureMissingError("this request must be signed; use the unibus client or see docs/protocol.md")
        signed = httpsig.parse(signature_input, signature, _single(headers, _DIGEST))
        if signed.digest is None and request.body_exists and not named:
            raise SignatureInvalidError("a request with a body must send and sign its content-digest")
        if signed.bus != self._bus_id():
            raise WrongBusError("this request was signed for another bus; check the address, or the bus you joined")
        now = self._clock()
        httpsig.check_fresh(signed.created, now)
        floor = self._floor()
        check_open(floor, now)
        if signed.created <= floor:
            raise SignatureStaleError(
                "the request was signed before the bus was restored or moved: sign it again", server_time=int(now)
            )
        if signed.server_nonce is not None:
            self._nonces.check(signed.server_nonce)
        httpsig.verify(signed, request.method, _target_uri(request))
        return signed


def check_open(floor: int, now: float) -> None:
    """Return if anybody can have signed a request by `now` that `floor` does not refuse. Raises RestoreCooldownError."""
    if now < floor + 1:  # signatures name whole seconds
        left = math.ceil(floor + 1 - now)
        raise RestoreCooldownError(
            f"the bus was restored or moved a moment ago, and takes requests in {left} s", retry_after=float(left)
        )


async def _checked(pieces: AsyncGenerator[bytes, None], digest: str) -> AsyncGenerator[bytes, None]:
    hasher = sha256()
    async for piece in pieces:
        hasher.update(piece)
        yield piece
    if httpsig.digest_header(hasher.digest()) != digest:
        raise SignatureInvalidError(_OTHER_BODY)


def _single(headers: MultiMapping[str], name: istr) -> str | None:
    """The header's value, None if it is absent. Raises SignatureInvalidError if it occurs twice."""
    values = headers.getall(name, None)
    if values is None:
        return None
    if len(values) > 1:
        raise SignatureInvalidError(f"the header {name} must be sent once")
    return values[0]


def _target_uri(request: web.BaseRequest) -> str:
    """The address as the sender must have signed it (RFC 9421 section 2.2.2): nothing is decoded or normalized."""
    host, path = _single(request.headers, hdrs.HOST), request.raw_path
    if host is None or not _HOST.fullmatch(host) or not path.startswith("/"):
        raise InvalidInputError(
            "a signed request needs one Host header with a plain name, and a target that starts with /"
        )
    return f"{request.scheme}://{host}{path}"


def bootstrap_token(request: web.Request) -> str:
    """The bootstrap token in a request. Raises BootstrapTokenError without one."""
    scheme, _, token = request.headers.get("Authorization", "").partition(" ")
    if scheme.lower() != "bearer" or not token:
        raise BootstrapTokenError("this takes the bootstrap token, as a bearer token")
    return token
