"""An identity: one device's secret, from which its signing key, sealing keys and NATS login keys are derived.

Adding an identity's *card* to the directory makes the identity the first device of a new user. The card holds both
public keys in a self-signed JWS, so that an attacker cannot pair a user's signing key with the attacker's sealing key.
See `devices` for further devices.
"""

import hashlib
from abc import ABC, abstractmethod
from contextlib import suppress
from dataclasses import dataclass

from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from unibus._util.versions import check_prefix, check_version
from unibus.crypto import jws, nkeys, sealing
from unibus.crypto.encoding import b64u, dump_json, load_json, load_signed_json, unb64u
from unibus.crypto.nats_login import NatsLogin
from unibus.crypto.sealing import SealingKey
from unibus.errors import InvalidInputError

_CARD_KEY_INFO = b"unibus sealing key v1"
_DEVICE_KEY_INFO = b"unibus device key v1"
_UNSENT_KEY_INFO = b"unibus unsent key v1"
CARD_TYP = "unibus-card+jws"
SEED_FAMILY = "unibus-identity-v"
SEED_PREFIX = f"{SEED_FAMILY}1."
"""Deliberately not the NATS seed format: a stock NATS client would sign anything with the identity key."""


@dataclass(frozen=True, slots=True)
class PublicKeyBundle:
    """A verified card: the user (`U…`), the public sealing key, and the original JWS."""

    user: str
    sealing: bytes
    text: str


class Identity(ABC):
    """One device's secret keys. Get one from `unibus.profiles.load_identity` or `new_identity`."""

    __slots__ = ()

    @classmethod
    def from_seed(cls, text: str) -> Identity:
        """Parse the text form of an identity's secret.

        Args:
            text: The content of an identity file, without the final newline.

        Returns:
            The identity.

        Raises:
            InvalidInputError: The text is in another format or damaged. The error message never quotes the text.
            UpgradeRequiredError: A newer unibus wrote the text.
        """
        return IdentityKeys.from_seed(text)

    @property
    @abstractmethod
    def device_id(self) -> str:
        """The device's id, as in `Device.id` and `Message.device_id`."""

    @abstractmethod
    def card(self) -> str:
        """Return the public keys, as the text that an admin passes to `Admin.add_user`."""


@dataclass(frozen=True, slots=True)
class IdentityKeys(Identity):
    """The only implementation of `Identity`, with the key material that is not public API.

    Attributes:
        signing: The Ed25519 key for records, requests and frames.
        sealing: The HPKE key in the card. On a user's first device, this key is also the first user key.
    """

    signing: nkeys.SigningKey
    sealing: SealingKey

    @classmethod
    def from_secret(cls, secret: bytes) -> IdentityKeys:
        """Derive an identity from its secret.

        Args:
            secret: The 32-byte Ed25519 seed. The sealing seed is derived from it with HKDF-SHA256 (RFC 5869).

        Returns:
            The identity.
        """
        return cls(nkeys.SigningKey.from_seed(secret), SealingKey.from_seed(_derive(secret, _CARD_KEY_INFO)))

    @classmethod
    def from_seed(cls, text: str) -> IdentityKeys:
        """Parse the value of `seed`."""
        check_prefix("this identity", text, SEED_FAMILY)
        if text.startswith("SU"):
            raise InvalidInputError("this is a NATS seed, not a unibus identity: create one with unibus identity new")
        if not text.startswith(SEED_PREFIX):
            raise InvalidInputError(f"expected text that starts with {SEED_PREFIX!r}")
        identity = cls.from_secret(unb64u(text.removeprefix(SEED_PREFIX), size=36)[:32])
        if identity.seed != text:
            raise InvalidInputError("checksum mismatch: the secret is mistyped or damaged")
        return identity

    @property
    def device(self) -> nkeys.DeviceId:
        """The device's public key. `Client.user_id` is the user that it belongs to."""
        return nkeys.DeviceId(self.signing.public)

    @property
    def device_id(self) -> str:
        """`device` as text."""
        return self.signing.public

    @property
    def card_seed(self) -> bytes:
        """The secret seed of `sealing`. It reveals nothing about the other keys."""
        return _derive(self.signing.seed, _CARD_KEY_INFO)

    def device_key(self) -> SealingKey:
        """Derive the key that user keys are sealed to. Unlike `sealing`, it is never shared with another device."""
        return SealingKey.from_seed(_derive(self.signing.seed, _DEVICE_KEY_INFO))

    def cache_key(self, context: str) -> bytes:
        """Derive the key that authenticates what this device has cached in `context`. It never leaves the process."""
        return _derive(self.signing.seed, b"unibus cache key v1 " + context.encode())

    def unsent_key(self) -> bytes:
        """Derive the key that encrypts the drafts and unsent messages of this device's web interface."""
        return _derive(self.signing.seed, _UNSENT_KEY_INFO)

    @property
    def seed(self) -> str:
        """The secret as text, with a checksum. Anyone who has it can act as this user."""
        secret = self.signing.seed
        return SEED_PREFIX + b64u(secret + hashlib.sha256(secret).digest()[:4])

    def nats_login(self, bus: str, user: str) -> NatsLogin:
        """Derive the credentials for a NATS client. They cannot sign records, requests or frames, or decrypt anything.

        `bus` and `user` are ids. A stock NATS client needs the login's `seed` and `token()`.
        """
        return NatsLogin.derive(self.signing, bus, user)

    def card(self) -> str:
        """Create a deterministic compact JWS that contains only public keys."""
        payload = {
            "sealing": {"key": b64u(self.sealing.public), "suite": sealing.SUITE},
            "user": self.signing.public,
            "v": 1,
        }
        return jws.sign(self.signing, CARD_TYP, dump_json(payload)).decode("ascii")


def _derive(secret: bytes, info: bytes) -> bytes:
    return HKDF(SHA256(), length=32, salt=None, info=info).derive(secret)


def check_card_version(text: str) -> None:
    """Raise `UpgradeRequiredError` if a card has a newer format.

    Use this only for a card that a person has entered. Inside a record, a newer card makes the record invalid.
    """
    with suppress(InvalidInputError, IndexError):
        match load_json(unb64u(text.split(".")[1])):
            case {"v": int(version)}:
                check_version("this identity card", version)


def read_card(text: str) -> PublicKeyBundle:
    """Parse and verify a card.

    Raises:
        InvalidInputError: The card is malformed or not signed by the identity it names.
    """
    try:
        verified = jws.verify_compact(text.encode("ascii", "replace"), CARD_TYP)
        payload = load_signed_json(verified.payload)
    except InvalidInputError as error:
        raise InvalidInputError(
            f"invalid identity card: {error}; ask its owner to run `unibus identity show --card`"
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
            raise InvalidInputError("unsupported identity card format: a newer unibus may be required")
