"""Damages JSON values and their encoding, in the ways on which implementations tend to disagree."""

import json
from copy import deepcopy
from random import Random
from typing import Any

from tests.vectors.strict_json import ACCEPTED, REJECTED

_BOUNDS = (1, 60, 2**16, 10**6, 2**31, 2**32, 2**40, 2**50, 2**53)
_VALUES: list[object] = [
    *(None, True, False, [], {}, "", " ", "a", "A", "@", "a/b", "a" * 33, "a" * 65, "," * 101, "\U0001f600" * 64),
    *("admin", "owner", "device", "backup", "directory", "log.note", "e\u0301", "\u2028", "\U00013439", "\ud800"),
    *(bound - step for bound in _BOUNDS for step in (-1, 0, 1)),
]
_NAMES = ("future", "name", "handle", "epoch", "kind", "__proto__", "constructor", "", "\udc00")
_FRAGMENTS = (*ACCEPTED.values(), *REJECTED.values(), b"01", b"+1", b"NaN", b'"\\x"', b'"\t"', b'"\xff"', b"[1,]")
_SPACES = (b" ", b"\r\n\t", b"\x0c", b"\xc2\xa0", b"\xef\xbb\xbf", b"\0")
_PLACEHOLDER = "<fragment>"


def encode(rng: Random, value: dict[str, Any], *, mutate: bool) -> bytes:
    """Encode `value` as JSON in a random style. With `mutate`, first change one or two of its members."""
    value = deepcopy(value)
    for _ in range(rng.choice((1, 1, 2)) if mutate else 0):
        _mutate(rng, value)
    style: dict[str, Any] = {"ensure_ascii": rng.random() < 0.5, "sort_keys": rng.random() < 0.5}
    text = json.dumps(value, **style).encode(errors="surrogatepass")
    text = text.replace(f'"{_PLACEHOLDER}"'.encode(), rng.choice(_FRAGMENTS))
    if mutate and rng.random() < 0.1:
        space = rng.choice(_SPACES)
        return rng.choice((space + text, text + space, text.replace(b":", b":" + space, 1), b"[%b]" % text))
    return text


def _objects(value: object) -> list[dict[str, Any]]:
    if not isinstance(value, dict):
        return []
    return [value, *(inner for item in value.values() for inner in _objects(item))]


def _mutate(rng: Random, value: dict[str, Any]) -> None:
    target, choice = rng.choice(_objects(value)), rng.random()
    name = rng.choice(list(target) if target and rng.random() < 0.85 else _NAMES)
    if choice < 0.1:
        target.pop(name, None)
    elif choice < 0.25 or (name not in target and choice < 0.7):
        target[name] = _PLACEHOLDER
    elif choice < 0.6 and name in target:
        target[name] = _nearby(rng, target[name])
    else:
        target[name] = deepcopy(rng.choice(_VALUES))


def _nearby(rng: Random, value: object) -> object:
    match value:
        case int():
            return rng.choice((value - 1, value + 1, float(value), str(value)))
        case str():
            return rng.choice((value[:-1], value[:-1] + "B", value + "A", value + "=", value + "\n", value.upper()))
        case [first, *rest]:
            return rng.choice(([first, first, *rest], rest, [_nearby(rng, first), *rest]))
        case _:
            return None
