"""A check's messages list the times in their text."""

import re
from datetime import UTC, datetime

import pytest

from unibus import Alert
from unibus.apps._sources.check_state import Check, Outage, Problem
from unibus.apps._sources.checks import build_notice, build_outage_note
from unibus.model.alerts import TIMES_HEADER, read_times

NOW = 1_800_000_000.5
OUTAGE = Outage(start=NOW - 7200, end=NOW - 3600)
CHECK = Check(source="backup", room_id="room", ping_at=NOW - 9000)
OVERDUE = Problem(kind="overdue", since=NOW, result_at=NOW, outage=OUTAGE)


@pytest.mark.parametrize(
    "alert",
    [
        build_outage_note(OUTAGE),
        build_notice(OVERDUE, CHECK, None, "", NOW),
        build_notice(OVERDUE, CHECK.replace(ping_at=0), None, "", NOW),
    ],
)
def test_each_written_time_is_listed(alert: Alert) -> None:
    listed = [f"{datetime.fromtimestamp(at, UTC).astimezone():%Y-%m-%d %H:%M}" for at in read_times(alert.headers)]
    assert listed
    assert listed == re.findall(r"\d{4}-\d\d-\d\d \d\d:\d\d", alert.text)


def test_times_in_a_jobs_output_are_not_listed() -> None:
    failure = Problem(kind="failed", since=NOW, result_at=NOW)
    alert = build_notice(failure, CHECK, None, "down since 2026-01-31 09:00 UTC", NOW)
    assert TIMES_HEADER not in alert.headers


@pytest.mark.parametrize("value", ["", "soon", "1,", "-1", "1.5", "²", "9" * 12, ",".join("1" * 9)])
def test_invalid_header_lists_no_times(value: str) -> None:
    assert read_times({TIMES_HEADER: value}) == []
