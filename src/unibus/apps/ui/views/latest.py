"""A room's Latest view: each member's latest message, split into fields if it is a JSON object."""

import json
import math
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

from unibus import Message
from unibus.apps._rendering.body import MAX_FORMATTED_CHARS, is_json_object
from unibus.apps._rendering.summary import one_line, summarize
from unibus.apps.ui.views import View
from unibus.errors import InvalidInputError
from unibus.model.characters import excerpt

MAX_FIELDS = 24
MAX_KEY_CHARS = 40
MAX_VALUE_CHARS = 80
_MAX_TIME_OFFSET = 30 * 86400  # seconds; a spool can deliver a reading long after it was taken
_WRITTEN_TIME = re.compile(r"(\d{4}-\d\d-\d\d[T ])?\d\d:\d\d(?!(:\w\w){2})")  # but not a MAC address


@dataclass(frozen=True, slots=True)
class _Number:
    """A JSON number as it was written. A float would change its digits."""

    text: str


@dataclass(frozen=True, slots=True, eq=False)
class _Value:
    name: str
    content: object


class FieldView(View):
    """A value of a JSON object. `key` and `text` are shortened, with invisible characters spelled out.

    `is_time` marks a timestamp, which is not a reading.
    """

    key: str
    text: str
    number: float | None
    is_time: bool


class ReportView(View):
    """A member's latest message.

    It has either `fields` or a `summary`, unless it is `deleted`. `omitted` counts the fields that are left out.
    `is_object` is also true for a JSON object that is too large for `fields`.
    """

    id: str
    handle: str
    sender: str
    device: str
    at: float
    deleted: bool
    is_object: bool = False
    summary: str = ""
    fields: list[FieldView] = []  # noqa: RUF012 - pydantic copies it
    omitted: int = 0


class LatestView(View):
    """What has changed since the page's last request.

    Attributes:
        load: If this is the value that the page sent, `reports` has only the changes. Otherwise it has all reports.
        revision: What the page sends as `after` next time.
        members: The handles of all members who can send.
        owners: Those among `members` who own the room.
        unknown: Those among `members` who may have a message, even if they have no report.
        as_of: The time up to which all messages are known, by this machine's clock.
        behind: Whether the interface is still reading older messages, so that `as_of` stands still.
    """

    load: str
    revision: int
    members: list[str]
    owners: list[str]
    unknown: list[str]
    reports: list[ReportView]
    as_of: float
    behind: bool


def report_view(message: Message) -> ReportView:
    """Describe a message. Its size is bounded, whatever the sender wrote."""
    view = ReportView(
        id=message.id,
        handle=message.handle,
        sender=message.sender_id,
        device=message.device_id,
        at=message.created_at.timestamp(),
        deleted=message.deleted,
    )
    if view.deleted:
        return view
    view.is_object = is_json_object(message.data)
    values = list(_flatten(_parse_object(message)))
    if not values:
        view.summary = summarize(message)
        return view
    kept = sorted(values, key=lambda value: not isinstance(value.content, _Number))[:MAX_FIELDS]  # readings first
    fields = [_field_view(value, view.at) for value in sorted(kept, key=values.index)]
    view.fields = list({field.key: field for field in fields}.values())  # shortened keys can be equal
    view.omitted = len(values) - len(view.fields)
    return view


def _parse_object(message: Message) -> dict[str, object]:
    """The content type is ignored, because `unibus send` declares none for the lines that it reads."""
    if message.question is None and len(message.data) <= MAX_FORMATTED_CHARS:
        with suppress(InvalidInputError):
            if isinstance(message.json(), dict):  # which also refuses repeated keys and deep nesting
                return dict(json.loads(message.data, parse_int=_Number, parse_float=_Number))
    return {}


def _flatten(members: dict[str, object], prefix: str = "") -> Iterator[_Value]:
    """Yield the values of nested objects under dotted names. An object in a list is named by its index."""
    for key, content in members.items():
        name = (prefix + key)[: MAX_KEY_CHARS + 1]  # a long key would be repeated for each value under it
        if isinstance(content, dict):
            yield from _flatten(content, f"{name}.")
        elif isinstance(content, list) and any(isinstance(item, dict) for item in content):
            yield from _flatten({str(index): item for index, item in enumerate(content)}, f"{name}.")
        else:
            yield _Value(name, content)


def _field_view(value: _Value, sent_at: float) -> FieldView:
    content = value.content
    text = content if isinstance(content, str) else _to_json(content)
    number = float(content.text) if isinstance(content, _Number) else math.nan
    return FieldView(
        key=_shorten(value.name, MAX_KEY_CHARS),
        text=_shorten(text, MAX_VALUE_CHARS),
        number=number if math.isfinite(number) else None,
        is_time=bool(_WRITTEN_TIME.match(text)) or _is_unix_time(number, sent_at),
    )


def _to_json(content: object) -> str:
    """Unlike `json.dumps`, keep each number's digits."""
    if isinstance(content, _Number):
        return content.text
    if isinstance(content, list):
        return f"[{', '.join(map(_to_json, content))}]"
    if isinstance(content, dict):
        return "{…}"  # only in a list of lists
    return json.dumps(content, ensure_ascii=False)


def _is_unix_time(number: float, sent_at: float) -> bool:
    """Return whether a number is near the message's own time, in seconds, milliseconds, microseconds or nanoseconds."""
    return any(abs(number / 1000**power - sent_at) < _MAX_TIME_OFFSET for power in range(4))


def _shorten(text: str, length: int) -> str:
    """Shorten twice, because an invisible character's code is longer than the character."""
    return excerpt(excerpt(one_line(text), length), length)
