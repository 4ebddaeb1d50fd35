"""A room's Latest view: each member's latest message, split into fields if it is a JSON object."""

import json
from contextlib import suppress
from itertools import islice

from unibus import Message
from unibus.apps._rendering.body import MAX_FORMATTED_CHARS
from unibus.apps._rendering.summary import one_line, summarize
from unibus.apps.ui.views import View
from unibus.errors import InvalidInputError
from unibus.model.characters import excerpt

MAX_FIELDS = 24
MAX_KEY_CHARS = 40
MAX_VALUE_CHARS = 80


class FieldView(View):
    """A top-level value of a JSON object. `key` and `text` are shortened, with invisible characters spelled out."""

    key: str
    text: str
    number: float | None


class ReportView(View):
    """A member's latest message.

    It has either `fields` or a `summary`, unless it is `deleted`. `omitted` counts the fields that are left out.
    """

    id: str
    handle: str
    sender: str
    device: str
    at: float
    deleted: bool
    summary: str = ""
    fields: list[FieldView] = []  # noqa: RUF012 - pydantic copies it
    omitted: int = 0


class LatestView(View):
    """What has changed since the page's last request.

    Attributes:
        load: If this is the value that the page sent, `reports` has only the changes. Otherwise it has all reports.
        revision: What the page sends as `after` next time.
        members: The handles of all members who can send.
        as_of: The time up to which all messages are known, by this machine's clock.
        behind: Whether the interface is still reading older messages, so that `as_of` stands still.
    """

    load: str
    revision: int
    members: list[str]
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
        at=message.sent_at.timestamp(),
        deleted=message.deleted,
    )
    if view.deleted:
        return view
    values = _parse_object(message)
    if not values:
        view.summary = summarize(message)
        return view
    fields = [_field_view(key, value) for key, value in islice(values.items(), MAX_FIELDS)]
    view.fields = list({field.key: field for field in fields}.values())  # shortened keys can be equal
    view.omitted = len(values) - len(view.fields)
    return view


def _parse_object(message: Message) -> dict[str, object]:
    """The content type is ignored, because `unibus send` declares none for the lines that it reads."""
    if message.question is None and len(message.data) <= MAX_FORMATTED_CHARS:
        with suppress(InvalidInputError):
            value = message.json()
            if isinstance(value, dict):
                return value
    return {}


def _field_view(key: str, value: object) -> FieldView:
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    return FieldView(key=_shorten(key, MAX_KEY_CHARS), text=_shorten(text, MAX_VALUE_CHARS), number=_to_number(value))


def _shorten(text: str, length: int) -> str:
    """Shorten twice, because an invisible character's code is longer than the character."""
    return excerpt(excerpt(one_line(text), length), length)


def _to_number(value: object) -> float | None:
    if isinstance(value, int | float) and not isinstance(value, bool):
        with suppress(OverflowError):
            return float(value)
    return None
