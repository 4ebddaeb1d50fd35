"""A secret of each kind that unibus handles, and a check that a text does not give one away."""

import hashlib

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from unibus.apps._sources.tokens import PING_PREFIX, TOKEN_PREFIX
from unibus.crypto.age_keys import to_age_identity
from unibus.crypto.encoding import b64u
from unibus.crypto.identity import IdentityKeys
from unibus.crypto.invites import DecodedToken
from unibus.crypto.nkeys import encode_seed

_RANDOM = hashlib.sha256(b"misplaced").digest()
_IDENTITY = IdentityKeys.from_secret(_RANDOM)
_BUS = b64u(hashlib.sha256(b"bus").digest())
_CODE = "3NTOH-USOIK-CTD3K-E5YBA-AXFD7-S2B3M-RNL7Y-BVU5O"
_PEM = Ed25519PrivateKey.from_private_bytes(_RANDOM).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
_PIECE_LENGTH = 11  # two groups of a recovery code

SECRETS = {
    "identity": _IDENTITY.seed,
    "NATS seed": encode_seed("U", _RANDOM),
    "age key": to_age_identity(_CODE, _BUS),
    "PEM key": _PEM.decode(),
    "invite": DecodedToken(_BUS, _IDENTITY.signing, "https://bus.example").text,
    "link token": DecodedToken(_BUS, _IDENTITY.signing, "https://bus.example", user=_IDENTITY.signing.public).text,
    "gateway token": TOKEN_PREFIX + _RANDOM[:20].hex(),
    "ping secret": PING_PREFIX + _RANDOM[:16].hex(),
    "recovery code": _CODE,
    "recovery code with spaces": _CODE.replace("-", " "),
    "recovery code in one word": _CODE.replace("-", "").lower(),
}


def assert_hidden(secret: str, text: str) -> None:
    """Assert that `text` contains no piece of the secret's second half, which is random in every kind."""
    body = secret.removesuffix("-----END PRIVATE KEY-----\n").lower()
    pieces = (body[start : start + _PIECE_LENGTH] for start in range(len(body) // 2, len(body) - _PIECE_LENGTH + 1))
    assert not [piece for piece in pieces if piece in text.lower()], text
