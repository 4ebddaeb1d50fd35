"""An identity: one secret, from which a signing key, a sealing key and NATS login keys are derived.

Its card is what others get to see: both public keys in a JWS signed by the identity itself, so that nobody can combine
somebody's signing key with a sealing key of their own. Must never write the secret anywhere; the client does that.
"""

import hashlib
from dataclasses import dataclass

from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from unibus.crypto import jws, nkeys, sealing
from unibus.crypto.encoding import b64u, dump_json, load_json, unb64u
from unibus.crypto.nats_login import NatsLogin
from unibus.errors import InvalidInputError, MalformedRecordError

CARD_TYP = "unibus-card+jws"
SEED_PREFIX = "unibus-identity-v1."
"""Deliberately not the NATS seed format: a stock NATS client would sign anything with the identity key."""


@dataclass(frozen=True, slots=True)
class PublicKeyBundle:
    """A verified card: the user (`U…`), the public sealing key, and the original JWS."""

    user: str
    sealing: bytes
    text: str


@dataclass(frozen=True, slots=True)
class Identity:
    """The private keys of a user. `user` is the public nkey, which identifies them everywhere."""

    signing: nkeys.SigningKey
    sealing: sealing.SealingKey

    @classmethod
    def from_secret(cls, secret: bytes) -> "Identity":
        """From 32 secret bytes: the Ed25519 seed; the sealing seed is HKDF-SHA256 (RFC 5869) of it."""
        derive = HKDF(SHA256(), length=32, salt=None, info=b"unibus sealing key v1")
        return cls(nkeys.SigningKey.from_seed(secret), sealing.SealingKey.from_seed(derive.derive(secret)))

    @classmethod
    def from_seed(cls, text: str) -> "Identity":
        """Parse the text form of an identity's secret.

        Raises:
            InvalidInputError: The text is in another format or damaged. The message never quotes it.
        """
        if text.startswith("SU"):
            raise InvalidInputError(
                "this is a NATS seed; if an earlier unibus wrote it, export it with that version "
                "(`identity export`) and import it into a new file (`identity import`)"
            )
        if not text.startswith(SEED_PREFIX):
            raise InvalidInputError(f"expected text that starts with {SEED_PREFIX!r}")
        identity = cls.from_secret(unb64u(text.removeprefix(SEED_PREFIX), size=36)[:32])
        if identity.seed != text:
            raise InvalidInputError("checksum mismatch: the secret is mistyped or damaged")
        return identity

    @property
    def user(self) -> str:
        return self.signing.public

    @property
    def seed(self) -> str:
        """The secret as text, with a checksum: whoever has it is this user."""
        secret = self.signing.seed
        return SEED_PREFIX + b64u(secret + hashlib.sha256(secret).digest()[:4])

    def nats_login(self, bus: str) -> NatsLogin:
        """Derive the credentials for a NATS client. They cannot sign records, requests or frames, or decrypt anything.

        Args:
            bus: The id of the bus to log in to.

        Returns:
            The login, whose `seed` and `token()` a stock NATS client needs.
        """
        return NatsLogin.derive(self.signing, bus)

    def card(self) -> str:
        """The card to give to an admin. It contains no secret, and is always the same."""
        payload = {
            "sealing": {"key": b64u(self.sealing.public), "suite": sealing.SUITE},
            "user": self.user,
            "v": 1,
        }
        return jws.sign(self.signing, CARD_TYP, dump_json(payload)).decode("ascii")


def read_card(text: str) -> PublicKeyBundle:
    """Verify a card. Raises InvalidInputError when it is not whole, or not signed by the identity it names."""
    try:
        verified = jws.verify_compact(text.encode("ascii", "replace"), CARD_TYP)
        payload = load_json(verified.payload)
    except (MalformedRecordError, InvalidInputError) as error:
        raise InvalidInputError(
            f"this is not a whole identity card: {error}; its owner gets it with identity show --card"
        ) from error
    match payload:
        case {
            "v": version,
            "user": verified.signer,
            "sealing": {"suite": sealing.SUITE, "key": str(key), **more},
            **rest,
        } if type(version) is int and version == 1 and not more and not rest:  # true and 1.0 also equal 1
            return PublicKeyBundle(verified.signer, sealing.check_public(unb64u(key)), text)
        case _:
            raise InvalidInputError("this identity card is of an unknown form: a newer unibus may know it")
