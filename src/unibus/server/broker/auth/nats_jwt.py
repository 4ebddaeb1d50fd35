"""NATS JSON Web Tokens, version 2: the compact form (RFC 7515), signed with nkeys.

Only the algorithm "ed25519-nkey" is accepted.
"""

from collections.abc import Mapping

from unibus.crypto.encoding import b64u, dump_json, load_json, unb64u
from unibus.crypto.nkeys import SigningKey, verify
from unibus.errors import InvalidInputError

_HEADER = {"typ": "JWT", "alg": "ed25519-nkey"}
_ENCODED_HEADER = b64u(dump_json(_HEADER))


def sign(claims: Mapping[str, object], issuer: SigningKey) -> str:
    """Return a token with `claims`, issued (`iss`) and signed by `issuer`."""
    signing_input = f"{_ENCODED_HEADER}.{b64u(dump_json({**claims, 'iss': issuer.public}))}"
    return f"{signing_input}.{b64u(issuer.sign(signing_input.encode()))}"


def decode(token: bytes, issuer: str, *, kind: str) -> Mapping[str, object]:
    """Verify a token and return its claims.

    Raises:
        InvalidInputError: The token is malformed or not signed by `issuer`, an nkey of type `kind`.
    """
    try:
        header, body, signature = token.split(b".")
    except ValueError as error:
        raise InvalidInputError("invalid JWT: expected three parts") from error
    if load_json(unb64u(header)) != _HEADER:
        raise InvalidInputError("unsupported JWT header: expected ed25519-nkey")
    if not verify(issuer, header + b"." + body, unb64u(signature, size=64), kind):
        raise InvalidInputError("invalid JWT signature: the JWT was not signed by the expected nats-server")
    claims = load_json(unb64u(body))
    if not isinstance(claims, dict) or claims.get("iss") != issuer:
        raise InvalidInputError("JWT has the wrong issuer")
    return claims
