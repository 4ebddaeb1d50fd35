"""Extracts the runtime dependencies from `requirements.lock`, leaving out development tools.

The lock file's `# via` comments give the dependency graph. Packages without hashes are rejected.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass

from unibus.errors import InvalidInputError

PROJECT = "unibus (pyproject.toml)"
_PIN = re.compile(r"^([a-z0-9][a-z0-9.-]*)==([^\s;\\]+)\s*(;[^\\]*)?\\?$")
_HASH = re.compile(r"^    --hash=(sha256:[0-9a-f]{64})")
_WANTED = re.compile(r"^    #\s+(?:via )?(\S.*)$")
_NAME = re.compile(r"^[A-Za-z0-9][A-Za-z0-9._-]*")


@dataclass(frozen=True, slots=True)
class Pin:
    """A package with its version, its allowed hashes, and the packages that need it."""

    name: str
    version: str
    hashes: tuple[str, ...]
    wanted_by: tuple[str, ...]

    def line(self, hashes: tuple[str, ...] | None = None) -> str:
        """Format the pin as a requirements line, optionally with different hashes."""
        return " ".join([f"{self.name}=={self.version}", *(f"--hash={one}" for one in hashes or self.hashes)])


def runtime(lock: str, dependencies: list[str]) -> list[Pin]:
    """Return the pins of pyproject.toml's `dependencies` and their transitive dependencies, sorted by name.

    Raises:
        InvalidInputError: A package is missing from the lock file, unpinned or without hashes.
    """
    pins = _read(lock)
    roots = {_canonical(found[0]) for text in dependencies if (found := _NAME.match(text))}
    if lost := sorted(roots - set(pins)):
        raise InvalidInputError(f"requirements.lock has no {', '.join(lost)}: run make lock")
    kept, grown = set(roots), True
    while grown:
        more = {name for name, pin in pins.items() if kept.intersection(pin.wanted_by)} - kept
        kept, grown = kept | more, bool(more)
    return [pins[name] for name in sorted(kept)]


def _read(lock: str) -> Mapping[str, Pin]:
    pins: dict[str, Pin] = {}
    for block in re.split(r"^(?=[a-z0-9])", lock, flags=re.MULTILINE):
        lines = block.splitlines()
        if not lines or lines[0].startswith("#") or not lines[0].strip():
            continue
        head = _PIN.match(lines[0].strip())
        if head is None:
            raise InvalidInputError(f"requirements.lock: {lines[0]!r} is not a pinned package")
        hashes = tuple(found[1] for line in lines if (found := _HASH.match(line)))
        if not hashes:
            raise InvalidInputError(f"requirements.lock: {head[1]} has no hashes")
        wanted = tuple(found[1].strip() for line in lines if (found := _WANTED.match(line)) and found[1] != "via")
        pins[head[1]] = Pin(head[1], head[2], hashes, tuple(name for name in wanted if name != PROJECT))
    return pins


def _canonical(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()
