"""Keeps the local page's drafts and unsent messages in a directory of the profile, encrypted.

Each draft or message is a *document*, in the file `NAME`, and each of its attachments is in `NAME.ATTACHMENT`:

    file = "unibus-unsent1." | nonce (12 random bytes) | AES-256-GCM of the content, with the file's name as AAD

One process at a time uses the directory, so that only one sends its messages.
"""

import logging
import os
import shutil
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from filelock import FileLock, Timeout

from unibus import Profile
from unibus._errors import describe_os_error
from unibus._machine.disk_reserve import require_spare_space
from unibus._machine.profile_files import ProfileFile
from unibus._util.files import replace
from unibus._util.versions import check_prefix
from unibus.client._config.identity_file import load_identity
from unibus.errors import KeyStoreError, UpgradeRequiredError

MAX_ATTACHMENT_BYTES = 100 * 2**20  # a file is encrypted in memory
MAX_TOTAL_BYTES = 2**30
MAX_FILES = 1000
ID_PATTERN = r"^[A-Za-z0-9_-]{1,64}$"  # an id becomes part of a file's name
_FAMILY = "unibus-unsent"
_HEADER = f"{_FAMILY}1.".encode()
_NONCE_BYTES = 12
_log = logging.getLogger(__name__)


class UnsentStore:
    """A profile's drafts and unsent messages. All methods block, and raise `KeyStoreError` if the store is unusable.

    Each method opens the store if necessary, so the store works again once a full disk has space.
    """

    def __init__(self, profile: Profile) -> None:
        self._identity_path = profile.identity
        self._directory = ProfileFile.UI_UNSENT.beside(profile.state_path)
        self._lock = FileLock(f"{self._directory}.lock", mode=0o600, thread_local=False)
        self._cipher: AESGCM | None = None

    def close(self) -> None:
        """Let another process use the directory."""
        self._cipher = None
        self._lock.release(force=True)

    def read_documents(self, prefix: str) -> dict[str, bytes]:
        """Return the documents whose names start with `prefix`, by the rest of their names."""
        with self._open():
            names = [path.name for path in self._directory.glob(f"{prefix}*") if not path.suffix]
        documents = {name.removeprefix(prefix): self.read(name) for name in names}
        return {key: content for key, content in documents.items() if content is not None}

    def read(self, name: str) -> bytes | None:
        """Return a file's content, or None if the file is missing or damaged."""
        with self._open() as cipher:
            return _decrypt(cipher, self._directory / name)

    def write(self, name: str, content: bytes, *, durable: bool = True) -> None:
        """Replace a document atomically. Unless `durable`, a power failure can lose it."""
        with self._open() as cipher:
            sizes = [_measure(path) for path in self._directory.iterdir() if path.name != name]
            if len(sizes) >= MAX_FILES or sum(sizes) + len(content) > MAX_TOTAL_BYTES:
                raise KeyStoreError("too many drafts and unsent messages are waiting: send or remove some")
            nonce = os.urandom(_NONCE_BYTES)
            ciphertext = cipher.encrypt(nonce, content, name.encode())
            replace(self._directory / name, _HEADER + nonce + ciphertext, durable=durable)

    def attach(self, document: str, attachment: str, content: bytes) -> None:
        """Store an attachment, before its document is written."""
        with self._open():
            require_spare_space(self._directory, len(content))
        self.write(f"{document}.{attachment}", content)

    def remove_attachments(self, document: str, keep: Collection[str] = ()) -> None:
        """Delete a document's attachments, except for those in `keep`."""
        with self._open():
            for path in self._directory.glob(f"{document}.*"):
                if path.suffix.removeprefix(".") not in keep:
                    path.unlink()

    def remove(self, document: str) -> None:
        """Delete a document and its attachments. This works on a full disk."""
        with self._open():
            (self._directory / document).unlink(missing_ok=True)
        self.remove_attachments(document)

    def destroy(self) -> None:
        """Delete everything, and close the store."""
        with self._open():
            shutil.rmtree(self._directory)
        self.close()

    @contextmanager
    def _open(self) -> Iterator[AESGCM]:
        try:
            if self._cipher is None:
                self._lock.acquire(timeout=0)
                cipher = AESGCM(load_identity(self._identity_path).unsent_key())
                self._directory.mkdir(mode=0o700, exist_ok=True)
                self._remove_leftovers(cipher)
                self._cipher = cipher
            yield self._cipher
        except Timeout as error:
            raise KeyStoreError("another unibus ui is running with this profile: stop that one") from error
        except OSError as error:
            raise KeyStoreError(f"cannot use {self._directory}: {describe_os_error(error)}") from error
        except UpgradeRequiredError as error:
            raise KeyStoreError(error.message) from error

    def _remove_leftovers(self, cipher: AESGCM) -> None:
        """Delete what a crash has left, and what belongs to a key that a recovery has replaced."""
        paths = list(self._directory.iterdir())
        documents = {path.name for path in paths if "." not in path.name and _decrypt(cipher, path) is not None}
        for path in paths:
            if path.stem not in documents:
                path.unlink()


def _measure(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:  # a thread has just finished writing an attachment
        return 0


def _decrypt(cipher: AESGCM, path: Path) -> bytes | None:
    try:
        stored = path.read_bytes()
    except FileNotFoundError:
        return None
    check_prefix(str(path), stored[:32].decode("latin-1"), _FAMILY)
    sealed = stored.removeprefix(_HEADER)
    try:
        return cipher.decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], path.name.encode())
    except InvalidTag, ValueError:
        _log.warning("%s is damaged or belongs to another key, so its draft or message is lost", path)
        return None
