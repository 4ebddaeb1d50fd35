"""Persists the daemon's keys for an external nats-server, whose configuration lists their public halves.

The file is written once, and is rejected if other users can access it. Errors never contain secrets.
"""

import contextlib
import json
import os
import secrets
import stat
from collections.abc import Callable
from pathlib import Path

from nacl.public import PrivateKey
from pydantic import BaseModel, ConfigDict, ValidationError

from unibus.crypto.nkeys import SigningKey, decode_seed, encode_seed
from unibus.errors import InvalidInputError, KeyStoreError, reason_of
from unibus.files import shell_quote, sync, write_new
from unibus.server.broker.keys import BusKeys

NAME = "bus-keys"
_LARGEST = 4096
_OTHERS = 0o077


class _Seeds(BaseModel):
    model_config = ConfigDict(extra="forbid", strict=True)

    issuer: str
    auth: str
    core: str
    system: str
    ingest: str
    curve: str


def bus_keys(data_dir: Path, random: Callable[[int], bytes]) -> BusKeys:
    """Load the keys from the data directory, creating them on first use. Concurrent callers get the same keys.

    Raises:
        KeyStoreError: The file is inaccessible, unsafe or malformed.
    """
    path = data_dir / NAME
    try:
        try:
            content = _read(path)
        except FileNotFoundError:
            _make(path, BusKeys.generate(random))
            content = _read(path)
    except OSError as error:
        raise KeyStoreError(f"cannot read or create the key file {path}: {reason_of(error)}") from error
    try:
        seeds = _Seeds.model_validate_json(content)
        return BusKeys(
            issuer=SigningKey.from_seed(decode_seed(seeds.issuer, "A"), "A"),
            auth=SigningKey.from_seed(decode_seed(seeds.auth)),
            core=SigningKey.from_seed(decode_seed(seeds.core)),
            system=SigningKey.from_seed(decode_seed(seeds.system)),
            ingest=SigningKey.from_seed(decode_seed(seeds.ingest)),
            curve=PrivateKey(decode_seed(seeds.curve, "X")),
        )
    except (ValidationError, InvalidInputError):
        # Suppress the cause, which would reveal the file's content.
        raise KeyStoreError(
            f"{path} is not a valid key file: restore it, or move it away and reconfigure the server "
            "with the output of `unibus nats-config`"
        ) from None


def _read(path: Path) -> bytes:
    handle = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK)
    with os.fdopen(handle, "rb") as file:
        facts = os.fstat(handle)
        if not stat.S_ISREG(facts.st_mode) or facts.st_uid != os.geteuid():
            raise KeyStoreError(f"{path} is not a regular file owned by you: run as its owner, or chown it")
        if facts.st_mode & _OTHERS:
            raise KeyStoreError(f"{path} can be read by others: chmod 600 {shell_quote(path)}")
        return file.read(_LARGEST)


def _make(path: Path, keys: BusKeys) -> None:
    seeds = {
        "issuer": encode_seed("A", keys.issuer.seed),
        "auth": encode_seed("U", keys.auth.seed),
        "core": encode_seed("U", keys.core.seed),
        "system": encode_seed("U", keys.system.seed),
        "ingest": encode_seed("U", keys.ingest.seed),
        "curve": encode_seed("X", bytes(keys.curve)),
    }
    draft = path.with_name(f".{path.name}.{secrets.token_hex(8)}")
    try:
        write_new(draft, json.dumps(seeds, indent=1).encode(), synced=True)
        with contextlib.suppress(FileExistsError):  # another process won the race; use its keys
            path.hardlink_to(draft)
    finally:
        draft.unlink(missing_ok=True)
    sync(path.parent)
