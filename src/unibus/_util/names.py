"""Arguments that list names. A string is a sequence of strings too, so it needs to be ruled out."""

from collections.abc import Set
from typing import cast

from unibus.errors import InvalidInputError

Names = list[str] | tuple[str, ...] | Set[str]


def to_names(argument: str, names: Names) -> tuple[str, ...]:
    """Copy `names`, and refuse a single string."""
    if isinstance(value := cast("object", names), str):
        raise InvalidInputError(f"{argument} must be a list of names: pass [{value!r}]")
    return tuple(names)
