"""`OpenItems` follows a room's questions within its limits, whatever members put in their headers."""

from datetime import UTC, datetime, timedelta
from itertools import count

import pytest

from tests.support.builders import identity
from unibus import Message, OpenItems
from unibus.client._attention.items import MAX_PER_SENDER, MAX_PER_SOURCE
from unibus.client.messages import FrameInfo, Position, closing_of
from unibus.crypto.nkeys import DeviceId
from unibus.model.headers import add_headers, split_headers

NOW = datetime(2030, 1, 1, tzinfo=UTC)
LATER = NOW + timedelta(hours=1)
BOB = identity("bob").device.nkey
QUESTION = {"choices": ["approve", "deny"], "approvers": [BOB], "deadline": int(LATER.timestamp())}
_numbers = count(1)


class Timeline:
    """A room in which everyone may write."""

    def __init__(self) -> None:
        self.items, self.deleted = OpenItems(self.may_write), set[str]()

    def may_write(self, _user_id: str, /) -> bool:
        return True

    def may_read(self, _user_id: str, /) -> bool:
        return True

    def _is_revoked(self, _device: DeviceId) -> bool:
        return False

    def _is_deleted(self, _sender_id: str, message_id: str) -> bool:
        return message_id in self.deleted

    def add(self, sender: str, text: str = "Deploy?", **members: object) -> Message:
        number, (block, data) = next(_numbers), split_headers(add_headers(members, text.encode()))
        frame = FrameInfo(f"{number:040x}")
        message = Message("room", sender, sender, data, NOW, Position(number, 0), block, frame, self)  # type: ignore[arg-type]
        self.items.add(message)
        return message


def test_states() -> None:
    room = Timeline()
    question = room.add("ada", question=QUESTION).id
    state = room.items.questions[question]
    assert (state.status(NOW), state.status(LATER), state.answer) == ("open", "expired", None)
    room.deleted.add(room.add(BOB, "deny", reply_to=question).id)
    assert state.status(NOW) == "open"
    answer, _ = [room.add(BOB, text, reply_to=question) for text in ("Approve.", "approve")]
    assert (state.status(NOW), state.status(LATER), state.answer) == ("answered", "expired", answer)
    room.add("ada", reply_to=question, closing={"status": "answered", "answer": answer.id})
    room.add("ada", reply_to=question, closing={"status": "withdrawn"})
    assert (state.status(LATER), state.answer) == ("decided", answer)
    room.deleted.add(question)
    assert state.status(NOW) == "withdrawn"


@pytest.mark.parametrize(("claim", "status"), [("expired",) * 2, ("withdrawn",) * 2, ("answered", "withdrawn")])
def test_closing_without_an_answer(claim: str, status: str) -> None:
    room = Timeline()
    question = room.add("ada", question=QUESTION).id
    room.add(BOB, "approve", reply_to=question)
    room.add("ada", reply_to=question, closing={"status": claim})
    state = room.items.questions[question]
    assert (state.status(NOW), state.answer) == (status, None)


def test_flood_hides_only_its_own_questions_and_closed_ones_first() -> None:
    room = Timeline()
    kept = {room.add("ada", question=QUESTION).id, room.add("gateway", question=QUESTION, source="quiet").id}
    oldest, closed, *_ = [room.add("gateway", question=QUESTION).id for _ in range(MAX_PER_SOURCE)]
    room.add("gateway", reply_to=closed, closing={"status": "withdrawn"})
    room.add("gateway", question=QUESTION)
    assert (oldest in room.items.questions, closed in room.items.questions) == (True, False)
    for number in range(MAX_PER_SENDER):
        room.add("gateway", question=QUESTION, source=f"token {number % 10}")
    assert len(room.items.questions) == MAX_PER_SENDER + 1
    assert kept <= room.items.questions.keys()


@pytest.mark.parametrize("junk", ["", "a\n", -1, 2**53 - 1, True, [], [[]], ["a"], ["a", "A"], {}, {"a": None}])
def test_bad_contents_make_a_plain_message(junk: object) -> None:
    room = Timeline()
    message = room.add("eve", question=junk, closing=junk, source=junk)
    assert (message.question, closing_of(message), message.source) == (None, None, "")
    assert closing_of(room.add("eve", closing={"status": junk})) is None
    assert closing_of(room.add("eve", closing={"status": "answered", "answer": junk})) is None
    for name in QUESTION.keys() - ({"choices"} if junk == [] else set()):  # no choices ask for a free answer
        room.add("eve", question=QUESTION | {name: junk})
    assert room.items.questions == {}


@pytest.mark.parametrize("text", ["", f"Restart?{' ' * 1700}And drop?", "Restart?" + "\n" * 22 + "And drop?"], ids=len)
def test_text_that_cannot_be_seen_as_a_whole_is_no_question(text: str) -> None:
    assert Timeline().add("eve", text, question=QUESTION).question is None
