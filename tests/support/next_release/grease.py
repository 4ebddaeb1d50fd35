"""Adds random members to JSON objects, so that no reader can come to depend on their absence (compare RFC 8701)."""

import json
import secrets
from typing import Any

PREFIX = "x-next-"
_MAPS = frozenset({"streams", "replicas", "details", "headers", "metadata", "reason_codes"})
"""Objects whose keys are data. A new key there is a new entry, not an unknown member."""
_VALUES: tuple[object, ...] = (None, True, -7, "tëxt", [], [1, "two", None], {"nested": {"list": [{}]}})


def grease(value: Any, *, nested: bool = True, is_map: bool = False) -> Any:
    """Return a copy of a JSON value in which every object, or only the outermost, has an unknown member."""
    if isinstance(value, list):
        return [grease(item) for item in value]
    if not isinstance(value, dict):
        return value
    members = {
        name: grease(item, is_map=name in _MAPS) if nested and not name.startswith(PREFIX) else item
        for name, item in value.items()
    }
    if is_map or unknown_members(value):
        return members
    return members | {PREFIX + secrets.token_hex(4): secrets.choice(_VALUES)}


def grease_bytes(data: bytes, *, nested: bool = True) -> bytes:
    """Like `grease`, for an encoded object. Anything else is returned as it is."""
    value = parse_object(data)
    if value is None:
        return data
    return json.dumps(grease(value, nested=nested)).encode() + b"\n" * data.endswith(b"\n")


def parse_object(data: bytes) -> dict[str, Any] | None:
    """Return the JSON object in `data`, or None if it is something else."""
    try:
        return dict(json.loads(data)) if data[:1] == b"{" else None
    except ValueError:
        return None


def unknown_members(value: dict[str, Any]) -> dict[str, Any]:
    """Return the members that `grease` has added to an object."""
    return {name: item for name, item in value.items() if name.startswith(PREFIX)}
