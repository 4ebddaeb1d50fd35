"""The version, which the package metadata takes from here, and the build id. Every start imports this module."""

from functools import cache
lazy from hashlib import sha256
lazy from pathlib import Path

__version__ = "0.11.0"

_CODE_SUFFIXES = frozenset({".py", ".js", ".css", ".html"})


@cache
def build_id(subpackage: str = "") -> str:
    """Return a digest of the code, or of a part of it, which is the same in a checkout and in a wheel built from it.

    Long-running programs call this when they start, because an upgrade replaces the files before it restarts them.
    """
    root = Path(__file__).parents[1] / subpackage
    hasher = sha256()
    files = {path.relative_to(root).as_posix(): path for path in root.rglob("[!.]*") if path.suffix in _CODE_SUFFIXES}
    for name in sorted(files):
        hasher.update(f"{name}\0".encode(errors="replace") + sha256(files[name].read_bytes()).digest())
    return hasher.hexdigest()[:12]


def full_version() -> str:
    """Return this program's version and build id, for display."""
    return f"{__version__} (build {build_id()})"
