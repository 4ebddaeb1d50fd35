"""The webhooks of Alertmanager and Grafana, which extends its format.

See https://prometheus.io/docs/alerting/latest/configuration/#webhook_config.
"""

import re
from collections import Counter
from dataclasses import replace
from typing import Annotated, Any, Literal

from pydantic import BaseModel, BeforeValidator, Field

from unibus import Alert
from unibus._util.text import join
from unibus.apps.gateway.formats.payload import MAX_TEXT_BYTES, hash_values, list_fields, parse_json, validate_parts
from unibus.errors import TooLargeError
from unibus.model.alerts import DEFAULT_PRIORITY, QUIET

MAX_ALERTS = 5000  # a larger group is summarized
MAX_GROUP_BYTES = 16 * 2**20
_SEVERITY_PRIORITIES = {"critical": 5, "page": 5, "error": 4, "warning": 4}
_MAX_READINGS = 10
_MAX_COMPARED_VALUES = 1000
_ALERT_METADATA = ("startsAt", "endsAt", "fingerprint", "values", "orgId", "ruleUID")
_GROUP_METADATA = ("version", "status", "state", "receiver", "orgId", "ruleId", "dashboardId", "panelId")
_READINGS = re.compile(r"^(?:Value|valueString): .*\n?|&to=\d{13}\b", re.MULTILINE)  # Grafana's, new in each repeat
_STRING = r'"(?:[^"\\]++|\\.)*+"'
_ALERT_START = re.compile(rf'\{{\s*"status":\s*"(\w+)",\s*"labels":\s*\{{(?:[\s:,]++|{_STRING})*+')
_MEMBER = re.compile(rf'"(alertname|severity|groupKey)":\s*({_STRING})')
_Fields = dict[str, Annotated[str, BeforeValidator(str)]]


class _Alert(BaseModel, extra="allow"):
    status: str = "firing"  # as is anything but "resolved"
    labels: _Fields | None = None
    annotations: _Fields | None = None

    @property
    def name(self) -> str:
        return (self.labels or {}).get("alertname", "alert")

    @property
    def priority(self) -> int:
        return _SEVERITY_PRIORITIES.get((self.labels or {}).get("severity", ""), DEFAULT_PRIORITY)

    def render(self) -> str:
        labels = ", ".join(f"{name}={value}" for name, value in (self.labels or {}).items() if name != "alertname")
        annotations = dict(self.annotations or {})
        heading = f"{self.status}: {annotations.pop('summary', '') or self.name}"
        details = [annotations.pop(name, "") for name in ("description", "message")]
        rest = list_fields(annotations) + list_fields(self.model_extra or {}, _ALERT_METADATA)
        return join((f"{heading} ({labels})" if labels else heading, *details, *rest))


class _AlertGroup(BaseModel, extra="allow"):
    alerts: list[Any] = []
    key: str = Field(default="", alias="groupKey")
    notification_reason: object = None  # not shown, because it changes in a repeat
    truncated: int | None = Field(default=None, ge=0, alias="truncatedAlerts")
    group_labels: _Fields | None = Field(default=None, alias="groupLabels")
    common_labels: _Fields | None = Field(default=None, alias="commonLabels")
    common_annotations: _Fields | None = Field(default=None, alias="commonAnnotations")
    title: str | None = None
    message: str | None = None

    def list_other_fields(self, first: _Alert) -> list[str]:
        """List the group's own fields, and the common ones that the first alert lacks."""
        shown = (first.labels or {}).items() | (first.annotations or {}).items()
        common = (self.group_labels, self.common_labels, self.common_annotations)
        missing = dict(item for fields in common for item in (fields or {}).items() if item not in shown)
        omitted = [f"and {self.truncated} more"] if self.truncated else []
        return omitted + list_fields(missing) + list_fields(self.model_extra or {}, _GROUP_METADATA)


def from_alerts(payload: dict[str, Any], firing_count: int = 0) -> Alert:
    """Convert a group of alerts to one notification, so that a retry never repeats half a group."""
    group = validate_parts(_AlertGroup, payload)
    if len(group.alerts) > MAX_ALERTS:
        raise TooLargeError(f"the group has more than {MAX_ALERTS} alerts: set max_alerts in the webhook's settings")
    alerts = [validate_parts(_Alert, item if isinstance(item, dict) else {"alert": item}) for item in group.alerts]
    alerts.sort(key=lambda alert: (alert.status == "resolved", alert.render()))  # a repeat must give the same text
    others = group.list_other_fields(alerts[0] if alerts else _Alert())
    notification = Alert(join((*(alert.render() for alert in alerts), join(others)), "\n\n"))
    if alerts:
        firing = [alert for alert in alerts if alert.status != "resolved"]
        names = ", ".join(dict.fromkeys(alert.name for alert in alerts))
        status: Literal["firing", "resolved"] = "firing" if firing else "resolved"
        label = f"FIRING:{firing_count or len(firing)}" if firing else "RESOLVED"
        notification = replace(
            notification,
            title=f"[{label}] {names}",
            priority=max((alert.priority for alert in firing), default=QUIET),
            tags=[status],
            sequence_id=hash_values(group.key)[:16] if group.key else "",
            status=status if group.key else None,
        )
    if not (group.title or group.message):
        return notification
    # Grafana formats the alerts itself. Add only what its template left out.
    title, message = group.title or notification.title, (group.message or "").strip()
    lines = [line for alert in alerts for line in _list_alert(alert)] + others
    if len(lines) <= _MAX_COMPARED_VALUES and len(title + message) <= MAX_TEXT_BYTES:
        lines = [
            line for line in dict.fromkeys(lines) if (line.partition(": ")[2] or line) not in f"{title}\n{message}"
        ]
    text = join((message, join(lines)), "\n\n")
    tags = notification.tags
    readings = list_fields({"": [getattr(alert, "values", None) for alert in alerts]}) if group.key else []
    if readings:
        text = _READINGS.sub("", text).strip()  # unlike a new text, new tags keep an acknowledgement
        tags = [*tags, *(reading.replace(",", " ") for reading in readings[:_MAX_READINGS])]
    return replace(notification, title=title, text=text, tags=tags)


def summarize_alerts(body: bytes) -> Alert:
    """Count the alerts of a group that is too large to parse. Both senders begin each with its status and labels."""
    text = body.decode(errors="replace")
    checksum = 0
    counts: Counter[tuple[str, str]] = Counter()  # by status, and the labels that are shown
    for start in _ALERT_START.finditer(text):
        counts[start[1], ",".join(member[0] for member in _MEMBER.finditer(start[0]))] += 1
        checksum += int(hash_values(start[0])[:12], 16)  # changes with any host, but not with their order
        if len(counts) > MAX_ALERTS:
            break
    if not 0 < len(counts) <= MAX_ALERTS:
        raise TooLargeError("the webhook is too large, and cannot be summarized: set max_alerts in its settings")
    alerts = [{"status": kind[0], "labels": parse_json(f"{{{kind[1]}}}"), "count": counts[kind]} for kind in counts]
    key = next((parse_json(member[2]) for member in _MEMBER.finditer(text) if member[1] == "groupKey"), "")
    summary = {"alerts": alerts, "groupKey": key, "too many to list": f"{counts.total()} alerts, checksum {checksum:x}"}
    return from_alerts(summary, sum(count for (status, _), count in counts.items() if status != "resolved"))


def _list_alert(alert: _Alert) -> list[str]:
    return list_fields(alert.model_dump(), ("status", *_ALERT_METADATA))
