"""Shortens what the components write to standard error to the lines that an operator needs."""

import json
import re
from typing import Any

from unibus._util.text import sanitize

_PROGRAM_PREFIX = re.compile(r"^unibus(-membershipd)?: ")
_COUNTERS = re.compile(r"retry in \d+ s|suppressed=\d+")
_REPEAT_INTERVAL = 60.0  # seconds
_QUIET_LEVELS = {"debug", "info"}
_NODE_METADATA = {"event", "level", "logger", "timestamp"}
_CADDY_MEMBERS = ("identifier", "error")  # other members can hold a whole request, with its token or cookie
_CADDY_CERTIFICATE_EVENTS = ("certificate obtained", "certificate renewed")
_CADDY_NOISE = (
    "admin endpoint disabled",
    "Unnecessary header_up",
    "exiting",
    "stapling OCSP",
    "aborting with",
    "reading from backend",  # logged for each open page, whenever a component stops
    "server is listening only on",
)


class RepeatFilter:
    """Limits consecutive repeats of a log line to one per minute, such as when clients retry during an outage."""

    def __init__(self) -> None:
        self._last: str | None = None
        self._passed_at = 0.0

    def passes(self, line: str, now: float) -> bool:
        """Return whether to log a line. `now` is in seconds, on a monotonic clock."""
        key = _COUNTERS.sub("", line)
        if key == self._last and now - self._passed_at < _REPEAT_INTERVAL:
            return False
        self._last = key
        self._passed_at = now
        return True


def condense_text(line: str) -> str:
    """Return a line from the gateway or the web interface without its program name. Both write only warnings."""
    return sanitize(_PROGRAM_PREFIX.sub("", line))


def condense_node(line: str) -> str:
    """Format a warning or an error from the node's JSON log as text. Return "" for other events."""
    event = _parse_event(line)
    if event is None:
        return condense_text(line)
    if event.get("level") in _QUIET_LEVELS:
        return ""
    details = [f"{name}={value}" for name, value in event.items() if name not in _NODE_METADATA]
    return sanitize(" ".join([str(event.get("event")), *details]))


def condense_caddy(line: str) -> str:
    """Format a warning, an error or a new certificate from Caddy's JSON log as text. Return "" for other events."""
    event = _parse_event(line)
    if event is None:
        return sanitize(line)
    message = str(event.get("msg"))
    is_routine = event.get("level") in _QUIET_LEVELS and not message.startswith(_CADDY_CERTIFICATE_EVENTS)
    if is_routine or message.startswith(_CADDY_NOISE):
        return ""
    details = [str(event[name]) for name in _CADDY_MEMBERS if name in event]
    return sanitize(": ".join([message, *details]))


def _parse_event(line: str) -> dict[str, Any] | None:
    try:
        event = json.loads(line)
    except ValueError:
        return None
    return event if isinstance(event, dict) else None
