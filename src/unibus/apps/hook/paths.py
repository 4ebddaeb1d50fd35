"""Finds the paths in a tool call, and where they really lead. No file is opened."""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote

_PATH_ARGUMENT = re.compile(r"(path|file|file_?name|dir|directory|cwd)s?$", re.IGNORECASE)
_PATCH_HEADER = re.compile(r"\*\*\* (?:Add File|Update File|Delete File|Move to): (.+)")


def find_argument_paths(value: object, directory: str, name: str = "") -> Iterator[str]:
    """Yield each text in the arguments that is a path by its `name`, or that begins with an existing file or folder."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from find_argument_paths(item, directory, key)
    elif isinstance(value, list):
        for item in value:
            yield from find_argument_paths(item, directory, name)
    elif isinstance(value, str) and value.startswith("file:///"):
        yield unquote(value.removeprefix("file://"))
    elif isinstance(value, str) and (_PATH_ARGUMENT.search(name) or _looks_like_path(value, directory)):
        yield value


def _looks_like_path(text: str, directory: str) -> bool:
    path = Path(text)
    start = path.parts[:2] if path.is_absolute() else path.parts[:1]
    if path.parts[:1] == ("~",) or (".." in path.parts and "\n" not in text):
        return True
    return bool(start) and os.path.lexists(Path(directory, *start))


def find_patch_paths(patch: str) -> Iterator[str]:
    """Yield the files that a patch of Codex adds, changes, deletes or moves to."""
    for line in patch.split("\n"):
        if header := _PATCH_HEADER.fullmatch(line.strip()):
            yield header[1]


def resolve_path(path: str, directory: str) -> list[str]:
    """Return each place that a path may lead to from `directory`. The file need not exist.

    Tools differ in whether they expand `~`, and in whether they remove `..` before they follow symbolic links.
    """
    readings = [Path(directory, Path(path).expanduser()), Path(directory, path)]
    readings += [Path(os.path.normpath(reading)) for reading in readings]
    targets = [_follow_links(reading) for reading in dict.fromkeys(readings)]
    return list(dict.fromkeys(targets))


def _follow_links(path: Path) -> str:
    try:
        return os.path.realpath(path, strict=True)  # otherwise a loop or an unreadable folder would pass for resolved
    except FileNotFoundError:
        return os.path.realpath(path)
