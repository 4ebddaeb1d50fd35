"""Invites: a secret that one person gives to another. The server only ever sees its public key.

An invite is an nkey. Its token contains the secret key, the bus's id and the daemon's address. So the server cannot use
the invite itself, nor lead the newcomer to another bus.

    token = "unibus1." base64url(bus id, 32 bytes | secret, 32 bytes) "." base64url(URL)
"""

from dataclasses import dataclass

from unibus.crypto import nkeys
from unibus.crypto.encoding import b64u, transcript, unb64u
from unibus.errors import InvalidInputError

PREFIX = "unibus1"


@dataclass(frozen=True, slots=True)
class InviteToken:
    """The contents of a token: the bus's id, the invite's key, the daemon's address."""

    bus: str
    key: nkeys.SigningKey
    url: str

    @property
    def text(self) -> str:
        """The token. It is secret until it was used."""
        return f"{PREFIX}.{b64u(unb64u(self.bus, size=32) + self.key.seed)}.{b64u(self.url.encode())}"

    def prove(self, user: str) -> str:
        """The invite's signature by which `user` may join, in base64url."""
        return b64u(self.key.sign(_claim(self.bus, self.key.public, user)))


def read_token(text: str) -> InviteToken:
    """The invite behind a token. Raises InvalidInputError, which never repeats the secret text."""
    parts = text.strip().split(".")
    if len(parts) != 3 or parts[0] != PREFIX:
        raise InvalidInputError(f"this is not an invite: one begins with {PREFIX}. and has three parts")
    try:
        secret, url = unb64u(parts[1], size=64), unb64u(parts[2]).decode()
    except (InvalidInputError, UnicodeDecodeError) as error:
        raise InvalidInputError("this invite is not whole: it was mistyped or cut") from error
    return InviteToken(b64u(secret[:32]), nkeys.SigningKey.from_seed(secret[32:]), url)


def proves(bus: str, invite: str, user: str, proof: str) -> bool:
    """Whether `proof` was made with the secret of `invite`, for `user` on `bus`."""
    try:
        signature = unb64u(proof, size=64)
    except InvalidInputError:
        return False
    return nkeys.verify(invite, _claim(bus, invite, user), signature)


def _claim(bus: str, invite: str, user: str) -> bytes:
    return transcript("unibus invite proof v1", bus, invite, user)
