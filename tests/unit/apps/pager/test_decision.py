"""The pager's rules as tables: what happens in each minute, and which notifications a phone gets in each minute."""

from collections.abc import Callable
from operator import methodcaller as do
from typing import NamedTuple

import pytest

from tests.unit.apps.pager.simulation import Simulation

HOUR = 60
DAY = 24 * HOUR
LEAK = do("fire", "Leak")
STILL_OPEN = ["Still open: Leak"]
CHAT = do("say", "bob", "hello")
MENTION = do("say", "bob", "@me look")
MOTION = do("say", "nas", "at the door", headers={"title": "Motion"}, source="camera")
BACKUP = do("say", "nas", "3 GiB", headers={"title": "Backup done"})
REPORT = do("say", "nas", '{"cpu": 12, "load": NaN}')
FLOOD: list[Callable[[Simulation], None]] = [REPORT] * 120


class Rule(NamedTuple):
    events: dict[int, list[Callable[[Simulation], None]]]
    expected: dict[float, list[str]]
    minutes: int = 20
    replaces: bool = True


MESSAGES = {
    "chat is merged until it is read": Rule(
        {0: [CHAT], 2: [CHAT], 4: [do("read"), CHAT]},
        {0: ["bob in ops"], 2: ["2 messages in ops"], 4: ["bob in ops"]},
    ),
    "a source's message keeps its headline although nothing is read": Rule(
        {minute: [MOTION, BACKUP] for minute in range(15)},
        {minute: ["Motion", "Backup done"] for minute in range(15)},
    ),
    "chat does not count a source's messages": Rule(
        {0: [MOTION], 1: [CHAT], 2: [MOTION], 3: [CHAT]},
        {0: ["Motion"], 1: ["bob in ops"], 2: ["Motion"], 3: ["2 messages in ops"]},
    ),
    "a source's storm is merged while it lasts, and spares other sources": Rule(
        {0: [*[MOTION] * 30, BACKUP], 2: [MOTION]},
        {0: [*["Motion"] * 5, "Backup done", "25 messages in ops"], 2: ["Motion"]},
    ),
    "after an outage, an open alert goes before the routine messages": Rule(
        {
            0: [do("go_offline")],
            **{minute: [MOTION] for minute in range(1, 13)},
            13: [do("fire", "Warm", priority=3), do("go_online")],
        },
        {13: ["Warm", *["Motion"] * 9, "3 messages in ops"]},
    ),
    "own messages do not notify": Rule({0: [do("say", "me", "hello")]}, {}),
    "the most important kind goes first": Rule(
        {0: [CHAT, CHAT, do("fire", "Warm", priority=4), MENTION, LEAK]},
        {0: ["Leak", "bob in ops", "Warm", "2 messages in ops"]},
        minutes=4,
    ),
    "a storm is merged after ten alerts": Rule(
        {0: [do("fire", *"abcdefghijklm")], 2: [LEAK]},
        {0: [*"abcdefghij", "3 urgent alerts in ops"], 2: ["Leak"]},
        minutes=4,
    ),
    "a repeat is no news, but a change is": Rule(
        {0: [LEAK], 1: [LEAK], 2: [do("fire", "Leak", text="worse")]},
        {0: ["Leak"], 2: ["Leak"]},
        minutes=4,
    ),
    "a retry leaves out what was read or resolved meanwhile": Rule(
        {0: [do("go_offline"), CHAT], 1: [do("read"), LEAK], 2: [do("resolve", "Leak"), MENTION], 3: [do("go_online")]},
        {3: ["bob in ops"]},
    ),
}
REPORTS = {
    "a stream of reports falls quiet after ten": Rule(
        {minute: [REPORT] * 4 for minute in range(15)},
        {0: ["4 reports in ops"], 1: ["8 reports in ops"]},
    ),
    "reading does not restart the count of reports": Rule(
        {minute: [do("read"), REPORT] if minute else [REPORT] for minute in range(15)},
        {minute: ["nas in ops"] for minute in range(10)},
    ),
    "reports notify again once the hour has only ten, and the muted ones never do": Rule(
        {0: FLOOD, HOUR - 1: [REPORT], HOUR: [REPORT], DAY: [do("read"), REPORT]},
        {0: ["99+ reports in ops"], HOUR: ["nas in ops"], DAY: ["nas in ops"]},
        minutes=2 * DAY,
    ),
    "a flood of reports hides nothing, not even its sender's text": Rule(
        {0: [do("say", "nas", "{oops}"), CHAT, MENTION, LEAK, do("ask", "Deploy?", minutes=60), *FLOOD]},
        {0: ["Leak", "Deploy?", "bob in ops", "2 messages in ops", "99+ reports in ops"]},
        minutes=4,
    ),
    "a report's notification does not delay chat": Rule(
        {0: [do("go_offline"), REPORT, CHAT], 1: [do("go_online")]},
        {1: ["bob in ops", "nas in ops"]},
    ),
    "a JSON object with a priority, a source or a mention is no report": Rule(
        {
            0: FLOOD,
            1: [do("say", "nas", '{"a": 1}', headers={"priority": "3"})],
            2: [do("say", "nas", '{"b": 2}', source="camera")],
            3: [do("say", "nas", '{"for": "@me"}')],
        },
        {0: ["99+ reports in ops"], 1: ['{"a": 1}'], 2: ['{"b": 2}'], 3: ["nas in ops"]},
    ),
    "a large JSON object is a report too": Rule(
        {0: [do("say", "nas", f'{{"log": "{"x" * 20_000}"}}')] * 11}, {0: ["11 reports in ops"]}
    ),
}
REMINDERS = {
    "an urgent alert reminds less and less often, and then daily": Rule(
        {0: [LEAK]},
        {0: ["Leak"]} | dict.fromkeys([5, 15, 30, *range(HOUR, 26 * HOUR, 4 * HOUR), 49 * HOUR], STILL_OPEN),
        minutes=3 * DAY,
    ),
    "reading does not end reminders": Rule({0: [LEAK], 1: [do("read")]}, {0: ["Leak"], 5: STILL_OPEN, 15: STILL_OPEN}),
    "a lower priority never reminds": Rule({0: [do("fire", "Warm", priority=4)]}, {0: ["Warm"]}, minutes=DAY),
    "one reminder covers a room's alerts": Rule(
        {0: [do("fire", "a", "b")]},
        {0: ["a", "b"], 5: ["Still open: 2 urgent alerts in ops"]},
        minutes=10,
    ),
    "one reminder stands for all that were missed": Rule(
        {0: [LEAK], 1: [do("go_offline")], 18: [do("go_online")]},
        {0: ["Leak"], 18: STILL_OPEN},
    ),
    "the person who acknowledged is reminded daily": Rule(
        {0: [LEAK], 1: [do("reply", "me", "ack", to="Leak")]},
        {0: ["Leak"], DAY + 1: ["Still yours: Leak"], 2 * DAY + 1: ["Still yours: Leak"]},
        minutes=3 * DAY,
    ),
    "a question reminds at half time, and then expires": Rule(
        {0: [do("ask", "Deploy?", minutes=10)]},
        {0: ["Deploy?"], 5: ["Still unanswered: Deploy?"], 10: ["Expired: Deploy?"]},
    ),
    "a question that arrives late does not remind": Rule(
        {0: [do("go_offline"), do("ask", "Deploy?", minutes=10)], 7: [do("go_online")]},
        {7: ["Deploy?"], 10: ["Expired: Deploy?"]},
    ),
    "questions that claim to be resolved alerts are still questions": Rule(
        {0: [do("ask", text, minutes=30, status="resolved") for text in "abcd"]},
        {0: [*"abcd"], 15: ["Still unanswered: 4 mentions in ops"]},
    ),
    "a missed heartbeat pages": Rule(
        {0: [do("resolve", "backup", expect=600)], 12: [do("resolve", "backup", expect=600)]},
        {10: ["backup is overdue"], 12: ["Resolved: backup"]},
    ),
}
OUTCOMES = {
    "a resolution replaces its alert": Rule(
        {0: [LEAK], 1: [do("resolve", "Leak")]}, {0: ["Leak"], 1: ["Resolved: Leak"]}
    ),
    "a resolution without an alert is no news": Rule({0: [do("resolve", "Leak")]}, {}),
    "another person's acknowledgement replaces the alert": Rule(
        {0: [LEAK], 1: [do("reply", "bob", "ack", to="Leak")], 2 * DAY: [do("resolve", "Leak")]},
        {0: ["Leak"], 1: ["Acknowledged by bob: Leak"], 2 * DAY: ["Resolved: Leak"]},
        minutes=3 * DAY,
    ),
    "a phone that cannot replace gets no outcome": Rule(
        {0: [LEAK], 1: [do("reply", "bob", "ack", to="Leak")]},
        {0: ["Leak"]},
        replaces=False,
    ),
    "an own acknowledgement does not cancel an undelivered resolution": Rule(
        {
            0: [LEAK],
            1: [do("go_offline"), do("reply", "me", "ack", to="Leak"), do("resolve", "Leak")],
            2: [do("go_online")],
        },
        {0: ["Leak"], 2: ["Resolved: Leak"]},
    ),
}
SETTINGS = {
    "the level none silences everything": Rule({0: [do("set_level", "none"), LEAK, MENTION]}, {}),
    "the level mentions admits urgent alerts": Rule(
        {0: [do("set_level", "mentions"), CHAT, do("fire", "Warm", priority=4)], 1: [MENTION], 2: [LEAK]},
        {1: ["bob in ops"], 2: ["Leak"]},
        minutes=4,
    ),
    "a backup is paged after the delay": Rule(
        {0: [do("set_level", "backup"), LEAK]},
        {10: ["Not acknowledged: Leak"], 15: STILL_OPEN},
    ),
    "a backup is not paged for an acknowledged alert": Rule(
        {0: [do("set_level", "backup"), LEAK], 9: [do("reply", "bob", "ack", to="Leak")]},
        {},
    ),
    "after a snooze, only what is still open notifies": Rule(
        {0: [do("snooze", 10), CHAT, do("fire", "Leak", "Smoke")], 1: [do("resolve", "Smoke")]},
        {10: STILL_OPEN, 15: STILL_OPEN},
    ),
    "after a snooze, many open alerts are merged": Rule(
        {0: [do("snooze", 18), do("fire", *"abcd")]},
        {18: ["Still open: 4 urgent alerts in ops"]},
    ),
    "a source's snooze silences no other source": Rule(
        {0: [do("snooze", HOUR, source="camera"), do("fire", "Motion", source="camera"), LEAK]},
        {0: ["Leak"], 5: STILL_OPEN, 15: STILL_OPEN},
    ),
}
RULES = MESSAGES | REPORTS | REMINDERS | OUTCOMES | SETTINGS


@pytest.mark.parametrize("rule", RULES.values(), ids=list(RULES))
def test_rule(rule: Rule, monkeypatch: pytest.MonkeyPatch) -> None:
    simulation = Simulation(monkeypatch, replaces=rule.replaces)
    assert simulation.run(rule.events, rule.minutes) == rule.expected


@pytest.mark.parametrize("rule", RULES.values(), ids=list(RULES))
def test_restarts_neither_lose_nor_repeat_a_notification(rule: Rule, monkeypatch: pytest.MonkeyPatch) -> None:
    events = dict(rule.events)
    for minute in range(20):
        events[minute] = [do("restart"), *events.get(minute, [])]
    simulation = Simulation(monkeypatch, replaces=rule.replaces)
    assert simulation.run(events, rule.minutes) == rule.expected
