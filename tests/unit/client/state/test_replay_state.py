"""The persistent replay state rejects every replay and accepts every honest stream."""

import json
import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.builders import user
from unibus.client._state.replay_state import HEADS_KEPT, PLACES_KEPT, SESSIONS_KEPT, WINDOW, ReplayState, load_seen
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import Content, Envelope
from unibus.crypto.heads import EMPTY, Head
from unibus.errors import FrameReplayedError, InvalidInputError


@dataclass(frozen=True)
class Shown:
    """One frame in the stream."""

    sender: str
    session: int
    counter: int
    at: int

    @property
    def envelope(self) -> Envelope:
        return Envelope(1, user(self.sender), self.session.to_bytes(16, "big"), self.counter)

    @property
    def content(self) -> Content:
        return Content(1_000 * self.at, EMPTY, EMPTY, (b"hello",))


def read(seen: ReplayState, frames: list[Shown], begun: int | None = None) -> None:
    """Check and record `frames` as one reader."""
    for frame in frames:
        seen.check(frame.envelope, frame.content.sent_at, frame.at, begun)
        seen.note(frame.envelope, frame.content, frame.at)


def again(seen: ReplayState) -> ReplayState:
    return load_seen(json.loads(json.dumps(seen.dump())))


def talk(count: int, sessions: int = 1, sender: str = "bob") -> list[Shown]:
    """Build `count` frames from sessions that take turns."""
    return [Shown(sender, number % sessions, number // sessions, number + 1) for number in range(count)]


@st.composite
def honest(draw: st.DrawFn) -> list[Shown]:
    """Generate a random interleaving of sessions, each in counter order."""
    stream: list[tuple[str, int, int]] = []
    for session in range(draw(st.integers(1, 6))):
        mine = range(draw(st.integers(1, 3 * WINDOW)))
        sender = draw(st.sampled_from(["ada", "bob"]))
        places = sorted(draw(st.lists(st.integers(0, len(stream)), min_size=len(mine), max_size=len(mine))))
        for shift, (place, counter) in enumerate(zip(places, mine, strict=True)):
            stream.insert(place + shift, (sender, session, counter))
    return [Shown(*frame, at) for at, frame in enumerate(stream, 1)]


@settings(max_examples=60, deadline=None)
@given(stream=honest(), data=st.data())
def test_nothing_honest_is_refused_however_often_and_from_wherever_it_is_read(
    stream: list[Shown], data: st.DataObject
) -> None:
    seen = ReplayState()
    for _ in range(data.draw(st.integers(1, 4), "runs")):
        seen = again(seen)
        start, end = sorted(data.draw(st.tuples(*[st.integers(0, len(stream))] * 2), "from and to"))
        news = data.draw(st.booleans(), "news only") and start >= seen.last
        read(seen, stream[start:end], seen.last if news else None)


@settings(max_examples=60, deadline=None)
@given(stream=honest(), data=st.data())
def test_nothing_that_was_shown_passes_for_new_in_any_later_run(stream: list[Shown], data: st.DataObject) -> None:
    seen = ReplayState()
    read(seen, stream)
    old = data.draw(st.sampled_from(stream))
    at = data.draw(st.integers(len(stream) + 1, 2**53))
    for run in (seen, again(seen), again(again(seen))):
        with pytest.raises(FrameReplayedError):
            read(run, [Shown(old.sender, old.session, old.counter, at)])
        with pytest.raises(FrameReplayedError):  # a live reader also rejects it at an old sequence
            read(run, [Shown(old.sender, old.session, old.counter, data.draw(st.integers(1, len(stream))))], run.last)


@settings(max_examples=60, deadline=None)
@given(stream=honest(), data=st.data())
def test_nor_to_who_reads_on_from_before_the_end(stream: list[Shown], data: st.DataObject) -> None:
    """This happens after a crash, or when another process of the same identity has read further."""
    seen = ReplayState()
    read(seen, stream)
    handled = len(stream) - data.draw(st.integers(0, min(PLACES_KEPT, len(stream)) - 1), "frames to read on")
    old = data.draw(st.sampled_from(stream[:handled]))
    at = data.draw(st.integers(handled + 1, len(stream) + 9), "number")
    for run in (seen, again(seen), again(again(seen))):
        with pytest.raises(FrameReplayedError):
            read(run, [Shown(old.sender, old.session, old.counter, at)])
        read(run, stream[handled:])


def test_where_a_session_stands_that_was_long_silent_is_known() -> None:
    seen, rest = ReplayState(), [Shown("bob", 1, counter, 11 + counter) for counter in range(2 * PLACES_KEPT)]
    read(seen, [Shown("bob", 0, 0, 10), *rest, Shown("bob", 0, 1, 999)])
    with pytest.raises(FrameReplayedError):
        read(again(again(seen)), [Shown("bob", 0, 0, 998)])


def test_after_a_restore_numbers_are_given_anew() -> None:
    seen = ReplayState()
    read(seen, talk(100, 2))
    stream = [*talk(60, 2), *(Shown("bob", number % 2, 100 + number, 61 + number) for number in range(6))]
    for _ in range(2):
        seen = again(seen)
        read(seen, stream[60:])
        read(seen, stream)


def test_two_readers_of_one_run_get_the_same() -> None:
    seen, stream = ReplayState(), talk(500, 3)
    begun = seen.last
    for frame in stream:
        read(seen, [frame], begun)
    for frame in stream:
        read(seen, [frame], begun)


def many() -> Iterator[Shown]:
    """Yield more single-frame sessions than are kept, as from a sender that restarts for each message."""
    for number in range(2 * SESSIONS_KEPT):
        yield Shown("bob", number, 0, number + 1)


def test_a_frame_of_a_session_that_was_forgotten_is_known_by_its_age() -> None:
    seen = ReplayState()
    read(seen, list(many()))
    seen = again(seen)
    last = seen.last
    for old in many():
        envelope, sent_at = old.envelope, old.content.sent_at
        with pytest.raises(FrameReplayedError):
            seen.check(envelope, sent_at, last + 1, None)
    read(seen, [Shown("bob", 10_000, 0, last + 1), Shown("ada", 10_001, 0, last + 2)])


def test_nor_does_it_pass_for_one_that_was_read_later() -> None:
    seen, stream = ReplayState(), [Shown(each.sender, each.session, 0, 2 * each.at) for each in many()]
    read(seen, stream)
    seen = again(seen)
    read(seen, stream)
    for old in stream[: SESSIONS_KEPT // 2]:
        with pytest.raises(FrameReplayedError):
            seen.check(old.envelope, old.content.sent_at, seen.last - 1, None)


def test_nobody_has_anothers_sessions_forgotten() -> None:
    """Dan floods the state with sessions, and one of bob's machines has a fast clock."""
    seen, ahead, right, stored = ReplayState(), *(Envelope(1, user("bob"), bytes([each]) * 16, 0) for each in range(3))
    for at, (envelope, sent_at) in enumerate([(ahead, 9_000), (right, 1_000), (stored, 1_000)], 1):
        seen.note(envelope, Content(sent_at, EMPTY, EMPTY, (b"",)), at)
    read(seen, [Shown("dan", 1_000 + each.session, 0, 3 + each.at) for each in many()])
    seen = again(seen)
    seen.check(Envelope(1, user("bob"), right.session, 1), 2_000, 10_000, None)
    with pytest.raises(FrameReplayedError, match="at another position"):
        seen.check(stored, 20_000, 10_000, None)


def test_who_begins_many_sessions_makes_nobody_elses_new_frames_old() -> None:
    seen = ReplayState()
    read(seen, [Shown("ada", 99_999, 0, 1), *(Shown(each.sender, each.session, 0, each.at + 1) for each in many())])
    far = Envelope(1, user("mallory"), bytes(16), 0)
    for number in range(2 * SESSIONS_KEPT):
        envelope = Envelope(1, user("mallory"), (2**64 + number).to_bytes(16, "big"), 0)
        seen.note(envelope, Content(2**60, EMPTY, EMPTY, (b"",)), 10_000 + number)
    ada = Shown("ada", 77, 0, 20_000)
    seen.check(ada.envelope, 2_000, ada.at, None)
    with pytest.raises(FrameReplayedError):
        seen.check(far, 2**59, 20_001, None)


def test_what_is_remembered_is_bounded() -> None:
    seen = ReplayState()
    read(seen, list(many()))
    read(seen, [Shown("bob", 0, counter, 10_000 + counter) for counter in range(1, 10 * WINDOW)])
    assert len(json.dumps(seen.dump())) < 100 * SESSIONS_KEPT
    for number in range(2 * HEADS_KEPT):
        head = Head(number, bytes(32))
        seen.note(Envelope(1, user("bob"), bytes(16), 999), Content(0, head, head, (b"",)), 20_000 + number)
    read(seen, [Shown("ada", at % SESSIONS_KEPT, at // SESSIONS_KEPT, 30_000 + at) for at in range(5_000)])
    assert len(json.dumps(seen.dump())) < 150 * SESSIONS_KEPT


def test_nobody_keeps_others_busy_by_beginning_sessions() -> None:
    """Eviction must not scan every frame. The limit is on CPU time, so machine load does not affect it."""
    seen = ReplayState()
    read(seen, talk(SESSIONS_KEPT * WINDOW, SESSIONS_KEPT))
    began = time.process_time()
    read(seen, [Shown("bob", SESSIONS_KEPT + number, 0, 100_000 + number) for number in range(200)])
    assert time.process_time() - began < 4


def test_when_newer_heads_were_named_is_known_however_it_was_read() -> None:
    seen = ReplayState()
    for at, room, directory in [(50, 5, 7), (20, 3, 2), (30, 2, 7), (60, 4, 8), (10, 1, 1)]:
        content = Content(0, Head(room, bytes(32)), Head(directory, bytes(32)), (b"",))
        seen.note(Envelope(1, user("ada"), bytes(16), at), content, at)
        seen = again(seen)
    known = {10: (0, 0), 11: (1, 1), 20: (1, 1), 21: (3, 2), 31: (3, 7), 50: (3, 7), 51: (5, 7), 61: (5, 8)}
    assert {at: seen.heads(at) for at in known} == known
    assert seen.heads() == (5, 8)


def test_what_was_written_before_places_were_is_read() -> None:
    bob, old = user("bob"), [b64u(bytes(16)), 2, 30, 1_002, 0b111]
    seen = load_seen({"last": [40, 6, 5], "whole": [0, 40], "floors": {bob: 900}, "sessions": {bob: [old]}})
    assert (seen.last, seen.heads(), seen.heads(40)) == (40, (6, 5), (0, 0))
    read(seen, [Shown("bob", 0, counter, 10 * counter + 10) for counter in range(3)])
    for replayed in (Shown("bob", 0, 1, 31), Shown("bob", 0, 2, 41)):
        with pytest.raises(FrameReplayedError):
            read(seen, [replayed])
    forgotten = Envelope(1, bob, bytes([7]) * 16, 0)
    seen.check(forgotten, 900, 40, None)
    with pytest.raises(FrameReplayedError):
        seen.check(forgotten, 900, 41, None)


def test_what_two_processes_were_shown_is_known_to_both() -> None:
    one, two, stream = ReplayState(), ReplayState(), talk(200, 2)
    read(one, stream[:120])
    read(two, stream[80:])
    one.merge(again(two))
    assert one.last == 200
    for old in stream:
        with pytest.raises(FrameReplayedError):
            read(one, [Shown(old.sender, old.session, old.counter, 201)])
    read(again(one), stream)


@pytest.mark.parametrize(
    "content",
    [
        None,
        [],
        {},
        {"last": [1, 2], "floors": {}, "sessions": {}},
        {"last": [1, 2, "3"], "floors": {}, "sessions": {}},
        {"last": [1, 2, -3], "floors": {}, "sessions": {}},
        {"last": [1, 2, True], "floors": {}, "sessions": {}},
        {"last": [1, 2, 3], "floors": {"U": None}, "sessions": {}},
        {"last": [1, 2, 3], "floors": {}, "sessions": {"U": 1}},
        {"last": [1, 2, 3], "floors": {}, "sessions": {"U": [["A", 1, 1, 1, 1]]}},
        {"last": [1, 2, 3], "floors": {}, "sessions": {"U": [["AAAAAAAAAAAAAAAAAAAAAA", 1, 1, 1]]}},
        {"last": [1, 2, 3], "floors": {}, "sessions": {"U": [["AAAAAAAAAAAAAAAAAAAAAA", 1, 1, 1, 1.5]]}},
        {"last": [1, 2, 3], "floors": {}, "sessions": {"U": [["AAAAAAAAAAAAAAAAAAAAAA", 1, 1, 1, 1, "0"]]}},
        {"last": [1, 2, 3], "floors": {"U": [1]}, "sessions": {}},
        {"last": [1, 2, 3], "floors": {}, "sessions": {}, "heads": [[1, 2]]},
        {"last": [1, 2, 3], "floors": {}, "sessions": {}, "whole": 1},
    ],
    ids=str,
)
def test_what_is_damaged_is_nothing_remembered(content: object) -> None:
    with pytest.raises(InvalidInputError):
        load_seen(content)
