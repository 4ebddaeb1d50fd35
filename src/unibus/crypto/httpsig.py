"""Signed HTTP requests: the one profile of HTTP Message Signatures (RFC 9421) that unibus accepts.

The only signature has the label `unibus` and covers exactly `@method`, `@target-uri` and, if there is a Content-Digest
(RFC 9530), `content-digest`. Its parameters are exactly created, nonce, alg, keyid and tag, once each and in any order,
in the canonical form of RFC 8941, so the received text can be verified as is. Everything else is rejected, even if the
RFC allows it, which rules out downgrades.

Time and nonces are passed in. Request values that the signature does not cover must never be used.
"""

import re
from base64 import b64encode
from binascii import a2b_base64
from hashlib import sha256
from typing import NamedTuple

from unibus._errors import SignatureInvalidError, SignatureStaleError
from unibus.crypto import nkeys

MAX_CLOCK_SKEW = 60
"""Maximum difference, in seconds, between `created` and the verifier's clock."""
NONCE_HEADER = "Unibus-Nonce"
"""Response header carrying a nonce that only the issuing node accepts (as in RFC 9449 section 8)."""

# The alternation matches exactly five parameters, so if all five groups are set, each occurred once.
_INPUT = re.compile(
    r'unibus=(\("@method" "@target-uri"( "content-digest")?\)'
    r'(?:;(?:created=([1-9][0-9]{0,11})|nonce="([A-Za-z0-9_-]{22})(?:\.([A-Za-z0-9_-]{22}))?"|(alg="ed25519")'
    r'|keyid="(U[A-Z2-7]{55})"|tag="unibus:([A-Za-z0-9_-]{43})")){5})'
)
_SERVER_NONCE = re.compile(r"[A-Za-z0-9_-]{22}")
# The last character before the padding has four unused bits, which are zero in the canonical encoding.
_SIGNATURE = re.compile(r"unibus=:([A-Za-z0-9+/]{85}[AQgw]==):")
_DIGEST = re.compile(r"sha-256=:[A-Za-z0-9+/]{43}=:")
_TARGET = re.compile(r"https?://[!-~]+/[!-~]*")
_METHOD = re.compile(r"[A-Z]{1,20}")

_MALFORMED_HEADERS = (
    "malformed signature headers: "
    'sign as `unibus=("@method" "@target-uri");created=…;nonce="…";alg="ed25519";keyid="U…";tag="unibus:<bus>"`, '
    'with "content-digest" as the third component if there is a body'
)


class RequestSignature(NamedTuple):
    """Parsed but unverified signature headers.

    Attributes:
        created: Signing time in Unix seconds.
        digest: The covered Content-Digest header, if any.
        params: The signature parameters exactly as received.
        server_nonce: If set, only the node that issued this nonce may accept the request.
    """

    signer: str
    created: int
    nonce: str
    bus: str
    digest: str | None
    params: str
    signature: bytes
    server_nonce: str | None


def is_server_nonce(text: str) -> bool:
    """Return whether a node's server nonce is well-formed, and so safe to include in a signature."""
    return _SERVER_NONCE.fullmatch(text) is not None


def content_digest(body: bytes) -> str:
    """Compute the SHA-256 Content-Digest header for `body` (RFC 9530 section 2)."""
    return digest_header(sha256(body).digest())


def digest_header(digest: bytes) -> str:
    """Format a SHA-256 digest as a Content-Digest header."""
    return f"sha-256=:{b64encode(digest).decode('ascii')}:"


def _signature_base(method: str, target_uri: str, digest: str | None, params: str) -> bytes:
    """Build the signature base (RFC 9421 section 2.5), rejecting input that could inject a line."""
    if not (_METHOD.fullmatch(method) and _TARGET.fullmatch(target_uri)):
        raise SignatureInvalidError("only upper-case methods and absolute ASCII http(s) URLs can be signed")
    covered = f'"content-digest": {digest}\n' if digest is not None else ""
    return f'"@method": {method}\n"@target-uri": {target_uri}\n{covered}"@signature-params": {params}'.encode("ascii")


def sign(
    key: nkeys.SigningKey,
    method: str,
    target_uri: str,
    body: bytes,
    *,
    bus: str,
    created: int,
    nonce: str,
    server_nonce: str | None = None,
) -> dict[str, str]:
    """Sign a request.

    Args:
        key: The signing key.
        method: The HTTP method, in upper case.
        target_uri: The URL exactly as the node reconstructs it: scheme, `://`, Host header and request target.
        body: The request body, possibly empty.
        bus: The bus ID.
        created: The current time in Unix seconds.
        nonce: 16 random bytes in base64url, fresh for every attempt.
        server_nonce: A nonce issued by the node (as in RFC 9449 section 8), which binds the request to that node.

    Returns:
        The Signature-Input and Signature headers, plus Content-Digest if there is a body.

    Raises:
        SignatureInvalidError: An argument cannot be represented in this profile.
    """
    digest = content_digest(body) if body else None
    components = '"@method" "@target-uri"' + (' "content-digest"' if digest else "")
    full_nonce = nonce if server_nonce is None else f"{nonce}.{server_nonce}"
    params = (
        f'({components});created={created};nonce="{full_nonce}";alg="ed25519";keyid="{key.public}";tag="unibus:{bus}"'
    )
    if not _INPUT.fullmatch(f"unibus={params}"):
        raise SignatureInvalidError("cannot sign the request: malformed bus id, time or nonce")
    signature = key.sign(_signature_base(method, target_uri, digest, params))
    headers = {
        "Signature-Input": f"unibus={params}",
        "Signature": f"unibus=:{b64encode(signature).decode('ascii')}:",
    }
    return headers if digest is None else {"Content-Digest": digest, **headers}


def parse(signature_input: str, signature: str, digest: str | None) -> RequestSignature:
    """Parse the Signature-Input, Signature and optional Content-Digest header values.

    Raises:
        SignatureInvalidError: They are outside the profile, or the digest is sent but not covered, or vice versa.
    """
    input_match = _INPUT.fullmatch(signature_input)
    signature_match = _SIGNATURE.fullmatch(signature)
    if input_match is None or signature_match is None:
        raise SignatureInvalidError(_MALFORMED_HEADERS)
    params, covered, created, nonce, server_nonce, alg, signer, bus = input_match.groups()
    if created is None or nonce is None or alg is None or signer is None or bus is None:
        raise SignatureInvalidError(_MALFORMED_HEADERS)
    if (covered is None) != (digest is None):
        raise SignatureInvalidError("content-digest must be sent and signed if and only if there is a body")
    if digest is not None and not _DIGEST.fullmatch(digest):
        raise SignatureInvalidError("content-digest must be `sha-256=:…:` and nothing else")
    return RequestSignature(
        signer, int(created), nonce, bus, digest, params, a2b_base64(signature_match[1]), server_nonce
    )


def check_fresh(created: int, now: float) -> None:
    """Check a signature's creation time against `now`, both in Unix seconds.

    Raises:
        SignatureStaleError: They differ by more than `MAX_CLOCK_SKEW`.
    """
    if abs(now - created) > MAX_CLOCK_SKEW:
        direction = "ago" if created < now else "in the future"
        skew = abs(int(now) - created)
        raise SignatureStaleError(
            f"by the node's clock the request was signed {skew} s {direction}: synchronize the client and node clocks",
            server_time=int(now),
        )


def verify(signed: RequestSignature, method: str, target_uri: str) -> None:
    """Verify that the key named in `signed` signed this request.

    The caller must still check the time, nonce, bus and body, and that the key belongs to a user.

    Raises:
        SignatureInvalidError: The signature does not match.
    """
    base = _signature_base(method, target_uri, signed.digest, signed.params)
    if not nkeys.verify(signed.signer, base, signed.signature):
        raise SignatureInvalidError(
            "the signature does not match: sign the URL exactly as it is sent, with the key in keyid"
        )
