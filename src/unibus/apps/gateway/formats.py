"""Converts ntfy, Slack and Alertmanager requests to notifications. URLs in them are never fetched."""

import html
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from email.errors import MessageError
from email.header import decode_header, make_header
from typing import Literal
from urllib.parse import parse_qs

from pydantic import BaseModel, Field

from unibus.errors import InvalidInputError

MARKDOWN = "text/markdown"
MAX_TITLE_LENGTH = 200
MAX_ALERTS = 50  # listed in one message; the rest are counted


@dataclass(frozen=True, slots=True)
class Notification:
    """A message to send. Empty fields are left out of its headers."""

    text: str
    title: str = ""
    priority: str = ""
    tags: str = ""
    click: str = ""
    content_type: str | None = None

    @property
    def headers(self) -> dict[str, str]:
        """The message headers. A long title is shortened, because rejecting it would lose the alert."""
        title = self.title if len(self.title) <= MAX_TITLE_LENGTH else self.title[: MAX_TITLE_LENGTH - 1] + "…"
        fields = {"title": title, "priority": self.priority, "tags": self.tags, "click": self.click}
        return {name: value for name, value in fields.items() if value}


def _join(parts: Iterable[str | None], separator: str = "\n") -> str:
    return separator.join(filter(None, parts))


# ntfy: https://docs.ntfy.sh/publish/

PRIORITIES = {"min": "1", "low": "2", "default": "3", "high": "4", "max": "5", "urgent": "5"} | {n: n for n in "12345"}
_NTFY_OPTIONS = {
    prefix + alias: names[0]
    for names in (
        ("message", "m"),
        ("title", "ti", "t"),
        ("priority", "prio", "p"),
        ("tags", "tag", "ta"),
        ("markdown", "md"),
        ("filename", "file", "f"),
        ("attach", "a"),
        ("click",),
        ("cache",),
        ("delay", "at", "in"),
        ("email", "e-mail", "mail", "e"),
        ("call",),
        ("template", "tpl"),
    )
    for alias in names
    for prefix in ("", "x-")
}
_UNSUPPORTED_OPTIONS = ("delay", "email", "call", "template")  # ignoring these would report a false success
_HTTP_PRIORITY = re.compile(r"u=\d(, *i)?|i")  # RFC 9218, added by browsers and proxies


class _NtfyJson(BaseModel, extra="allow"):
    topic: str
    message: str | None = None
    title: str | None = None
    tags: list[str] | None = None


def is_true(value: str) -> bool:
    """Parse a boolean option as ntfy does."""
    return value.lower() in {"1", "yes", "true"}


def parse_ntfy_options(fields: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Collect ntfy's options from headers or query parameters, under their canonical names."""
    options = {}
    for field, value in fields:
        name = _NTFY_OPTIONS.get(field.lower())
        if name and not (name == "priority" and _HTTP_PRIORITY.fullmatch(value)):
            try:
                value.encode()
                options[name] = str(make_header(decode_header(value))) if value.startswith("=?") else value
            except (ValueError, LookupError, MessageError) as error:
                raise InvalidInputError(f"{name} must be UTF-8 or encoded as in RFC 2047") from error
    if "message" in options:
        options["message"] = options["message"].replace("\\n", "\n")
    return options


def parse_ntfy_json(body: bytes) -> tuple[str, dict[str, str]]:
    """Return the topic and options of ntfy's JSON format."""
    request = _NtfyJson.model_validate_json(body)
    fields = request.model_dump() | {"tags": ",".join(request.tags or ())}
    return request.topic, {name: str(value) for name, value in fields.items() if value}


def from_ntfy(options: Mapping[str, str], text: str = "", content_type: str = "") -> Notification:
    """Build a notification from ntfy's options and the request's body and media type."""
    for name in _UNSUPPORTED_OPTIONS:
        if options.get(name):
            raise InvalidInputError(f"ntfy's {name} option is not supported: send the message without it")
    if not is_true(options.get("cache", "yes")):
        raise InvalidInputError("every message is stored: send it without ntfy's cache option")
    priority = options.get("priority", "").lower()
    if priority and priority not in PRIORITIES:
        raise InvalidInputError(f"invalid priority {priority!r}: expected 1 to 5, min, low, default, high or urgent")
    if is_true(options.get("markdown", "")):
        content_type = MARKDOWN
    return Notification(
        text=_join((text or options.get("message"), options.get("attach"))),
        title=options.get("title", ""),
        priority=PRIORITIES.get(priority, ""),
        tags=_join(map(str.strip, options.get("tags", "").split(",")), ","),
        click=options.get("click", ""),
        content_type=content_type if content_type in {MARKDOWN, "application/json"} else None,
    )


# Slack: https://docs.slack.dev/messaging/sending-messages-using-incoming-webhooks

_SLACK_LINK = re.compile(r"<(https?://[^<>|\s]+)\|([^<>]+)>")
_SLACK_BOLD = re.compile(r"(```.*?```|`[^`\n]*`)|(?<![\w*])\*([^\s*][^*\n]*)\*(?![\w*])", re.DOTALL)


class _SlackNode(BaseModel, coerce_numbers_to_str=True):
    """A message, block, attachment, field or text object, reduced to the parts that contain text."""

    pretext: str | None = None
    title: "str | _SlackNode | None" = None
    title_link: str | None = None
    text: "str | _SlackNode | None" = None
    value: str | None = None
    fallback: str | None = None
    blocks: "list[_SlackNode] | None" = None
    elements: "list[_SlackNode] | None" = None
    fields: "list[_SlackNode] | None" = None
    attachments: "list[_SlackNode] | None" = None


def _render_slack(node: str | _SlackNode | list[_SlackNode] | None) -> str:
    if isinstance(node, list):
        return _join(map(_render_slack, node))
    if not isinstance(node, _SlackNode):
        return node or ""
    if title := _render_slack(node.title):
        title = f"[{title}]({node.title_link})" if node.title_link else title
        title = _join((f"**{title}**", node.value), ": ")
    content = _render_slack(node.blocks) or node.text  # beside blocks, the text is only a fallback
    parts = (node.pretext, title, content, node.elements, node.fields, node.attachments)
    return _join(map(_render_slack, parts)) or node.value or node.fallback or ""


def from_slack(body: bytes) -> Notification:
    """Parse an incoming webhook: JSON, or a form with JSON in `payload`. Its channel and user name are ignored."""
    form = {} if body.lstrip().startswith(b"{") else parse_qs(body.decode(errors="replace"))
    text = _render_slack(_SlackNode.model_validate_json(form["payload"][0] if "payload" in form else body))
    if not text:
        raise InvalidInputError("the webhook has no text: set text, blocks or attachments")
    text = _SLACK_BOLD.sub(lambda match: match[1] or f"**{match[2]}**", _SLACK_LINK.sub(r"[\2](\1)", text))
    return Notification(re.sub("&(amp|lt|gt);", lambda match: html.unescape(match[0]), text), content_type=MARKDOWN)


# Alertmanager: https://prometheus.io/docs/alerting/latest/configuration/#webhook_config

_SEVERITY_PRIORITIES = {"critical": "5", "page": "5", "error": "4", "warning": "4"}


class _Alert(BaseModel):
    status: Literal["firing", "resolved"]
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}

    @property
    def name(self) -> str:
        return self.labels.get("alertname", "alert")

    def render(self) -> str:
        labels = ", ".join(f"{name}={value}" for name, value in self.labels.items() if name != "alertname")
        heading = f"{self.status}: {self.annotations.get('summary') or self.name}"
        details = (self.annotations.get(name) for name in ("description", "message", "runbook_url"))
        return _join((f"{heading} ({labels})" if labels else heading, *details))


class _AlertGroup(BaseModel):
    alerts: list[_Alert] = Field(min_length=1)
    truncated: int = Field(default=0, ge=0, alias="truncatedAlerts")


def from_alertmanager(body: bytes) -> Notification:
    """Parse a group of alerts into one notification, so that a retry never repeats half a group."""
    group = _AlertGroup.model_validate_json(body)
    alerts = sorted(group.alerts, key=lambda alert: alert.status != "firing")
    firing = [alert for alert in alerts if alert.status == "firing"]
    names = ", ".join(dict.fromkeys(alert.name for alert in alerts))
    omitted = len(alerts[MAX_ALERTS:]) + group.truncated
    return Notification(
        text=_join(
            [*(alert.render() for alert in alerts[:MAX_ALERTS]), f"and {omitted} more" if omitted else ""], "\n\n"
        ),
        title=f"[FIRING:{len(firing)}] {names}" if firing else f"[RESOLVED] {names}",
        priority=max(
            (_SEVERITY_PRIORITIES.get(alert.labels.get("severity", ""), "3") for alert in firing), default="2"
        ),
        tags="firing" if firing else "resolved",
    )
