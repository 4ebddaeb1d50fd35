"""Conversion of ntfy, Slack and Alertmanager requests."""

import json

import pytest

from unibus.apps.gateway.formats import (
    Notification,
    from_alertmanager,
    from_ntfy,
    from_slack,
    parse_ntfy_json,
    parse_ntfy_options,
)
from unibus.errors import InvalidInputError


def test_ntfy_aliases_and_encoded_words() -> None:
    fields = {"t": "=?UTF-8?B?w6k=?=", "p": "URGENT", "Priority": "u=1, i", "m": r"a\nb", "X-Markdown": "yes"}
    assert from_ntfy(parse_ntfy_options(fields.items())) == Notification("a\nb", "é", "5", content_type="text/markdown")


def test_ntfy_header_must_be_utf8() -> None:
    with pytest.raises(InvalidInputError, match="title must be UTF-8"):
        parse_ntfy_options([("Title", "\udce9")])


def test_ntfy_json() -> None:
    body = {"topic": "ops", "message": "x", "priority": 4, "tags": ["a", "b"], "attach": "https://a.example/b"}
    topic, options = parse_ntfy_json(json.dumps(body).encode())
    assert (topic, from_ntfy(options)) == ("ops", Notification("x\nhttps://a.example/b", priority="4", tags="a,b"))


@pytest.mark.parametrize(
    ("payload", "text"),
    [
        ({"text": "*a* `*b*` <https://a.example|c> &lt;d&gt;"}, "**a** `*b*` [c](https://a.example) <d>"),
        ({"text": "fallback", "blocks": [{"text": {"text": "a"}}, {}, {"elements": [{"text": "b"}]}]}, "a\nb"),
        ({"text": "a", "attachments": [{"title": "b", "fields": [{"title": "c", "value": 1}]}]}, "a\n**b**\n**c**: 1"),
        ({"attachments": [{"fallback": "a", "fields": None}]}, "a"),
    ],
)
def test_slack(payload: object, text: str) -> None:
    assert from_slack(json.dumps(payload).encode()).text == text


def test_large_alert_group_is_summarized_with_firing_alerts_first() -> None:
    resolved = [{"status": "resolved", "labels": {"alertname": f"Old{n}", "severity": "critical"}} for n in range(99)]
    firing = {"status": "firing", "labels": {"alertname": "New", "severity": "warning"}}
    notification = from_alertmanager(json.dumps({"alerts": [*resolved, firing], "truncatedAlerts": 5}).encode())
    assert notification.text.startswith("firing: New")
    assert notification.text.endswith("and 55 more")
    assert (notification.priority, len(notification.headers["title"])) == ("4", 200)
