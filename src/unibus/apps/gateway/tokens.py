"""Gateway access tokens. The token file holds only their SHA-256 hashes."""

import hashlib
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Literal

from filelock import FileLock
from pydantic import BaseModel, TypeAdapter, ValidationError

from unibus._util.files import replace
from unibus.errors import ForbiddenError, InvalidInputError, KeyStoreError, NotFoundError, describe_os_error

TOKEN_PREFIX = "tk_"  # noqa: S105 - ntfy clients recognize a token by this prefix
Access = Literal["read", "write"]


class Token(BaseModel, frozen=True, extra="forbid"):
    """A token's scope. `read` and `write` map names in URLs to room ids, so a new room cannot take over a name."""

    name: str
    read: dict[str, str] = {}
    write: dict[str, str] = {}

    def authorize(self, access: Access, room: str) -> str:
        """Return the id of the room with this name or id, or raise ForbiddenError whether or not the room exists."""
        rooms = self.read if access == "read" else self.write
        room_id = rooms.get(room, room)
        if room_id not in rooms.values():
            raise ForbiddenError(
                f"token {self.name!r} has no {access} access to {room!r}: see unibus gateway token list"
            )
        return room_id


_TOKENS = TypeAdapter(dict[str, Token])


class TokenStore:
    """The token file. Changes by other processes apply to the next lookup."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._version: tuple[int, int, int] | None = None
        self._tokens: dict[str, Token] = {}

    def find(self, secret: str) -> Token | None:
        """Look up a token by its secret."""
        return self._load().get(_hash(secret))

    def list(self) -> list[Token]:
        """Return all tokens, oldest first."""
        return list(self._load().values())

    def add(self, token: Token) -> str:
        """Save a new token and return its secret."""
        secret = TOKEN_PREFIX + secrets.token_hex(20)
        with self._edit() as tokens:
            if any(other.name == token.name for other in tokens.values()):
                raise InvalidInputError(f"a token called {token.name!r} exists: choose another name, or revoke it")
            tokens[_hash(secret)] = token
        return secret

    def revoke(self, name: str) -> None:
        """Delete a token."""
        with self._edit() as tokens:
            hashes = {token.name: digest for digest, token in tokens.items()}
            if name not in hashes:
                raise NotFoundError(f"there is no token called {name!r}: see unibus gateway token list")
            del tokens[hashes[name]]

    @contextmanager
    def _edit(self) -> Iterator[dict[str, Token]]:
        with FileLock(f"{self._path}.lock", mode=0o600):  # a lost update could bring back a revoked token
            tokens = dict(self._load())
            yield tokens
            replace(self._path, _TOKENS.dump_json(tokens, indent=2))

    def _load(self) -> dict[str, Token]:
        try:
            status = self._path.stat()
            version = (status.st_ino, status.st_mtime_ns, status.st_size)
            if version != self._version:
                self._tokens, self._version = _TOKENS.validate_json(self._path.read_bytes()), version
        except FileNotFoundError:
            return {}
        except OSError as error:
            raise KeyStoreError(f"cannot read the token file {self._path}: {describe_os_error(error)}") from error
        except ValidationError as error:
            raise KeyStoreError(f"{self._path} is not a token file: restore it, or remove it to start over") from error
        return self._tokens


def _hash(secret: str) -> str:
    return hashlib.sha256(secret.encode(errors="replace")).hexdigest()
