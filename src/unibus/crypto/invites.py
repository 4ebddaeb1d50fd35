"""Invite tokens and proofs. The server only ever sees an invite's public key.

An invite is an nkey. Its token contains the secret key, the bus ID and the daemon's URL, so the server can neither
redeem the invite nor redirect the invitee to another bus.

    token = "unibus1." base64url(bus id | secret [| user]) "." base64url(URLs) *("." base64url(CA, DER))
    URLs  = URL *(LF fallback URL)

The first part's fields have 32 bytes each. A token that links a device names the user, so the server cannot choose one.
"""

from dataclasses import dataclass

from unibus._util.versions import check_prefix
from unibus.crypto import nkeys
from unibus.crypto.encoding import b64u, transcript, unb64u
from unibus.errors import InvalidInputError

PREFIX = "unibus1"
MAX_INVITE_CAS = 4
_DAMAGED = "invalid invite token: it is mistyped or truncated"


@dataclass(frozen=True, slots=True)
class InviteToken:
    """A decoded invite token.

    Attributes:
        bus: The ID of the bus to join.
        key: The invite's secret key.
        url: The daemon's URL.
        ca: The certificates (DER) of the only CAs to trust for this bus. Empty means the system's CAs.
        fallback: Other nodes to try while those in `url` are down. They come from the server, so no profile keeps them.
        user: For a token that links a new device, the id of its user. Otherwise None.
    """

    bus: str
    key: nkeys.SigningKey
    url: str
    ca: tuple[bytes, ...] = ()
    fallback: tuple[str, ...] = ()
    user: str | None = None

    @property
    def text(self) -> str:
        """The encoded token. Keep it secret until it has been redeemed."""
        user = nkeys.decode_public(self.user) if self.user else b""
        urls = "\n".join((self.url, *self.fallback))
        parts = (unb64u(self.bus, size=32) + self.key.seed + user, urls.encode(), *self.ca)
        return ".".join((PREFIX, *map(b64u, parts)))

    def prove(self, device: nkeys.DeviceId) -> str:
        """Sign the proof that lets a device redeem this invite.

        Args:
            device: The invitee's public key.

        Returns:
            The signature in base64url.
        """
        return b64u(self.key.sign(_proof_transcript(self.bus, self.key.public, device)))


def read_token(text: str) -> InviteToken:
    """Parse an invite token.

    Args:
        text: The encoded token. Surrounding whitespace and a leading `unibus join` are ignored.

    Returns:
        The decoded token.

    Raises:
        InvalidInputError: The token is malformed. The message never quotes it.
        UpgradeRequiredError: A newer unibus wrote it.
    """
    text = text.strip().removeprefix("unibus join ")
    check_prefix("this token", text, "unibus")
    parts = text.split(".")
    if not 3 <= len(parts) <= 3 + MAX_INVITE_CAS or not all(parts[3:]) or parts[0] != PREFIX:
        raise InvalidInputError(f"this is not an invite token: expected dot-separated parts, starting with {PREFIX}")
    try:
        secret, (url, *fallback) = unb64u(parts[1]), unb64u(parts[2]).decode().split("\n")
        ca = tuple(unb64u(part) for part in parts[3:])
    except (InvalidInputError, UnicodeDecodeError) as error:
        raise InvalidInputError(_DAMAGED) from error
    if len(secret) not in {64, 96}:
        raise InvalidInputError(_DAMAGED)
    user = nkeys.encode_public("U", secret[64:]) if secret[64:] else None
    return InviteToken(b64u(secret[:32]), nkeys.SigningKey.from_seed(secret[32:64]), url, ca, tuple(fallback), user)


def verify_invite_proof(bus: str, invite: str, device: nkeys.DeviceId, proof: str) -> bool:
    """Return whether `proof` was signed with the key of `invite`, for `device` on `bus`."""
    try:
        signature = unb64u(proof, size=64)
    except InvalidInputError:
        return False
    return nkeys.verify(invite, _proof_transcript(bus, invite, device), signature)


def _proof_transcript(bus: str, invite: str, device: nkeys.DeviceId) -> bytes:
    return transcript("unibus invite proof v1", bus, invite, device.nkey)
