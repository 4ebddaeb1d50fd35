"""Extracts the runtime dependencies from `requirements.lock`, leaving out development tools.

The lock file's `# via` comments give the dependency graph. Packages without hashes are rejected. The Dockerfile runs
this module to print the requirements, so the module imports only the standard library. The command's arguments name the
extras to add.
"""

import re
import sys
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from unibus.errors import InvalidInputError

PROJECT = "unibus (pyproject.toml)"
_PIN = re.compile(r"^([a-z0-9][a-z0-9.-]*)==([^\s;\\]+)\s*(;[^\\]*)?\\?$")
_HASH = re.compile(r"^    --hash=(sha256:[0-9a-f]{64})")
_VIA = re.compile(r"^    #\s+(?:via )?(\S.*)$")
_NAME = re.compile(r"^[A-Za-z0-9][A-Za-z0-9._-]*")


@dataclass(frozen=True, slots=True)
class Pin:
    """A package with its version, its allowed hashes, and the packages that need it."""

    name: str
    version: str
    hashes: tuple[str, ...]
    required_by: tuple[str, ...]

    def to_requirement(self, hashes: tuple[str, ...] | None = None) -> str:
        """Format the pin as a requirements line, optionally with different hashes."""
        return " ".join([f"{self.name}=={self.version}", *(f"--hash={digest}" for digest in hashes or self.hashes)])


def runtime_pins(lock: str, dependencies: list[str]) -> list[Pin]:
    """Return the pins of pyproject.toml's `dependencies` and their transitive dependencies, sorted by name.

    Raises:
        InvalidInputError: A package is missing from the lock file, unpinned or without hashes.
    """
    pins = _parse_lock(lock)
    roots = {_normalize_name(match[0]) for text in dependencies if (match := _NAME.match(text))}
    if missing := sorted(roots - set(pins)):
        raise InvalidInputError(f"requirements.lock has no {', '.join(missing)}: run make lock")
    selected = set(roots)
    changed = True
    while changed:
        additions = {name for name, pin in pins.items() if selected.intersection(pin.required_by)} - selected
        selected = selected | additions
        changed = bool(additions)
    return [pins[name] for name in sorted(selected)]


def _parse_lock(lock: str) -> Mapping[str, Pin]:
    pins: dict[str, Pin] = {}
    for block in re.split(r"^(?=[a-z0-9])", lock, flags=re.MULTILINE):
        lines = block.splitlines()
        if not lines or lines[0].startswith("#") or not lines[0].strip():
            continue
        pin_match = _PIN.match(lines[0].strip())
        if pin_match is None:
            raise InvalidInputError(f"requirements.lock: {lines[0]!r} is not a pinned package")
        hashes = tuple(match[1] for line in lines if (match := _HASH.match(line)))
        if not hashes:
            raise InvalidInputError(f"requirements.lock: {pin_match[1]} has no hashes")
        dependents = tuple(match[1].strip() for line in lines if (match := _VIA.match(line)) and match[1] != "via")
        pins[pin_match[1]] = Pin(
            pin_match[1], pin_match[2], hashes, tuple(name for name in dependents if name != PROJECT)
        )
    return pins


def _normalize_name(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


if __name__ == "__main__":
    _project = tomllib.loads(Path("pyproject.toml").read_text("utf-8"))["project"]
    _extras = [name for extra in sys.argv[1:] for name in _project["optional-dependencies"][extra]]
    _pins = runtime_pins(Path("requirements.lock").read_text("utf-8"), _project["dependencies"] + _extras)
    sys.stdout.writelines(pin.to_requirement() + "\n" for pin in _pins)
