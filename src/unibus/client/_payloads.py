"""Parses a JSON payload, and validates it against the reader's model."""

import re
from functools import lru_cache
from typing import Any

from pydantic import TypeAdapter, ValidationError
from pydantic_core import ErrorDetails

from unibus._errors import InvalidPayloadError
from unibus.crypto.encoding import load_json
from unibus.errors import InvalidInputError

_MAX_DEPTH = 256  # generous, but well within Python's recursion limit
_MAX_LISTED_ERRORS = 3  # one payload can have hundreds of thousands
_MAX_PATH_CHARS = 80
_FIELD_NAME = re.compile(r"[\w-]{1,40}", re.ASCII)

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
    try:
        return _adapter_for(model).validate_json(data)  # from the bytes, so that a strict model accepts times and ids
    except ValidationError as error:  # its own text quotes the payload, so the error is not chained
        raise InvalidPayloadError(f"{label} is not a valid {error.title}: {_summarize(error)}", retry=False) from None


def _summarize(error: ValidationError) -> str:
    details = error.errors(include_url=False, include_context=False, include_input=False)
    parts = [_describe(item) for item in details[:_MAX_LISTED_ERRORS]]
    if len(details) > _MAX_LISTED_ERRORS:
        parts.append(f"and {len(details) - _MAX_LISTED_ERRORS} more")
    return ", ".join(parts)


def _describe(details: ErrorDetails) -> str:
    """Name the field and pydantic's error type. The error's message can quote a value, and a key can be any text."""
    names = [name if _FIELD_NAME.fullmatch(name) else "?" for name in map(str, details["loc"])]
    path = ".".join(names)[:_MAX_PATH_CHARS]
    return f"{path or 'the payload'} ({details['type']})"
