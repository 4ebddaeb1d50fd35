"""Parses a JSON payload, and validates it against the reader's model."""

from collections.abc import Iterator
from functools import lru_cache
from typing import Any

from pydantic import TypeAdapter, ValidationError
from pydantic_core import ErrorDetails

from unibus._errors import InvalidPayloadError
from unibus.crypto.encoding import load_json
from unibus.errors import InvalidInputError

_MAX_DEPTH = 256  # generous, but well within Python's recursion limit
_MAX_LISTED_ERRORS = 3
_MAX_INSPECTED_ERRORS = 100  # one payload can have hundreds of thousands, and listing them takes a gigabyte

_adapter_for = lru_cache(TypeAdapter[Any])


def parse_payload(data: bytes, label: str, model: type | None = None) -> Any:
    """Parse a payload as JSON, or as `model`. `label` names its message, request or signal in the error."""
    try:
        value = load_json(data, max_depth=_MAX_DEPTH, big_integers=True)
    except InvalidInputError as error:
        message = f"{label} is not valid JSON"
        if model is None:
            raise InvalidInputError(message) from error
        raise InvalidPayloadError(message, retry=False) from None
    if model is None:
        return value
    adapter = _adapter_for(model)
    try:
        return adapter.validate_json(data)  # from the bytes, so that a strict model accepts times and ids
    except ValidationError as error:  # its own text quotes the payload, so the error is not chained
        summary = _summarize(error, adapter)
        raise InvalidPayloadError(f"{label} is not a valid {error.title}: {summary}", retry=False) from None


def _summarize(error: ValidationError, adapter: TypeAdapter[Any]) -> str:
    count = error.error_count()
    if count > _MAX_INSPECTED_ERRORS:
        return f"{count} errors"
    declared = set(_list_strings(adapter.core_schema))
    parts = [_describe(details, declared) for details in error.errors()[:_MAX_LISTED_ERRORS]]
    if count > _MAX_LISTED_ERRORS:
        parts.append(f"and {count - _MAX_LISTED_ERRORS} more")
    return ", ".join(parts)


def _describe(details: ErrorDetails, declared: set[str]) -> str:
    """Name the field and pydantic's error type. The error's message can quote a value, and a key can be a secret."""
    path = ".".join(str(part) if isinstance(part, int) or part in declared else "?" for part in details["loc"])
    return f"{path or 'the payload'} ({details['type']})"


def _list_strings(schema: object) -> Iterator[str]:
    """Yield every string in a schema, which includes the names and aliases of all fields."""
    if isinstance(schema, str):
        yield schema
    elif isinstance(schema, dict):
        yield from _list_strings(list(schema.items()))
    elif isinstance(schema, list | tuple):
        for item in schema:
            yield from _list_strings(item)
