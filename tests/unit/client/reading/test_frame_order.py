"""Detection of missing and reordered frames, without false positives."""

import json

import pytest

from tests.support.builders import device
from tests.unit.client.reading.scenario import RoomScenario
from unibus.client._reading.validator import FrameValidator
from unibus.client._state.frame_order import (
    MAX_CLOCK_SKEW,
    MAX_SESSIONS,
    SESSION_START,
    Gap,
    OrderTracker,
    SessionCursor,
    detect_gap,
    is_explained_by_retention,
)
from unibus.client._state.replay_state import ReplayState, load_replay_state
from unibus.crypto.frames import Envelope, FrameContent
from unibus.model.bodies import RoomRetention


def frame(counter: int, session: int = 0) -> Envelope:
    return Envelope(1, device("ada"), session.to_bytes(16, "big"), counter)


def find_anomalies(
    *frames: Envelope, initial_cursor: SessionCursor | None = SESSION_START
) -> list[tuple[int, int, bool]]:
    """Return (counter, frames missing before it, out of order) for each anomalous frame."""
    order, anomalies = OrderTracker(), []
    for envelope in frames:
        cursor = order.get_cursor(envelope) or initial_cursor
        missing = detect_gap(envelope, cursor)
        late = order.record(envelope, 0, cursor)
        if missing or late:
            anomalies.append((envelope.counter, missing.frames if missing else 0, late))
    return anomalies


@pytest.mark.parametrize(
    ("frames", "anomalies"),
    [
        ([frame(0), frame(1), frame(2)], []),
        ([frame(0), frame(2)], [(2, 1, False)]),
        ([frame(0), frame(5), frame(6)], [(5, 4, False)]),
        ([frame(1)], [(1, 1, False)]),
        ([frame(2), frame(0), frame(1)], [(2, 2, False), (0, 0, True), (1, 0, True)]),
        ([frame(0), frame(2), frame(1), frame(3)], [(2, 1, False), (1, 0, True)]),
        ([frame(0, session=1), frame(0, session=2), frame(1, session=1), frame(1, session=2)], []),
        ([frame(2**32 - 1)], [(2**32 - 1, 2**32 - 1, False)]),
    ],
)
def test_anomalies_when_reading_from_start(frames: list[Envelope], anomalies: list[tuple[int, int, bool]]) -> None:
    assert find_anomalies(*frames) == anomalies


def test_first_frame_of_unknown_session_is_not_a_gap() -> None:
    assert find_anomalies(frame(7), frame(8), initial_cursor=None) == []
    assert find_anomalies(frame(7), frame(9), initial_cursor=None) == [(9, 1, False)]
    assert find_anomalies(frame(7), frame(6), initial_cursor=None) == [(6, 0, True)]


def test_gap_is_reported_once() -> None:
    assert find_anomalies(frame(0), frame(2), frame(3), frame(4)) == [(2, 1, False)]


def test_eviction_is_recorded() -> None:
    order = OrderTracker()
    for session in range(MAX_SESSIONS):
        order.record(frame(0, session=session), 0, SESSION_START)
    before = order.evicted_senders.copy()
    order.record(frame(0, session=MAX_SESSIONS), 0, SESSION_START)
    assert (before, order.evicted_senders) == (set(), {device("ada").nkey})
    assert order.get_cursor(frame(1)) is None


NOW = 1_000_000.0


@pytest.mark.parametrize(
    ("retentions", "age", "expected"),
    [
        ([], None, False),
        ([RoomRetention(seconds=None, bytes=None)], 10_000, False),
        ([RoomRetention(seconds=3600)], 3600 - MAX_CLOCK_SKEW - 10, False),
        ([RoomRetention(seconds=3600)], 3600, True),
        ([RoomRetention(seconds=3600), RoomRetention(seconds=7200), RoomRetention()], 3600, True),  # past limits count
        ([RoomRetention(seconds=3600)], None, True),
        ([RoomRetention(bytes=2**16)], 1, True),
    ],
)
def test_retention_explains_gap(retentions: list[RoomRetention], age: int | None, expected: bool) -> None:
    missing = Gap(1, None if age is None else int((NOW - age) * 1000))
    assert is_explained_by_retention(missing, retentions, NOW) is expected


def round_trip(replay_state: ReplayState) -> ReplayState:
    return load_replay_state(json.loads(json.dumps(replay_state.dump())))


@pytest.fixture(scope="module")
def scenario() -> RoomScenario:
    return RoomScenario()


def read_gaps(
    scenario: RoomScenario, replay_state: ReplayState, after: int, *frames: tuple[int, Envelope]
) -> list[tuple[int, int]]:
    """Simulate a run that resumes after a sequence, and return its gaps as (sequence, size)."""
    validator, anomalies = FrameValidator(replay_state), []
    validator.start(after)
    room, directory = scenario.world.rooms[scenario.room], scenario.world.directory
    content = FrameContent(0, room.head, directory.head, (b"",))
    for sequence, envelope in frames:
        missing = validator.find_gap(envelope, sequence)
        if missing is not None:
            anomalies.append((sequence, missing.frames))
        validator.accept(envelope, content, room, directory, sequence)
        validator.advance(sequence, rejected=False)
    return anomalies


def test_gap_between_runs_is_reported(scenario: RoomScenario) -> None:
    replay_state = ReplayState()
    assert read_gaps(scenario, replay_state, 0, (1, frame(0)), (2, frame(1))) == []
    for after in (1, 2):
        assert read_gaps(scenario, round_trip(replay_state), after, (9, frame(2))) == []
        assert read_gaps(scenario, round_trip(replay_state), after, (9, frame(4))) == [(9, 2)]
        assert read_gaps(scenario, round_trip(replay_state), after, (9, frame(1, session=5))) == [(9, 1)], (
            "another session begins with 0"
        )


def test_skipped_range_is_not_a_gap(scenario: RoomScenario) -> None:
    replay_state = ReplayState()
    read_gaps(scenario, replay_state, 0, (1, frame(0)), (2, frame(1)))
    assert read_gaps(scenario, round_trip(replay_state), 5, (9, frame(4)), (10, frame(3, session=5))) == []
    assert read_gaps(scenario, round_trip(replay_state), 5, (9, frame(4)), (10, frame(6))) == [(10, 1)]
    read_gaps(scenario, replay_state, 5, (9, frame(4)))
    assert read_gaps(scenario, round_trip(replay_state), 9, (10, frame(5)), (11, frame(7))) == [(11, 1)]


def test_history_can_be_reread_from_any_position(scenario: RoomScenario) -> None:
    replay_state = ReplayState()
    stream = [(sequence, frame(sequence - 1)) for sequence in range(1, 20)]
    read_gaps(scenario, replay_state, 0, *stream)
    for after in range(19):
        assert read_gaps(scenario, round_trip(replay_state), after, *stream[after:]) == []
    assert read_gaps(scenario, round_trip(replay_state), 0, *stream[1:]) == [(2, 1)], (
        "a frame omitted on rereading is missing"
    )


def test_merged_ranges_detect_gaps(scenario: RoomScenario) -> None:
    first, second = ReplayState(), ReplayState()
    stream = [(sequence, frame(sequence - 1)) for sequence in range(1, 20)]
    read_gaps(scenario, first, 0, *stream[:10])
    read_gaps(scenario, second, 5, *stream[5:15])
    first.merge(round_trip(second))
    assert read_gaps(scenario, round_trip(first), 15, *stream[15:]) == []
    assert read_gaps(scenario, round_trip(first), 15, *stream[16:]) == [(17, 1)]


def test_rejected_frame_is_not_missing_in_next_run(scenario: RoomScenario) -> None:
    replay_state = ReplayState()
    read_gaps(scenario, replay_state, 0, (1, frame(0, session=5)), (2, frame(0)))
    validator = FrameValidator(replay_state)
    validator.start(1)
    validator.advance(3, rejected=True)
    assert validator.find_gap(frame(2), 4) is None
    validator.advance(4, rejected=False)
    assert read_gaps(scenario, round_trip(replay_state), 4, (5, frame(2)), (6, frame(4))) == [(6, 1)]


def test_evicted_session_is_not_a_gap(scenario: RoomScenario) -> None:
    validator = FrameValidator()
    validator.start(0)
    room, directory = scenario.world.rooms[scenario.room], scenario.world.directory
    for session in range(MAX_SESSIONS + 1):
        validator.accept(frame(0, session=session), FrameContent(0, room.head, directory.head, (b"",)), room, directory)
    validator.advance(1, rejected=True)
    assert validator.find_gap(frame(1), 2) is None
