"""Conversion of ntfy, Gotify, Slack, Alertmanager, Grafana and GitHub requests."""

import json
import re
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

from unibus import Alert
from unibus.apps.gateway.formats.alerts import from_alerts, summarize_alerts
from unibus.apps.gateway.formats.github import summarize_github
from unibus.apps.gateway.formats.gotify import GotifyMessage, from_gotify
from unibus.apps.gateway.formats.ntfy import apply_options, fill_template, parse_json_message, parse_options, to_message
from unibus.apps.gateway.formats.payload import parse_form, validate_parts
from unibus.apps.gateway.formats.slack import from_slack
from unibus.apps.gateway.formats.uptime_kuma import from_uptime_kuma
from unibus.errors import InvalidInputError, TooLargeError

Converter = Callable[[dict[str, Any]], Alert]
EMPTY = Alert("")


def from_ntfy_json(payload: dict[str, Any]) -> Alert:
    return apply_options(parse_json_message(json.dumps({"topic": "ops"} | payload).encode())[1], EMPTY)


def from_gotify_json(payload: dict[str, Any]) -> Alert:
    return from_gotify(validate_parts(GotifyMessage, {"message": "x"} | payload))


def test_ntfy_aliases_and_encoded_words() -> None:
    fields = {"t": "=?UTF-8?B?w6k=?=", "p": "URGENT", "Priority": "u=1, i", "m": r"a\nb", "X-Markdown": "yes"}
    fields["ta"] = "a,=?UTF-8?Q?=C3=84pfel?=,\udce9"
    expected = Alert("a\nb", title="é", priority=5, tags=["a", "Äpfel", "é"], content_type="text/markdown")
    assert apply_options(parse_options(fields.items()), EMPTY) == expected


def test_repeated_options_lose_no_text_or_link() -> None:
    fields = [("m", "one"), ("Message", "two"), ("t", "old"), ("Title", "new"), ("X-Title", "new"), ("ta", "a")]
    fields += [("Tags", "b"), ("Actions", "view, A, https://a.example"), ("Actions", "view, B, https://b.example")]
    notification = apply_options(parse_options(fields), EMPTY)
    assert (notification.title, notification.tags) == ("new", ("a", "b"))
    assert to_message(notification)[0] == "one\ntwo\nold\n\nA: https://a.example\nB: https://b.example"
    with pytest.raises(InvalidInputError, match="repeats a field"):
        parse_form(b"message=one&message=two")


def test_short_actions() -> None:
    text = """view, Open, https://a.example/?a=b, clear=true; """
    text += """action=HTTP, "Stop; now", url='https://b.example', headers.A=b;"""
    assert json.loads(apply_options({"actions": text}, EMPTY).actions) == [
        {"action": "view", "label": "Open", "url": "https://a.example/?a=b", "clear": True},
        {"action": "http", "label": "Stop; now", "url": "https://b.example", "headers": {"A": "b"}},
    ]


def test_template_cannot_multiply_its_input() -> None:
    with pytest.raises(TooLargeError):
        fill_template("{{.a}}" * 1000, {"a": "x" * 1000})


@pytest.mark.parametrize(
    ("payload", "text"),
    [
        ({"text": "*a* `*b*` <https://a.example|c> &lt;d&gt;"}, "**a** `*b*` [c](https://a.example) <d>"),
        ({"text": "a", "blocks": [{"text": {"text": "a"}}, {}, {"elements": [{"text": "b"}]}]}, "a\nb"),
        ({"text": "a", "attachments": [{"title": "b", "fields": [{"title": "c", "value": 1}]}]}, "a\n**b**\n**c**: 1"),
        ({"attachments": [{"fallback": "a", "fields": None, "color": "good"}]}, "a"),
        (
            {"blocks": [{"type": "rich_text_section", "elements": [{"text": "a "}, {"text": "b", "url": "c"}]}]},
            "a [b](c)",
        ),
    ],
)
def test_slack(payload: dict[str, Any], text: str) -> None:
    assert from_slack(payload).text == text


@pytest.mark.parametrize(
    ("gotify", "ntfy"), [(0, "1"), (1, "2"), (3, "2"), (5, "3"), (8, "4"), (10, "5"), (None, None)]
)
def test_gotify_priorities(gotify: int | None, ntfy: str | None) -> None:
    assert from_gotify_json({"priority": gotify}).headers.get("priority") == ntfy


def test_firing_alerts_come_first() -> None:
    resolved = [{"status": "resolved", "labels": {"alertname": f"Old{n}", "severity": "critical"}} for n in range(99)]
    firing = {"status": "firing", "labels": {"alertname": "New", "severity": "warning"}}
    notification = from_alerts({"alerts": [*resolved, firing], "truncatedAlerts": 5})
    assert notification.text.startswith("firing: New")
    assert notification.text.endswith("resolved: Old98 (severity=critical)\n\nand 5 more")
    assert (notification.priority, len(to_message(notification)[1]["title"])) == (4, 200)


def test_grafana_message_is_not_repeated() -> None:
    alert = {"status": "firing", "labels": {"alertname": "Disk"}, "silenceURL": "https://s", "panelURL": "https://p"}
    payload = {"title": "Disk", "message": "Silence: https://s\n", "alerts": [alert], "commonLabels": alert["labels"]}
    assert from_alerts(payload).text == "Silence: https://s\n\npanelURL: https://p"


def host_alerts(hosts: Iterable[int], status: str = "firing", severity: str = "warning") -> list[dict[str, Any]]:
    return [{"status": status, "labels": {"alertname": "Down", "host": f"h{n}", "severity": severity}} for n in hosts]


def summarize(payload: dict[str, Any]) -> Alert:
    return summarize_alerts(json.dumps(payload).encode())


@pytest.mark.parametrize("convert", [from_alerts, summarize])
def test_a_group_changes_only_with_its_alerts(convert: Converter) -> None:
    key, rest = '{}:{alertname="Größe"}', host_alerts([8], severity="critical") + host_alerts([9], "resolved")
    first, repeat, other = (
        convert({"alerts": host_alerts(hosts) + rest, "groupKey": key, "notification_reason": str(hosts)})
        for hosts in ([1, 2], [2, 1], [1, 3])
    )
    assert (first.title, first.priority, first.status) == ("[FIRING:3] Down", 5, "firing")
    assert (repeat, other.text != first.text) == (first, True)
    end = apply_options({"priority": "5"}, from_alerts({"alerts": host_alerts([1], "resolved"), "groupKey": key}))
    assert (end.sequence_id, end.status, end.priority) == (first.sequence_id, "resolved", 2)
    assert apply_options({"sequence_id": "eu"}, first).sequence_id == f"eu-{first.sequence_id}"


def test_a_new_reading_from_grafana_changes_only_tags() -> None:
    def convert(value: int) -> Alert:
        url = f"https://g/d/1?from=1700000000000&to=17000000000{value}"
        alert = {"status": "firing", "values": {"A": value}, "valueString": f"[ value={value} ]", "dashboardURL": url}
        return from_alerts({"alerts": [alert], "groupKey": "k", "message": f"Value: A={value}\nDashboard: {url}"})

    assert replace(convert(91), tags=["firing", "A: 92"]) == convert(92)


@pytest.mark.parametrize(
    ("state", "title", "status", "priority"),
    [(0, "down", "firing", 5), (1, "up", "resolved", 2), (2, "pending", None, 3), (3, "in maintenance", "resolved", 2)],
)
def test_uptime_kuma(state: int, title: str, status: str | None, priority: int) -> None:
    monitor = {"id": 7, "name": "Shop", "url": "https://", "basic_auth_pass": "secret"}
    alert = from_uptime_kuma({"heartbeat": {"status": state, "msg": "timeout"}, "monitor": monitor, "msg": "[Shop]"})
    assert (alert.title, alert.text, alert.link) == (f"Shop is {title}", "timeout", "")
    assert (alert.status, alert.priority, alert.sequence_id) == (status, priority, "kuma-7" if status else "")
    notice = from_uptime_kuma({"heartbeat": None, "monitor": None, "msg": "Testing"})
    assert notice == Alert("Testing", title="Uptime Kuma")


def test_a_bad_field_spares_the_others() -> None:
    bad = {"status": 1, "labels": {"severity": "critical", "port": 80, "zone": None}, "annotations": "full"}
    group = from_alerts({"alerts": [bad, "text"], "truncatedAlerts": -1})
    assert (group.title, group.priority) == ("[FIRING:2] alert", 5)
    assert {"ignored annotations: full", "alert: text", "ignored truncatedAlerts: -1"} < set(group.text.splitlines())
    assert from_gotify_json({"priority": "high"}).text == "x\nignored priority: high"


ALERT = {
    "status": "firing",
    "labels": {"alertname": "@", "instance": "@"},
    "annotations": {"summary": "@", "description": "@", "runbook_url": "@", "impact": "@"},
    "generatorURL": "@",
    "dashboardURL": "@",
    "valueString": "@",
}
BLOCKS = [
    {"type": "section", "text": {"text": "@"}, "accessory": {"type": "button", "text": {"text": "@"}, "url": "@"}},
    {"type": "image", "title": {"text": "@"}, "image_url": "@", "alt_text": "@"},
    {"type": "table", "rows": [[{"type": "raw_text", "text": "@"}]]},
]
ATTACHMENT = {
    **dict.fromkeys(("fallback", "pretext", "author_name", "author_link", "title_link", "text", "footer"), "@"),
    "fields": [{"title": "@", "value": "@"}, {"value": "@"}],
    "actions": [{"type": "button", "text": "@", "url": "@"}],
}


@pytest.mark.parametrize(
    ("convert", "payload"),
    [
        (from_ntfy_json, dict.fromkeys(("message", "title", "click", "attach", "filename", "text"), "@")),
        (from_ntfy_json, {"title": "x" * 300 + "@", "actions": [{"action": "view", "label": "@", "url": "@"}]}),
        (from_gotify_json, {"extras": {"client::notification": {"click": {"url": "@"}, "bigImageUrl": "@"}}, "a": "@"}),
        (from_slack, {"text": "@", "username": "@", "blocks": BLOCKS, "attachments": [ATTACHMENT]}),
        (from_alerts, {"alerts": [ALERT] * 60, "externalURL": "@", "commonAnnotations": {"note": "@"}}),
        (from_alerts, {"alerts": [ALERT] * 2, "title": "@", "message": "@"}),
        (from_alerts, {"title": "@", "ruleUrl": "@", "evalMatches": [{"metric": "@"}]}),
    ],
)
def test_no_text_or_link_is_dropped(convert: Converter, payload: object) -> None:
    """Each @ becomes a distinct marker, which a reader of the title and the text must see."""
    text = re.sub("@", lambda match: f"[{match.start()}]", json.dumps(payload))
    body, headers = to_message(convert(json.loads(text)))
    shown = headers.get("title", "") + body
    assert [marker for marker in re.findall(r"\[\d+\]", text) if marker not in shown] == []


NAMES = "alerts status labels text blocks type title actions action tags extras client::display issue commits sender"
FIELDS = st.sampled_from([*NAMES.split(), "click", "priority", "username", "message"])
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.sampled_from(["", "firing", "view", "é"]),
    lambda values: st.lists(values, max_size=3) | st.dictionaries(FIELDS, values, max_size=3),
    max_leaves=8,
)


@given(st.dictionaries(FIELDS, VALUES, max_size=3), st.text("""view,;='"\\ .headers""", max_size=30))
def test_any_input_is_converted_or_rejected(payload: dict[str, Any], actions: str) -> None:
    converters: list[Converter] = [from_ntfy_json, from_gotify_json, from_slack, from_alerts, from_uptime_kuma]
    converters += [lambda fields: summarize_github(fields, ""), lambda _: apply_options({"actions": actions}, EMPTY)]
    for convert in converters:
        try:
            body, _ = to_message(convert(json.loads(json.dumps(payload))))
        except (InvalidInputError, ValidationError):
            continue
        assert isinstance(body, str)
