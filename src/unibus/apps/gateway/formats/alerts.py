"""The webhooks of Alertmanager and Grafana, which extends its format.

See https://prometheus.io/docs/alerting/latest/configuration/#webhook_config.
"""

from dataclasses import replace
from typing import Annotated, Any, Literal

from pydantic import BaseModel, Field

from unibus import Alert
from unibus._util.alerts import DEFAULT_PRIORITY
from unibus._util.text import join
from unibus.apps.gateway.formats.payload import MAX_TEXT_BYTES, list_fields

MAX_ALERTS = 5000
_SEVERITY_PRIORITIES = {"critical": 5, "page": 5, "error": 4, "warning": 4}
_RESOLVED_PRIORITY = 2
_MAX_COMPARED_VALUES = 1000
_ALERT_METADATA = ("startsAt", "endsAt", "fingerprint", "values", "orgId", "ruleUID")
_GROUP_METADATA = ("version", "groupKey", "status", "state", "receiver", "orgId", "ruleId", "dashboardId", "panelId")
_Fields = Annotated[dict[str, str], Field(fail_fast=True)]


class _Alert(BaseModel, extra="allow"):
    status: Literal["firing", "resolved"]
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
    alerts: Annotated[list[_Alert], Field(fail_fast=True, max_length=MAX_ALERTS)] = []
    truncated: int | None = Field(default=None, ge=0, alias="truncatedAlerts")
    group_labels: _Fields | None = Field(default=None, alias="groupLabels")
    common_labels: _Fields | None = Field(default=None, alias="commonLabels")
    common_annotations: _Fields | None = Field(default=None, alias="commonAnnotations")
    title: str | None = None
    message: str | None = None

    def list_other_fields(self) -> list[str]:
        """List the group's own fields, and the common ones that the first alert lacks."""
        first = self.alerts[0] if self.alerts else _Alert(status="firing")
        shown = (first.labels or {}).items() | (first.annotations or {}).items()
        common = (self.group_labels, self.common_labels, self.common_annotations)
        missing = dict(item for fields in common for item in (fields or {}).items() if item not in shown)
        omitted = [f"and {self.truncated} more"] if self.truncated else []
        return omitted + list_fields(missing) + list_fields(self.model_extra or {}, _GROUP_METADATA)


def from_alerts(payload: dict[str, Any]) -> Alert:
    """Convert a group of alerts to one notification, so that a retry never repeats half a group."""
    group = _AlertGroup.model_validate(payload)
    alerts = sorted(group.alerts, key=lambda alert: alert.status != "firing")
    others = group.list_other_fields()
    notification = Alert(join((*(alert.render() for alert in alerts), join(others)), "\n\n"))
    if alerts:
        firing = [alert for alert in alerts if alert.status == "firing"]
        names = ", ".join(dict.fromkeys(alert.name for alert in alerts))
        notification = replace(
            notification,
            title=f"[FIRING:{len(firing)}] {names}" if firing else f"[RESOLVED] {names}",
            priority=max((alert.priority for alert in firing), default=_RESOLVED_PRIORITY),
            tags=["firing" if firing else "resolved"],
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
    return replace(notification, title=title, text=join((message, join(lines)), "\n\n"))


def _list_alert(alert: _Alert) -> list[str]:
    return list_fields(alert.model_dump(), ("status", *_ALERT_METADATA))
