"""Authenticates signed requests (RFC 9421).

The checks are ordered to cost and reveal as little as possible to unknown clients:

1. Syntax, bus id, timestamp and server nonce, which are cheap.
2. The signature over the method, URL and content digest.
3. Whether the signer is an active device. Checking this earlier would reveal who is on the bus.
4. The body, which is read only now and must match the digest. The signer must still be active after it.
5. The *claim*, which records the request's nonce as used. It comes last so that only users can create claims and nobody
   can use up another's nonce.

`authenticate_stream` claims the nonce before reading the body. Requests with a server nonce are claimed in memory (see
`nonces`), others in the shared store. Unsigned parts of a request are only ever used to reject it.
"""

import contextlib
import math
import re
import time
from collections import Counter
from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass
from hashlib import sha256
from typing import Protocol

from aiohttp import hdrs, web
from multidict import MultiMapping, istr

from unibus._errors import (
    BootstrapTokenError,
    NonceReplayedError,
    RestoreCooldownError,
    SignatureInvalidError,
    SignatureMissingError,
    SignatureStaleError,
    WrongBusError,
)
from unibus._transport.http_listener import mark_authenticated
from unibus.crypto import httpsig
from unibus.crypto.nkeys import DeviceId
from unibus.errors import InvalidInputError, RateLimitedError, UnibusError, UnknownUserError
from unibus.server.http.body import read_body, stream_body
from unibus.server.http.forwarding import FORWARDED_HOST, FORWARDED_SCHEME, PUBLIC_URL, base_path
from unibus.server.http.limits import HttpLimits
from unibus.server.http.nonces import ServerNonces
from unibus.server.http.rate_limit import RequestRateLimiter
from unibus.server.services.audit import ACTOR

_INPUT = istr("Signature-Input")
_SIGNATURE = istr("Signature")
_DIGEST = istr("Content-Digest")
# A slash in Host would move part of the path into the authority, giving two requests the same signed URL.
_HOST = re.compile(r"(?:[A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]{1,5})?")
_DIGEST_MISMATCH = "the body does not match the signed Content-Digest"
_REPLAYED = "this signed request was used before; sign it again with a new nonce"


class ClaimStore(Protocol):
    """Nonce claims shared by all nodes. Implemented in `services.state.claims`."""

    async def claim(self, name: str, expires_at: int) -> bool:
        """Claim `name` until the Unix time `expires_at`. Return False if it is already claimed."""

    async def catch_up(self) -> None:
        """Wait until this node has seen every write that any node has acknowledged."""


class BusState(Protocol):
    """What a signature is checked against. Implemented in `services.state.state_cache`."""

    def bus_id(self) -> str | None:
        """Return the bus id, or None before the bus is created."""

    @property
    def restore_cutoff(self) -> int:
        """The Unix time up to which signatures are rejected, because a restore loses the record of used nonces."""

    @property
    def migration_cutoff(self) -> int:
        """The Unix time up to which signatures are rejected after a migration, which also loses the used nonces.

        Requests with a server nonce are exempt, because the source node cannot have accepted them.
        """


@dataclass(frozen=True, slots=True)
class Caller:
    """The key that signed a request, the user it belongs to, and the signed body, empty if there was none.

    For a request signed with an invite, `user` is the invite's key.
    """

    device: DeviceId
    user: str
    body: bytes = b""


class Authenticator:
    """Verifies signed requests.

    Args:
        bus: Provides the bus id, and the times up to which signatures are rejected after a restore or migration.
        claims: The shared store of used nonces.
        nonces: This process's server nonces.
        limiter: Counts requests. Limits are per device, so that a thief cannot starve the user's other devices.
        limits: The limits on reading request bodies.
        user_of: Returns the user that a key acts for, or None if it may not make requests.
        clock: Returns Unix seconds.
        describe_rejection: Returns the error to raise for a key without a user.
    """

    def __init__(
        self,
        bus: BusState,
        claims: ClaimStore,
        nonces: ServerNonces,
        limiter: RequestRateLimiter,
        limits: HttpLimits,
        *,
        user_of: Callable[[DeviceId], str | None],
        clock: Callable[[], float] = time.time,
        describe_rejection: Callable[[DeviceId], UnibusError] = lambda _: UnknownUserError(),
    ) -> None:
        self._bus = bus
        self._claims = claims
        self._nonces = nonces
        self._in_flight_bytes: Counter[str] = Counter()
        self._limiter = limiter
        self._limits = limits
        self._user_of = user_of
        self._clock = clock
        self._describe_rejection = describe_rejection
        # Keep a claim until its signature has expired on every node: one window, the body timeout, and another window
        # for clock skew.
        self._claim_ttl = 2 * httpsig.MAX_CLOCK_SKEW + math.ceil(limits.body_timeout)

    async def authenticate(self, request: web.BaseRequest, limit: int = 0) -> Caller:
        """Verify a request and read its body. Each signature is accepted only once.

        Args:
            request: The request.
            limit: Maximum body size in bytes. See `read_body` for body errors.

        Returns:
            The signer and the verified body. Authorization is left to the services.

        Raises:
            SignatureMissingError: The request is unsigned.
            SignatureInvalidError: The signature or the content digest is wrong.
            SignatureStaleError: The timestamp is outside the window.
            WrongBusError: The request was signed for another bus.
            UnknownUserError: The signer is not an active device.
            NonceUnknownError: The server nonce has expired.
            NonceReplayedError: The request was already used.
            RateLimitedError: The device exceeded a limit.
        """
        signed = await self._authenticate_signer(request)
        body = await self._read_signed_body(request, limit, signed) if signed.digest is not None else b""
        await self._claim(signed)
        device = DeviceId(signed.signer)
        return Caller(device, self.require_active(device), body)

    def require_active(self, device: DeviceId) -> str:
        """Return the device's user, or raise if either has been revoked. Call this again after any long wait."""
        user = self._user_of(device)
        if user is None:
            raise self._describe_rejection(device)
        return user

    async def while_active(self, device: DeviceId, blocks: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
        """Pass on the blocks of a request or a response, and raise as soon as `device` is revoked."""
        async with contextlib.aclosing(blocks):
            async for block in blocks:
                self.require_active(device)
                yield block
        self.require_active(device)

    async def authenticate_stream(
        self, request: web.BaseRequest, limit: int, *, digest_in_url: bool = False
    ) -> tuple[str, AsyncGenerator[bytes]]:
        """Verify a request like `authenticate`, but stream its body.

        The nonce is claimed before the body is read, so a replay has no effect.

        Args:
            request: The request.
            limit: Maximum body size in bytes.
            digest_in_url: The signed URL contains the body's hash, which the caller must verify. Content-Digest is then
                optional.

        Returns:
            The user and the body's chunks. A digest mismatch is raised only after the last chunk, so the caller must
                undo its work if iteration fails.
        """
        signed = await self._authenticate_signer(request, digest_in_url=digest_in_url)
        if signed.digest is None and not digest_in_url:
            raise SignatureInvalidError("this request needs a body and its signed content-digest")
        await self._claim(signed)
        chunks = stream_body(request, limit, self._limits.body_timeout)
        device = DeviceId(signed.signer)
        chunks = chunks if signed.digest is None else _verify_stream(chunks, signed.digest)
        return self.require_active(device), self.while_active(device, chunks)

    async def _authenticate_signer(
        self, request: web.BaseRequest, *, digest_in_url: bool = False
    ) -> httpsig.RequestSignature:
        signed = self._verify_signature(request, digest_in_url=digest_in_url)
        device = DeviceId(signed.signer)
        if self._user_of(device) is None:
            await self._claims.catch_up()  # another node may have just added the device
        user = self.require_active(device)
        self._limiter.charge_device(signed.signer)  # after verification, so that nobody else can use up a device's rate
        ACTOR.set(user)
        mark_authenticated(request)
        return signed

    async def _read_signed_body(self, request: web.BaseRequest, limit: int, signed: httpsig.RequestSignature) -> bytes:
        try:
            # Reject a replay before reading its body, which would count against the signer's in-flight limit.
            if signed.server_nonce and self._nonces.is_claimed(signed.server_nonce, signed.signer, signed.nonce):
                raise NonceReplayedError(_REPLAYED)
            body = await self._buffer_body(request, limit, signed.signer)
            if httpsig.content_digest(body) != signed.digest:
                raise SignatureInvalidError(_DIGEST_MISMATCH)
        except UnibusError:
            self._refund(signed)
            raise
        return body

    async def _buffer_body(self, request: web.BaseRequest, limit: int, signer: str) -> bytes:
        # Limit the bytes in flight: the nonce is claimed after the body, so one signature can start many uploads.
        size = min(limit, limit if request.content_length is None else request.content_length)
        if self._in_flight_bytes[signer] + size > self._limits.in_flight_bytes:
            raise RateLimitedError("too many request bytes in flight; wait for earlier requests", retry_after=1.0)
        self._in_flight_bytes[signer] += size
        try:
            return await read_body(request, limit, self._limits.body_timeout)
        finally:
            self._in_flight_bytes[signer] -= size
            if not self._in_flight_bytes[signer]:
                del self._in_flight_bytes[signer]

    async def _claim(self, signed: httpsig.RequestSignature) -> None:
        if signed.server_nonce is not None:
            claimed = self._nonces.claim(signed.server_nonce, signed.signer, signed.nonce)
        else:
            name = f"nonce/{signed.signer}/{signed.nonce}"
            claimed = await self._claims.claim(name, signed.created + self._claim_ttl)
        if not claimed:
            self._refund(signed)
            raise NonceReplayedError(_REPLAYED)
        if signed.server_nonce is not None:
            await self._claims.catch_up()  # a claim in the store catches up implicitly

    def _refund(self, signed: httpsig.RequestSignature) -> None:
        # Replaying a captured request, with any body, must not use up its signer's rate.
        self._limiter.refund_device(signed.signer)

    def _verify_signature(self, request: web.BaseRequest, *, digest_in_url: bool = False) -> httpsig.RequestSignature:
        signed = _parse_signature(request.headers)
        if signed.digest is None and request.body_exists and not digest_in_url:
            raise SignatureInvalidError("a request with a body must send and sign its content-digest")
        if signed.bus != self._bus.bus_id():
            raise WrongBusError("this request was signed for another bus; check the address, or the bus you joined")
        self._check_timestamp(signed)
        if signed.server_nonce is not None:
            self._nonces.check(signed.server_nonce)
        _verify_target(signed, request)
        return signed

    def _check_timestamp(self, signed: httpsig.RequestSignature) -> None:
        """Check that the signature is recent, and is newer than the cutoff of a restore or migration."""
        now = self._clock()
        httpsig.check_fresh(signed.created, now)
        signature_cutoff = self._bus.restore_cutoff
        if signed.server_nonce is None:
            signature_cutoff = max(signature_cutoff, self._bus.migration_cutoff)
        check_restore_cooldown(signature_cutoff, now)
        if signed.created <= signature_cutoff:
            raise SignatureStaleError(
                "the request was signed before the bus was restored or migrated: sign it again", server_time=int(now)
            )


def check_restore_cooldown(signature_cutoff: int, now: float) -> None:
    """Check that a signature created now would be newer than the cutoff.

    Raises:
        RestoreCooldownError: The bus was restored or migrated too recently.
    """
    if now < signature_cutoff + 1:  # signature timestamps are whole seconds
        remaining = math.ceil(signature_cutoff + 1 - now)
        raise RestoreCooldownError(
            f"the bus was just restored or migrated; retry in {remaining} s", retry_after=float(remaining)
        )


async def _verify_stream(chunks: AsyncGenerator[bytes], digest: str) -> AsyncGenerator[bytes]:
    hasher = sha256()
    async for chunk in chunks:
        hasher.update(chunk)
        yield chunk
    if httpsig.digest_header(hasher.digest()) != digest:
        raise SignatureInvalidError(_DIGEST_MISMATCH)


def _parse_signature(headers: MultiMapping[str]) -> httpsig.RequestSignature:
    signature_input = _single_header(headers, _INPUT)
    signature = _single_header(headers, _SIGNATURE)
    if signature_input is None or signature is None:
        raise SignatureMissingError("this request must be signed; use the unibus client or see /openapi.json")
    return httpsig.parse(signature_input, signature, _single_header(headers, _DIGEST))


def _single_header(headers: MultiMapping[str], name: istr) -> str | None:
    values = headers.getall(name, None)
    if values is None:
        return None
    if len(values) > 1:
        raise SignatureInvalidError(f"the header {name} must be sent once")
    return values[0]


def _verify_target(signed: httpsig.RequestSignature, request: web.BaseRequest) -> None:
    """Verify the signature against each URL that the client may have signed."""
    *others, last = _target_uris(request)
    for target in others:
        with contextlib.suppress(SignatureInvalidError):
            httpsig.verify(signed, request.method, target)
            return
    try:
        httpsig.verify(signed, request.method, last)
    except SignatureInvalidError as error:
        if public_url := request.get(PUBLIC_URL):
            raise SignatureInvalidError(f"{error.message}; this node expects the URL {public_url}") from error
        raise SignatureInvalidError(f"{error.message}; a node behind a reverse proxy needs --public-url") from error


def _target_uris(request: web.BaseRequest) -> list[str]:
    """Return the URLs that the client may have signed, without normalization (RFC 9421 section 2.2.2)."""
    host = request.get(FORWARDED_HOST) or _single_header(request.headers, hdrs.HOST)
    path = request.raw_path
    if host is None or not _HOST.fullmatch(host) or not path.startswith("/"):
        raise InvalidInputError(
            "a signed request needs one Host header with a plain name, and a target that starts with /"
        )
    received = f"{request.get(FORWARDED_SCHEME, request.scheme)}://{host}{path}"
    public_url = request.get(PUBLIC_URL)
    if public_url is None:
        return [received]
    prefix = base_path(public_url)  # a proxy may or may not have stripped it
    public = public_url + (path.removeprefix(prefix) if path.startswith(f"{prefix}/") else path)
    return list(dict.fromkeys([public, received]))


def bootstrap_token(request: web.Request) -> str:
    """Extract the bootstrap token from the Authorization header.

    Raises:
        BootstrapTokenError: The request has no bearer token.
    """
    scheme, _, token = request.headers.get("Authorization", "").partition(" ")
    if scheme.lower() != "bearer" or not token:
        raise BootstrapTokenError("this request requires the bootstrap token as a bearer token")
    return token
