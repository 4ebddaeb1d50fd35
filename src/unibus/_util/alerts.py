"""Parses the values of alert headers, which follow ntfy. Importing this builds pydantic models."""

import json
from collections.abc import Iterable, Mapping
from typing import Literal, Self

from pydantic import BaseModel, Field, HttpUrl, TypeAdapter, ValidationError, model_validator

from unibus._util.text import join, shorten
from unibus.errors import InvalidInputError

MAX_LINK_LENGTH = 700  # as JSON, so that it fits in a push message
SAFE_LINK = f"an http or https URL without a user name, under {MAX_LINK_LENGTH} characters"
QUIET, DEFAULT_PRIORITY, URGENT = 2, 3, 5
_MAX_HEADER_BYTES = 15 * 1024  # the rest of the header block needs up to 1 KiB
_PRIORITIES = {"min": 1, "low": 2, "default": 3, "high": 4, "max": 5, "urgent": 5} | {str(n): n for n in range(1, 6)}


class Action(BaseModel, extra="forbid", coerce_numbers_to_str=True):
    """A button on a notification: https://docs.ntfy.sh/publish/#action-buttons."""

    id: str | None = Field(default=None, exclude=True)
    action: Literal["view", "http", "broadcast", "copy"]
    label: str
    clear: bool | None = None
    url: str | None = None
    method: str | None = None
    headers: dict[str, str] | None = None
    body: str | None = None
    intent: str | None = None
    extras: dict[str, str] | None = None
    value: str | None = None

    @model_validator(mode="after")
    def _require_url(self) -> Self:
        if self.action in {"view", "http"} and not self.url:
            raise ValueError(f"the {self.action} action needs a url")
        return self


ACTIONS = TypeAdapter(list[Action])


def read_actions(headers: Mapping[str, str]) -> list[Action]:
    """Return a message's actions, or none if the header is invalid: any member can set it."""
    try:
        return ACTIONS.validate_json(headers["actions"]) if "actions" in headers else []
    except ValidationError:
        return []


def read_link(headers: Mapping[str, str]) -> str:
    """Return the link that a click on the notification opens, or nothing if the message has none that is safe."""
    views = (action.url for action in read_actions(headers) if action.action == "view")
    links = filter(None, (headers.get("click"), *views, headers.get("attach")))
    return next(filter(None, map(check_link, links)), "")


def strip_links(body: str, headers: Mapping[str, str]) -> str:
    """Remove the links that the gateway appended, for readers that show the headers."""
    links = list_links(headers)
    return body.removesuffix(f"\n\n{links}") if links else body


def list_links(headers: Mapping[str, str]) -> str:
    """Return the lines in which the gateway repeats an alert's links."""
    if headers.keys().isdisjoint(("click", "attach", "actions")):
        return ""
    views = (f"{action.label}: {action.url}" for action in read_actions(headers) if action.action == "view")
    return join((headers.get("click"), join((headers.get("filename"), headers.get("attach")), ": "), *views))


def check_link(text: str) -> str:
    """Return an HTTP or HTTPS link in its encoded form, or nothing."""
    try:
        url = HttpUrl(text)  # unlike yarl, this follows the URL standard that browsers use
    except ValueError:
        return ""
    if url.username or url.password:  # https://bank.example@evil.example
        return ""
    return str(url) if len(json.dumps(str(url))) <= MAX_LINK_LENGTH else ""


def read_priority(headers: Mapping[str, str]) -> int:
    """Return a message's priority, from 1 to 5."""
    return _PRIORITIES.get(headers.get("priority", ""), DEFAULT_PRIORITY)


def parse_priority(text: str) -> int:
    """Parse a priority given as a number or by its ntfy name."""
    if (priority := _PRIORITIES.get(text.strip().lower())) is None:
        raise InvalidInputError(f"invalid priority {text!r:.40}: expected 1 to 5, min, low, default, high or urgent")
    return priority


def describe_ignored(part: str, value: object) -> str:
    """Return the line that takes the place of an unusable part in an alert's text."""
    return f"ignored {part}: {shorten(str(value), 200)}"


def highest_priority(texts: Iterable[str], notes: list[str]) -> int | None:
    """Return the highest of the priorities, and add the unusable ones to `notes`. A number over 5 is urgent."""
    priorities = []
    for text in texts:
        name = text.strip().lower().lstrip("0")
        if priority := _PRIORITIES.get(name, URGENT if name.isdecimal() else None):
            priorities.append(priority)
        else:
            notes.append(describe_ignored("priority", text))
    return max(priorities, default=None)


def fit_headers(headers: dict[str, str]) -> list[str]:
    """Remove the largest headers until the others fit in a message, and return a note for each."""
    notes = []
    for name in sorted(headers.keys() - {"priority", "sequence-id"}, key=lambda name: (-len(headers[name]), name)):
        if len(json.dumps(headers, ensure_ascii=False).encode()) > _MAX_HEADER_BYTES:
            notes.append(describe_ignored(f"{name} (too long)", headers.pop(name)))
    return notes
