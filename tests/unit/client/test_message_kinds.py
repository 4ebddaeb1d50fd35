"""Messages with a `kind`, and queue events from later versions."""

from datetime import UTC, datetime

import pytest

from unibus.client._queues.events import ClaimedJob, Retry, Snapshot, encode_event, parse_event
from unibus.client.messages import FrameInfo, Message, iter_frame_messages, queue_of
from unibus.crypto.encoding import dump_json
from unibus.model.headers import add_headers

JOB = "0" * 40 + "-0"


def read(*data: bytes, queue_events: bool = False) -> list[Message]:
    now = datetime.now(UTC)
    return list(iter_frame_messages("room", "U", "ada", now, FrameInfo(), data, 0, queue_events=queue_events))


@pytest.mark.parametrize(
    ("queue_events", "expected"), [(False, {0: None, 3: None}), (True, {0: None, 2: "q", 3: None})]
)
def test_unknown_kinds_are_skipped(queue_events: bool, expected: dict[int, str | None]) -> None:
    edit, no_kind = add_headers({"kind": "edit", "queue": "q"}, b"/deploy"), add_headers({"queue": "q"}, b"plain")
    messages = read(b"/deploy", edit, encode_event("q", Retry()), no_kind, queue_events=queue_events)
    assert {message.position.offset: queue_of(message) for message in messages} == expected


@pytest.mark.parametrize(
    ("payload", "expected"),
    [
        (dump_json({"type": "retry", "jobs": [JOB], "reason": {"a": 1.5}}), Retry(jobs=(JOB,))),
        (
            dump_json({"type": "checkpoint", "active": [{"id": JOB, "place": [1, 0], "host": "a"}]}),
            Snapshot(active=(ClaimedJob(JOB, (1, 0)),)),
        ),
        (b'{"type":"pause"}', None),
        (b'{"type":"retry","a":1,"a":2}', None),
    ],
    ids=["unknown member", "nested unknown member", "unknown type", "duplicate member"],
)
def test_queue_events_tolerate_additions(payload: bytes, expected: object) -> None:
    (message,) = read(add_headers({"kind": "queue", "queue": "q"}, payload), queue_events=True)
    assert parse_event(message) == expected
