"""The persistent replay state rejects every replay and accepts every honest stream."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.builders import device
from tests.support.hypothesis_examples import count_examples
from tests.support.work import count_lines
from unibus._errors import FrameReplayedError
from unibus.client._state import replay_state
from unibus.client._state.replay_state import (
    COUNTER_WINDOW,
    MAX_HEAD_ENTRIES,
    MAX_RECENT_SESSIONS,
    MAX_SAVED_SEQUENCES,
    MIN_CAPACITY,
    RECENT_MINUTES,
    SESSIONS_PER_SENDER,
    ReplayState,
    load_replay_state,
)
from unibus.crypto.frames import Envelope, FrameContent
from unibus.crypto.heads import EMPTY_HEAD, Head
from unibus.errors import InvalidInputError
from unibus.model.bodies import MAX_ROOM_MEMBERS

MINUTE = 60_000  # in a frame's timestamp


@dataclass(frozen=True)
class StoredFrame:
    """One frame in the stream."""

    sender: str
    session: int
    counter: int
    sequence: int

    @property
    def envelope(self) -> Envelope:
        return Envelope(1, device(self.sender), self.session.to_bytes(16, "big"), self.counter)

    @property
    def content(self) -> FrameContent:
        return FrameContent(1_000 * self.sequence, EMPTY_HEAD, EMPTY_HEAD, (b"hello",))


def read(state: ReplayState, frames: list[StoredFrame], live_after: int | None = None) -> None:
    """Check and record `frames` as one reader."""
    for frame in frames:
        state.check(frame.envelope, frame.content.sent_at, frame.sequence, live_after)
        state.record(frame.envelope, frame.content, frame.sequence)


def round_trip(state: ReplayState) -> ReplayState:
    return load_replay_state(json.loads(json.dumps(state.dump())))


def build_stream(count: int, sessions: int = 1, sender: str = "bob") -> list[StoredFrame]:
    """Build `count` frames from sessions that take turns."""
    return [StoredFrame(sender, number % sessions, number // sessions, number + 1) for number in range(count)]


@st.composite
def honest_streams(draw: st.DrawFn) -> list[StoredFrame]:
    """Generate a random interleaving of sessions, each in counter order."""
    stream: list[tuple[str, int, int]] = []
    for session in range(draw(st.integers(1, 6))):
        counters = range(draw(st.integers(1, 3 * COUNTER_WINDOW)))
        sender = draw(st.sampled_from(["ada", "bob"]))
        indexes = sorted(draw(st.lists(st.integers(0, len(stream)), min_size=len(counters), max_size=len(counters))))
        for shift, (index, counter) in enumerate(zip(indexes, counters, strict=True)):
            stream.insert(index + shift, (sender, session, counter))
    return [StoredFrame(*frame, sequence) for sequence, frame in enumerate(stream, 1)]


@settings(max_examples=count_examples(60), deadline=None)
@given(stream=honest_streams(), data=st.data())
def test_honest_stream_is_always_accepted(stream: list[StoredFrame], data: st.DataObject) -> None:
    state = ReplayState()
    for _ in range(data.draw(st.integers(1, 4), label="runs")):
        state = round_trip(state)
        start, end = sorted(data.draw(st.tuples(*[st.integers(0, len(stream))] * 2), label="from and to"))
        live = data.draw(st.booleans(), label="news only") and start >= state.last_sequence
        read(state, stream[start:end], state.last_sequence if live else None)


@settings(max_examples=count_examples(60), deadline=None)
@given(stream=honest_streams(), data=st.data())
def test_replay_is_rejected_in_later_runs(stream: list[StoredFrame], data: st.DataObject) -> None:
    state = ReplayState()
    read(state, stream)
    old = data.draw(st.sampled_from(stream))
    sequence = data.draw(st.integers(len(stream) + 1, 2**53))
    for run in (state, round_trip(state), round_trip(round_trip(state))):
        with pytest.raises(FrameReplayedError):
            read(run, [StoredFrame(old.sender, old.session, old.counter, sequence)])
        with pytest.raises(FrameReplayedError):  # a live reader also rejects it at an old sequence
            read(
                run,
                [StoredFrame(old.sender, old.session, old.counter, data.draw(st.integers(1, len(stream))))],
                run.last_sequence,
            )


@settings(max_examples=count_examples(60), deadline=None)
@given(stream=honest_streams(), data=st.data())
def test_replay_is_rejected_when_resuming_earlier(stream: list[StoredFrame], data: st.DataObject) -> None:
    """This happens after a crash, or when another process of the same identity has read further."""
    state = ReplayState()
    read(state, stream)
    handled = len(stream) - data.draw(
        st.integers(0, min(MAX_SAVED_SEQUENCES, len(stream)) - 1), label="frames to read on"
    )
    old = data.draw(st.sampled_from(stream[:handled]))
    sequence = data.draw(st.integers(handled + 1, len(stream) + 9), label="number")
    for run in (state, round_trip(state), round_trip(round_trip(state))):
        with pytest.raises(FrameReplayedError):
            read(run, [StoredFrame(old.sender, old.session, old.counter, sequence)])
        read(run, stream[handled:])


def test_idle_session_keeps_its_sequences() -> None:
    state, rest = (
        ReplayState(),
        [StoredFrame("bob", 1, counter, 11 + counter) for counter in range(2 * MAX_SAVED_SEQUENCES)],
    )
    read(state, [StoredFrame("bob", 0, 0, 10), *rest, StoredFrame("bob", 0, 1, 999)])
    with pytest.raises(FrameReplayedError):
        read(round_trip(round_trip(state)), [StoredFrame("bob", 0, 0, 998)])


def test_sequences_may_be_reused_after_restore() -> None:
    state = ReplayState()
    read(state, build_stream(100, 2))
    stream = [*build_stream(60, 2), *(StoredFrame("bob", number % 2, 100 + number, 61 + number) for number in range(6))]
    for _ in range(2):
        state = round_trip(state)
        read(state, stream[60:])
        read(state, stream)


def test_concurrent_readers_accept_same_frames() -> None:
    state, stream = ReplayState(), build_stream(500, 3)
    live_after = state.last_sequence
    for frame in stream:
        read(state, [frame], live_after)
    for frame in stream:
        read(state, [frame], live_after)


def many_sessions() -> Iterator[StoredFrame]:
    """Yield more single-frame sessions than are kept, as from a sender that restarts for each message."""
    for number in range(2 * MIN_CAPACITY):
        yield StoredFrame("bob", number, 0, number + 1)


def test_evicted_session_is_detected_by_timestamp() -> None:
    state = ReplayState()
    read(state, list(many_sessions()))
    state = round_trip(state)
    last = state.last_sequence
    for old in many_sessions():
        envelope, sent_at = old.envelope, old.content.sent_at
        with pytest.raises(FrameReplayedError):
            state.check(envelope, sent_at, last + 1, None)
    read(state, [StoredFrame("bob", 10_000, 0, last + 1), StoredFrame("ada", 10_001, 0, last + 2)])


def test_evicted_frame_cannot_move_within_history() -> None:
    state, stream = (
        ReplayState(),
        [StoredFrame(item.sender, item.session, 0, 2 * item.sequence) for item in many_sessions()],
    )
    read(state, stream)
    state = round_trip(state)
    read(state, stream)
    for old in stream[: MIN_CAPACITY // 2]:
        with pytest.raises(FrameReplayedError):
            state.check(old.envelope, old.content.sent_at, state.last_sequence - 1, None)


def test_session_flood_does_not_evict_other_senders() -> None:
    """Dan floods the state with sessions, and one of bob's machines has a fast clock."""
    state, ahead, right, stored = (
        ReplayState(),
        *(Envelope(1, device("bob"), bytes([item]) * 16, 0) for item in range(3)),
    )
    for sequence, (envelope, sent_at) in enumerate([(ahead, 9_000), (right, 1_000), (stored, 1_000)], 1):
        state.record(envelope, FrameContent(sent_at, EMPTY_HEAD, EMPTY_HEAD, (b"",)), sequence)
    read(state, [StoredFrame("dan", 1_000 + item.session, 0, 3 + item.sequence) for item in many_sessions()])
    state = round_trip(state)
    state.check(Envelope(1, device("bob"), right.session, 1), 2_000, 10_000, None)
    with pytest.raises(FrameReplayedError, match="at another position"):
        state.check(stored, 20_000, 10_000, None)


def test_timestamp_floor_is_per_sender() -> None:
    state = ReplayState()
    read(
        state,
        [
            StoredFrame("ada", 99_999, 0, 1),
            *(StoredFrame(item.sender, item.session, 0, item.sequence + 1) for item in many_sessions()),
        ],
    )
    evicted = Envelope(1, device("mallory"), bytes(16), 0)
    for number in range(2 * MIN_CAPACITY):
        envelope = Envelope(1, device("mallory"), (2**64 + number).to_bytes(16, "big"), 0)
        state.record(envelope, FrameContent(2**60, EMPTY_HEAD, EMPTY_HEAD, (b"",)), 10_000 + number)
    ada = StoredFrame("ada", 77, 0, 20_000)
    state.check(ada.envelope, 2_000, ada.sequence, None)
    with pytest.raises(FrameReplayedError):
        state.check(evicted, 2**59, 20_001, None)


def build_fleet_stream(senders: int, rounds: int, sessions: int = 1) -> list[StoredFrame]:
    """Build the frames of senders that take turns. Each sender's sessions take turns too."""
    turns = product(range(rounds), range(sessions), range(senders))
    return [
        StoredFrame(f"machine-{sender}", session, counter, sequence)
        for sequence, (counter, session, sender) in enumerate(turns, 1)
    ]


def assert_replays_rejected(state: ReplayState, frames: list[StoredFrame]) -> None:
    """Offer each frame as a new one, to a live reader and to a reader of history."""
    for frame, live_after in product(frames, (state.last_sequence, None)):
        with pytest.raises(FrameReplayedError):
            state.check(frame.envelope, frame.content.sent_at, state.last_sequence + 100, live_after)


@pytest.mark.parametrize(("senders", "sessions"), [(300, 1), (MAX_ROOM_MEMBERS, SESSIONS_PER_SENDER)])
def test_fleet_keeps_its_sessions(senders: int, sessions: int) -> None:
    state = ReplayState()
    stream = build_fleet_stream(senders, 2, sessions)
    read(state, stream)
    state = round_trip(state)
    assert_replays_rejected(state, stream)
    assert state.dump()["floors"] == {}


def test_loading_and_merging_keep_sessions_that_fit() -> None:
    """The capacity depends on the number of senders, and bob's sessions come before the other senders are known."""
    state = ReplayState()
    read(state, [StoredFrame("bob", 0, 0, 1), *build_fleet_stream(300, 1), *many_sessions()])
    saved = json.loads(json.dumps(state.dump()))
    saved["sessions"] = {device("bob").nkey: []} | saved["sessions"]
    merged = ReplayState()
    merged.merge(load_replay_state(saved))
    assert merged.dump() == state.dump()


def count_sessions(state: ReplayState) -> dict[str, int]:
    """Return the number of saved sessions, by device."""
    return {sender: len(sessions) for sender, sessions in json.loads(json.dumps(state.dump()))["sessions"].items()}


def deliver(state: ReplayState, sender: str, session: int, sent_at: int, counter: int = 0) -> None:
    """Check and record a frame with any timestamp, as the newest in the stream."""
    envelope = Envelope(1, device(sender), session.to_bytes(16, "big"), counter)
    state.check(envelope, sent_at, state.last_sequence + 1, None)
    state.record(envelope, FrameContent(sent_at, EMPTY_HEAD, EMPTY_HEAD, (b"",)), state.last_sequence + 1)


@pytest.mark.parametrize(("devices", "kept"), [(25, 8), (210, 1)])
def test_device_flood_is_bounded_and_allows_no_replay(monkeypatch: pytest.MonkeyPatch, devices: int, kept: int) -> None:
    monkeypatch.setattr(replay_state, "MAX_ROOM_SESSIONS", 200)
    state = ReplayState()
    frames = list(product(range(devices), range(10)))
    for number, session in frames:
        deliver(state, f"device-{number}", session, sent_at=session)
    assert list(count_sessions(state).values()) == [kept] * devices
    state = round_trip(state)
    for number, session in frames:
        with pytest.raises(FrameReplayedError):
            deliver(state, f"device-{number}", session, sent_at=session)


def run_cron_jobs(state: ReplayState, machines: int, minutes: int) -> None:
    """Let each machine report once a minute, from a new process."""
    for minute, machine in product(range(minutes), range(machines)):
        deliver(state, f"machine-{machine}", minute, minute * MINUTE)


def test_fleet_that_reports_each_minute_keeps_only_its_share() -> None:
    state = ReplayState()
    run_cron_jobs(state, machines=100, minutes=9)
    assert set(count_sessions(state).values()) == {SESSIONS_PER_SENDER}


@pytest.mark.parametrize("outage_minutes", [0, 600])
def test_concurrent_programs_of_one_machine_may_arrive_in_any_order(outage_minutes: int) -> None:
    state = ReplayState()
    run_cron_jobs(state, machines=64, minutes=9)
    deliver(state, "machine-0", 99, (10 + outage_minutes) * MINUTE)
    for program in reversed(range(16)):
        deliver(state, "machine-0", 100 + program, 9 * MINUTE + program)
        state = round_trip(state)


def test_rejection_by_the_floor_names_lateness() -> None:
    state = ReplayState()
    run_cron_jobs(state, machines=64, minutes=9)
    with pytest.raises(FrameReplayedError, match="arrived too late"):
        deliver(state, "machine-0", 99, 4 * MINUTE)


@settings(max_examples=count_examples(200), deadline=None)
@given(
    frames=st.lists(
        st.tuples(st.sampled_from(["ada", "bob"]), st.integers(0, 15), st.integers(0, 7 * MINUTE), st.booleans()),
        min_size=20,
    ),
    max_recent=st.sampled_from([5, MAX_RECENT_SESSIONS]),
)
def test_late_frame_is_accepted_within_the_guarantee_and_never_twice(
    frames: list[tuple[str, int, int, bool]], max_recent: int
) -> None:
    """Two processes share a state file. Each device's share is one session, so only its recent sessions protect it."""
    state = ReplayState()
    delivered: list[tuple[str, int, int, int]] = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(replay_state, "MAX_CAPACITY", 1)
        patch.setattr(replay_state, "MAX_RECENT_SESSIONS", max_recent)
        for sender, session, sent_at, in_other_process in frames:
            counter = sum(frame[:2] == (sender, session) for frame in delivered)
            later = [frame for frame in delivered if frame[0] == sender and frame[2] >= sent_at]
            later_sessions = {frame[1] for frame in later}
            later_minutes = {frame[2] // MINUTE for frame in later}
            process = round_trip(state) if in_other_process else state
            try:
                deliver(process, sender, session, sent_at, counter)
            except FrameReplayedError:
                assert len(later_sessions) > max_recent or len(later_minutes) > RECENT_MINUTES
                continue
            state.merge(round_trip(process))
            delivered.append((sender, session, sent_at, counter))
            for frame in delivered:
                with pytest.raises(FrameReplayedError):
                    deliver(state, *frame)


def test_new_session_does_not_cost_a_visit_to_every_session() -> None:
    state = ReplayState()
    for session, machine in product(range(MAX_RECENT_SESSIONS), range(100)):
        deliver(state, f"machine-{machine}", session, sent_at=session)
    assert count_lines(lambda: deliver(state, "machine-0", 999, sent_at=999)) < 100 * MAX_RECENT_SESSIONS / 4


def test_returning_session_rejects_its_forgotten_frames() -> None:
    state = ReplayState()
    stream = [*many_sessions(), StoredFrame("bob", 0, 1, 10_000)]
    read(state, stream)
    assert_replays_rejected(round_trip(state), stream)
    read(state, stream)


def test_partly_reread_session_rejects_its_forgotten_frames() -> None:
    state = ReplayState()
    stream = build_stream(10)
    state.raise_floor(device("bob").nkey, stream[-1].content.sent_at, 10)
    state.mark_contiguous(0, 10)
    read(state, stream[:3])
    assert_replays_rejected(round_trip(state), stream)
    new = StoredFrame("bob", 0, 10, 11)
    assert state.get_cursor(new.envelope, new.sequence) is None  # the forgotten frames are not missing
    read(state, [new, *stream])


def test_floor_allows_honest_frames_of_tracked_session() -> None:
    state = ReplayState()
    state.raise_floor(device("bob").nkey, 5_000, 5)
    delayed, delivered, after_clock_step = (StoredFrame("bob", 0, counter, 6 + counter) for counter in range(3))
    read(state, [delivered])
    for frame in (delayed, after_clock_step):
        state.check(frame.envelope, 4_000, frame.sequence, None)


@settings(max_examples=count_examples(100), deadline=None)
@given(
    turns=st.lists(st.tuples(st.sampled_from(["ada", "bob", "dan"]), st.integers(0, 2)), min_size=12), data=st.data()
)
def test_eviction_allows_honest_frames_and_no_replay(turns: list[tuple[str, int]], data: st.DataObject) -> None:
    stream = [StoredFrame(*turn, turns[:index].count(turn), index + 1) for index, turn in enumerate(turns)]
    state = ReplayState()
    delivered: list[StoredFrame] = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(replay_state, "MAX_ROOM_SESSIONS", data.draw(st.integers(1, 6), label="capacity"))
        for _ in range(4):
            run = round_trip(state) if data.draw(st.booleans(), label="knows earlier runs") else ReplayState()
            start, end = sorted(data.draw(st.tuples(*[st.integers(0, len(stream))] * 2), label="from and to"))
            read(run, stream[start:end])
            delivered += stream[start:end]
            state.merge(round_trip(run))
            assert_replays_rejected(state, delivered)


def test_state_size_is_bounded() -> None:
    state = ReplayState()
    read(state, list(many_sessions()))
    read(state, [StoredFrame("bob", 0, counter, 10_000 + counter) for counter in range(1, 10 * COUNTER_WINDOW)])
    assert len(json.dumps(state.dump())) < 100 * MIN_CAPACITY
    for number in range(2 * MAX_HEAD_ENTRIES):
        head = Head(number, bytes(32))
        state.record(Envelope(1, device("bob"), bytes(16), 999), FrameContent(0, head, head, (b"",)), 20_000 + number)
    read(
        state,
        [
            StoredFrame("ada", sequence % MIN_CAPACITY, sequence // MIN_CAPACITY, 30_000 + sequence)
            for sequence in range(5_000)
        ],
    )
    assert len(json.dumps(state.dump())) < 150 * MIN_CAPACITY


def test_eviction_cost_does_not_grow_with_frames() -> None:
    """Any member can force an eviction with each frame by starting a new session."""

    def cost(frames_per_session: int) -> int:
        state = ReplayState()
        read(state, build_stream(MIN_CAPACITY * frames_per_session, MIN_CAPACITY))
        flood = [StoredFrame("bob", MIN_CAPACITY + number, 0, 100_000 + number) for number in range(20)]
        return count_lines(lambda: read(state, flood))

    assert cost(COUNTER_WINDOW) <= cost(1) < 20 * 10 * MIN_CAPACITY


def test_heads_are_independent_of_read_order() -> None:
    state = ReplayState()
    for sequence, room, directory in [(50, 5, 7), (20, 3, 2), (30, 2, 7), (60, 4, 8), (10, 1, 1)]:
        content = FrameContent(0, Head(room, bytes(32)), Head(directory, bytes(32)), (b"",))
        state.record(Envelope(1, device("ada"), bytes(16), sequence), content, sequence)
        state = round_trip(state)
    expected = {10: (0, 0), 11: (1, 1), 20: (1, 1), 21: (3, 2), 31: (3, 7), 50: (3, 7), 51: (5, 7), 61: (5, 8)}
    assert {sequence: state.heads(sequence) for sequence in expected} == expected
    assert state.heads() == (5, 8)


def test_merge_combines_processes() -> None:
    first, second, stream = ReplayState(), ReplayState(), build_stream(200, 2)
    read(first, stream[:120])
    read(second, stream[80:])
    first.merge(round_trip(second))
    assert first.last_sequence == 200
    for old in stream:
        with pytest.raises(FrameReplayedError):
            read(first, [StoredFrame(old.sender, old.session, old.counter, 201)])
    read(round_trip(first), stream)


VALID_STATE = {"last": [1, 2, 3], "contiguous": [0, 1], "heads": [], "floors": {}, "sessions": {}}


@pytest.mark.parametrize(
    "content",
    [
        None,
        [],
        {},
        {"last": [1, 2, 3], "floors": {}, "sessions": {}},
        {**VALID_STATE, "floors": {"U": 1}},
        {**VALID_STATE, "last": [1, 2]},
        {**VALID_STATE, "last": [1, 2, "3"]},
        {**VALID_STATE, "last": [1, 2, -3]},
        {**VALID_STATE, "last": [1, 2, True]},
        {**VALID_STATE, "floors": {"U": None}},
        {**VALID_STATE, "sessions": {"U": 1}},
        {**VALID_STATE, "sessions": {"U": [["A", 1, 1, 1, 1]]}},
        {**VALID_STATE, "sessions": {"U": [["AAAAAAAAAAAAAAAAAAAAAA", 1, 1, 1]]}},
        {**VALID_STATE, "sessions": {"U": [["AAAAAAAAAAAAAAAAAAAAAA", 1, 1, 1, 1.5]]}},
        {**VALID_STATE, "sessions": {"U": [["AAAAAAAAAAAAAAAAAAAAAA", 1, 1, 1, 1, "0"]]}},
        {**VALID_STATE, "floors": {"U": [1]}},
        {**VALID_STATE, "heads": [[1, 2]]},
        {**VALID_STATE, "contiguous": 1},
    ],
    ids=str,
)
def test_malformed_state_is_rejected(content: object) -> None:
    assert load_replay_state(VALID_STATE).last_sequence == 1
    with pytest.raises(InvalidInputError):
        load_replay_state(content)
