"""Checks `questions.json` and `alerts.json` against the library."""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from tests.vectors.test_vectors import Case, cases, load
from unibus import Message, OpenItems, Position, Question
from unibus.client._checkpoint import Checkpoint
from unibus.client.messages import FrameInfo, closing_of, encode_message, status_of
from unibus.crypto.encoding import dump_json
from unibus.crypto.frames import Envelope, MessageWithHeaders
from unibus.crypto.nkeys import DeviceId
from unibus.model.headers import split_headers


@dataclass
class Logs:
    """What a room's logs say about a conversation."""

    writers: list[str] = field(default_factory=list)
    revoked: list[str] = field(default_factory=list)
    deleted: list[str] = field(default_factory=list)
    former_members: list[str] = field(default_factory=list)

    def may_write(self, user_id: str) -> bool:
        return user_id in self.writers

    def may_read(self, user_id: str) -> bool:
        return user_id not in self.former_members

    def _is_revoked(self, device: DeviceId) -> bool:
        return device.nkey in self.revoked

    def _is_deleted(self, _sender_id: str, message_id: str) -> bool:
        return message_id in self.deleted


def at(seconds: int) -> datetime:
    return datetime.fromtimestamp(seconds, UTC)


def read(case: Case, room: Any = None) -> Message:
    fields = dump_json(case["fields"])
    block, payload = split_headers(MessageWithHeaders(len(fields).to_bytes(2) + fields + case["payload"].encode()))
    sent_at = at(case.get("sent_at", load("questions.json", "sent_at")))
    checkpoint = Checkpoint(1, case.get("stored_at", int(sent_at.timestamp())) * 10**6)
    envelope = Envelope(1, DeviceId(case.get("device", "")), b"", 0)
    frame = FrameInfo(case.get("id", "").removesuffix("-0"), envelope, checkpoint)
    return Message("", case.get("sender", ""), "", payload, sent_at, Position(1, 0), block, frame, room)


def to_question(value: Case) -> Question:
    return Question(
        value["text"], tuple(value["choices"]), tuple(value["approvers"]), at(value["deadline"]), value.get("block")
    )


@cases("questions.json", "encodings")
def test_encodings(case: Case) -> None:
    payload = to_question(case["question"])._encode()  # noqa: SLF001 - what is sent
    assert encode_message(payload).hex() == case["message_hex"]


@cases("questions.json", "questions")
def test_questions(case: Case) -> None:
    assert read(case).question == (case["question"] and to_question(case["question"]))


@cases("questions.json", "blocks")
def test_blocks(case: Case) -> None:
    assert read(case).question == (case["question"] and to_question(case["question"]))


@cases("questions.json", "closings")
def test_closings(case: Case) -> None:
    closing = closing_of(read(case | {"payload": ""}))
    assert (closing and closing.model_dump()) == case["closing"]


@cases("questions.json", "sources")
def test_sources(case: Case) -> None:
    assert read(case | {"payload": ""}).source == case["source"]


@cases("questions.json", "replies")
def test_replies(case: Case) -> None:
    assert Question("Which?", tuple(case["choices"]), (), at(0)).match(case["payload"]) == case["value"]


@cases("questions.json", "conversations")
def test_conversations(case: Case) -> None:
    logs = Logs()
    items = OpenItems(logs.may_write)
    for message in case["messages"]:
        items.add(read(message, logs))
    logs.writers, logs.revoked, logs.deleted = case["writers"], case["revoked"], case["deleted"]
    (state,) = items.questions.values()
    assert (state.status(at(case["now"])), state.answer and state.answer.id) == (case["status"], case["answer"])


@cases("alerts.json", "statuses")
def test_statuses(case: Case) -> None:
    assert status_of(read(case | {"payload": ""})) == case["status"]


@cases("alerts.json", "conversations")
def test_alerts(case: Case) -> None:
    logs = Logs(revoked=load("alerts.json", "revoked"), former_members=case.get("former_members", []))
    items = OpenItems(logs.may_write)
    for message in case["messages"]:
        items.add(read(message, logs))
    states = [state for state in items.alerts.values() if state.is_open]
    found = [(it.first, it.changed, it.message, it.acknowledgement) for it in states]
    names = "first", "change", "latest", "acknowledgement"
    assert [{name: it and it.id for name, it in zip(names, parts, strict=True)} for parts in found] == case["open"]


@cases("alerts.json", "deadlines")
def test_deadlines(case: Case) -> None:
    logs = Logs(revoked=load("alerts.json", "revoked"))
    items = OpenItems(logs.may_write)
    for message in case["messages"]:
        items.add(read(message, logs))
    items.advance(at(case["now"]))
    found = [
        {
            "latest": state.message.id,
            "news_at": state.news_at.timestamp(),
            "unacknowledged_since": state.unacknowledged_since and state.unacknowledged_since.timestamp(),
            "overdue": state.overdue,
            "flapping": state.flapping,
        }
        for state in items.alerts.values()
        if state.is_open
    ]
    assert found == case["open"]
