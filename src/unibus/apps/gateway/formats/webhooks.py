"""The table of webhook formats. A format's name is its `template`, and the end of its path, `/ROOM/NAME`."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from unibus import Alert
from unibus.apps.gateway.formats.alerts import MAX_GROUP_BYTES, from_alerts, summarize_alerts
from unibus.apps.gateway.formats.github import summarize_github
from unibus.apps.gateway.formats.payload import MAX_JSON_BYTES
from unibus.apps.gateway.formats.slack import from_slack
from unibus.apps.gateway.formats.uptime_kuma import from_uptime_kuma


@dataclass(frozen=True, slots=True)
class Webhook:
    """How the gateway reads and answers one kind of webhook.

    Attributes:
        convert: Makes an alert of the body's JSON object and the request's headers.
        summarize: Makes an alert of a body that is too large for `convert`. It runs in a thread.
        max_bytes: The largest body.
        attach_body: Whether the alert gets the body as a file.
        empty_error: The error for a body that gives neither a text nor a title. By default such a body is accepted.
        response_text: What the senders expect in the response, instead of ntfy's event.
        body_prefix: If set, the path selects this format only for a body that begins so. For any other body, the name
            in the path is a sequence id. A new format needs this, because senders may use its name as an id already.
    """

    convert: Callable[[dict[str, Any], Mapping[str, str]], Alert]
    summarize: Callable[[bytes], Alert] | None = None
    max_bytes: int = MAX_JSON_BYTES
    attach_body: bool = False
    empty_error: str | None = None
    response_text: str | None = None
    body_prefix: str | None = None


_ALERT_GROUP = Webhook(
    lambda fields, _: from_alerts(fields),
    summarize=summarize_alerts,
    max_bytes=MAX_GROUP_BYTES,
    empty_error="the webhook has no alerts: send the payload of Alertmanager or Grafana",
)
WEBHOOKS = {
    "alertmanager": _ALERT_GROUP,
    "grafana": _ALERT_GROUP,
    "github": Webhook(
        lambda fields, headers: summarize_github(fields, headers.get("X-GitHub-Event", "")), attach_body=True
    ),
    "slack": Webhook(lambda fields, _: from_slack(fields), response_text="ok"),
    "uptime-kuma": Webhook(lambda fields, _: from_uptime_kuma(fields), body_prefix='{"heartbeat":'),
}
