"""Parses a JSON payload, and validates it against the reader's model."""

from collections.abc import Iterator
from functools import lru_cache
from typing import Any

from pydantic import TypeAdapter, ValidationError
from pydantic_core import ErrorDetails, SchemaValidator

from unibus._errors import InvalidPayloadError
from unibus._util.decoding import decode_text, is_utf8, remove_byte_order_mark
from unibus._util.json_shape import is_nested_deeper
from unibus.crypto.encoding import load_json
from unibus.errors import InvalidInputError

_MAX_DEPTH = 256  # generous, but well within Python's recursion limit
_MAX_MODEL_DEPTH = 200  # of pydantic's parser
_MAX_LISTED_ERRORS = 3
_MAX_INSPECTED_ERRORS = 100  # a model that forbids extra fields has an error for each
_COLLECTIONS = {"list", "tuple", "deque", "set", "frozenset", "dict", "frozendict", "ordered-dict", "counter"}
_VALUE_KEYS = {"default", "expected", "members", "metadata", "custom_error_context"}  # hold data, not schemas

_adapter_for = lru_cache(TypeAdapter[Any])


def parse_payload(data: bytes, label: str, model: type | None = None) -> Any:
    """Parse a payload as JSON, or as `model`. `label` names its message, request or signal in the error."""
    max_depth = _MAX_DEPTH if model is None else _MAX_MODEL_DEPTH
    try:
        data = _convert_to_utf8(data, label)
        value = _load(data, label, max_depth)
    except InvalidInputError as error:
        if model is None:
            raise
        raise InvalidPayloadError(error.message, retry=False) from None
    if model is None:
        return value
    adapter = _adapter_for(model)
    try:
        return _build_validator(adapter).validate_json(data)  # from the bytes, so that a strict model accepts times
    except ValidationError as error:  # its own text quotes the payload, so the error is not chained
        summary = _summarize(error, adapter)
        raise InvalidPayloadError(f"{label} is not a valid {error.title}: {summary}", retry=False) from None


def _convert_to_utf8(data: bytes, label: str) -> bytes:
    """Convert a payload that is in one encoding. A program must not act on a value that may be damaged."""
    data = remove_byte_order_mark(data)
    if is_utf8(data):
        return data
    if not data.decode(errors="ignore").isascii():
        raise InvalidInputError(
            f"{label} is not valid JSON: it mixes UTF-8 with other bytes, as after a cut within a character"
        )
    return decode_text(data).encode()


def _load(data: bytes, label: str, max_depth: int) -> Any:
    try:
        return load_json(data, max_depth=max_depth, big_integers=True)
    except InvalidInputError as error:
        if is_nested_deeper(data, max_depth):
            raise InvalidInputError(f"{label} is nested more than {max_depth} levels deep") from error
        raise InvalidInputError(f"{label} is not valid JSON") from error


@lru_cache
def _build_validator(adapter: TypeAdapter[Any]) -> SchemaValidator:
    """Return a validator that stops at each collection's first invalid item. All errors of 1 MB can take gigabytes."""
    adapter.rebuild()  # a model may defer its schema
    return SchemaValidator(_add_fail_fast(adapter.core_schema), _use_prebuilt=False)


def _add_fail_fast(node: Any) -> Any:
    """Copy a part of a schema, with `fail_fast` set on each collection."""
    if type(node) in {list, tuple}:
        return type(node)(map(_add_fail_fast, node))
    if not isinstance(node, dict):
        return node
    is_schema = isinstance(node.get("type"), str)  # otherwise its keys are the names of fields
    copy = {key: value if is_schema and key in _VALUE_KEYS else _add_fail_fast(value) for key, value in node.items()}
    if is_schema and node["type"] in _COLLECTIONS:
        copy["fail_fast"] = True
    return copy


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
