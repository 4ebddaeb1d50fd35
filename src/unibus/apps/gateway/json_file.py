"""A private JSON file that the gateway reads and commands edit while it runs."""

from collections.abc import Iterator
from contextlib import contextmanager
from copy import deepcopy
from pathlib import Path
from typing import Generic, TypeVar

from filelock import FileLock
from pydantic import TypeAdapter, ValidationError

from unibus._util.files import replace
from unibus.errors import KeyStoreError, describe_os_error

T = TypeVar("T")


class JsonFile(Generic[T]):
    """Changes by other processes apply to the next `load`. A missing file reads as `{}`. `kind` names it in errors."""

    def __init__(self, path: Path, adapter: TypeAdapter[T], kind: str) -> None:
        self._path = path
        self._adapter = adapter
        self._kind = kind
        self._version: tuple[int, int, int] | None = None
        self._content = adapter.validate_python({})

    def load(self) -> T:
        """Return the content, which the caller must not change."""
        try:
            status = self._path.stat()
            version = (status.st_ino, status.st_mtime_ns, status.st_size)
            if version != self._version:
                self._content, self._version = self._adapter.validate_json(self._path.read_bytes()), version
        except FileNotFoundError:
            return self._adapter.validate_python({})
        except OSError as error:
            raise KeyStoreError(f"cannot read the {self._kind} {self._path}: {describe_os_error(error)}") from error
        except ValidationError as error:
            raise KeyStoreError(
                f"{self._path} is not a {self._kind}: restore it, or remove it to start over"
            ) from error
        return self._content

    @contextmanager
    def edit(self) -> Iterator[T]:
        """Yield a copy of the content to change, and save it unless the block raises."""
        try:
            with FileLock(f"{self._path}.lock", mode=0o600):  # a lost update could undo a revocation
                self._version = None  # two writes can share a timestamp
                content = deepcopy(self.load())
                yield content
                replace(self._path, self._adapter.dump_json(content, indent=2))
        except OSError as error:
            raise KeyStoreError(f"cannot write the {self._kind} {self._path}: {describe_os_error(error)}") from error
