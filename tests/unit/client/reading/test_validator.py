"""Each frame validation rule, tested from the attacker's side."""

import json
from contextlib import nullcontext

import pytest

from tests.support.builders import SIGNED_AT, device, user
from tests.support.work import count_lines
from tests.unit.client.reading.scenario import SESSION, RoomScenario
from unibus._errors import FrameInvalidError, FrameReplayedError, LogForkedError, LogRolledBackError, OldEpochError
from unibus.client._reading.validator import (
    IDLE_GRACE_PERIOD,
    MAX_LIVE_FRAME_AGE,
    MAX_SESSIONS,
    REORDER_WINDOW,
    FrameValidator,
    ReplayWindow,
)
from unibus.client._state.frame_order import MAX_CLOCK_SKEW, SESSION_START, Gap, OrderTracker, detect_gap
from unibus.client._state.replay_state import MAX_HEAD_ENTRIES, ReplayState, load_replay_state
from unibus.crypto.frames import Envelope
from unibus.crypto.heads import Head
from unibus.crypto.nkeys import DeviceId
from unibus.model.bodies import RoomArchive, RoomSetRole


@pytest.fixture
def scenario() -> RoomScenario:
    return RoomScenario()


def test_writer_is_accepted(scenario: RoomScenario) -> None:
    scenario.accept(scenario.frame("ada"))
    scenario.accept(scenario.frame("bob"))


def test_duplicate_is_rejected(scenario: RoomScenario) -> None:
    frame = scenario.frame("bob")
    scenario.accept(frame)
    scenario.assert_rejected(frame, FrameReplayedError, "already delivered$")


def test_rejected_frame_does_not_consume_counter(scenario: RoomScenario) -> None:
    envelope, content = scenario.frame("bob")
    scenario.assert_rejected(
        (envelope, content._replace(room_head=Head(99, bytes(32)))), LogRolledBackError, "does not have"
    )
    scenario.accept((envelope, content))


@pytest.mark.parametrize("ahead", [1, 1000, 2**31])
def test_unknown_head_is_rejected(scenario: RoomScenario, ahead: int) -> None:
    envelope, content = scenario.frame("bob")
    room = content._replace(room_head=Head(content.room_head.sequence + ahead, bytes(32)))
    directory = content._replace(directory_head=Head(content.directory_head.sequence + ahead, bytes(32)))
    scenario.assert_rejected((envelope, room), LogRolledBackError, "bob refers to records")
    scenario.assert_rejected((envelope, directory), LogRolledBackError, "bob refers to records")


@pytest.mark.parametrize("sequence", [0, 1, 3])
def test_forked_head_is_rejected(scenario: RoomScenario, sequence: int) -> None:
    envelope, content = scenario.frame("bob")
    other = Head(sequence, bytes(32))
    scenario.assert_rejected(
        (envelope, content._replace(room_head=other)), LogForkedError, "different log of this room"
    )
    scenario.assert_rejected((envelope, content._replace(directory_head=other)), LogForkedError, "different directory")


@pytest.mark.parametrize("handle", ["rae", "dan"])
def test_non_writer_is_rejected(scenario: RoomScenario, handle: str) -> None:
    scenario.assert_rejected(scenario.frame(handle), FrameInvalidError, "could not write in this room")


def test_head_before_joining_is_rejected(scenario: RoomScenario) -> None:
    scenario.world.add(scenario.room, "dan")
    envelope, content = scenario.frame("dan")
    early = scenario.world.rooms[scenario.room].head_at(1)
    assert early is not None
    scenario.assert_rejected((envelope, content._replace(room_head=early)), FrameInvalidError, "could not write")


def test_removal_applies_once_a_frame_names_it(scenario: RoomScenario) -> None:
    before, later, much_later = (scenario.frame("bob") for _ in range(3))
    scenario.world.remove(scenario.room, "bob")
    scenario.accept(before)  # no frame has named the removal yet
    scenario.accept(scenario.frame("ada"))
    scenario.assert_rejected(later, FrameInvalidError, "bob could not write")
    scenario.world.add(scenario.room, "bob")
    scenario.assert_rejected(much_later, FrameInvalidError, "bob could not write")
    scenario.accept(scenario.frame("bob"))
    scenario.accept(scenario.frame("ada"))


@pytest.mark.parametrize("departure", ["removed", "revoked", "leaves", "reads", "archived"])
def test_timestamp_after_losing_access_is_rejected(scenario: RoomScenario, departure: str) -> None:
    """A frame that names old heads must also carry an old timestamp, which applications can check."""
    envelope, content = scenario.frame("bob")
    for delay, accepted in ((2 * MAX_CLOCK_SKEW, True), (2 * MAX_CLOCK_SKEW + 1, False)):
        world = scenario.world.fork()
        state, ada = world.rooms[scenario.room], world.signer("ada")
        match departure:
            case "removed":
                world.remove(scenario.room, "bob")
            case "revoked":
                world.revoke("bob")
            case "leaves":
                world.leave(scenario.room, "bob")
            case "reads":
                world.append(ada.sign_room_record(state, world.directory, RoomSetRole(user=user("bob"), role="reader")))
            case "archived":
                world.append(ada.sign_room_record(state, world.directory, RoomArchive()))
        dated_content = content._replace(sent_at=(SIGNED_AT + delay) * 1000)
        with nullcontext() if accepted else pytest.raises(FrameInvalidError, match="after bob lost write access"):
            FrameValidator().accept(envelope, dated_content, state, world.directory)
        if departure == "removed":  # a member who is added again may send again
            world.add(scenario.room, "bob")
            FrameValidator().accept(envelope, dated_content, state, world.directory)


def test_removed_member_at_new_head_is_rejected(scenario: RoomScenario) -> None:
    scenario.world.remove(scenario.room, "bob")
    scenario.assert_rejected(scenario.frame("bob"), FrameInvalidError, "bob could not write")


def test_rejected_frame_does_not_advance_heads(scenario: RoomScenario) -> None:
    before = scenario.frame("bob")
    scenario.world.remove(scenario.room, "bob")
    scenario.assert_rejected(scenario.frame("rae"), FrameInvalidError, "rae could not write")
    scenario.accept(before)


def test_revocation_applies_once_a_frame_names_it(scenario: RoomScenario) -> None:
    before, later = scenario.frame("bob"), scenario.frame("bob")
    scenario.world.revoke("bob")
    scenario.accept(before)
    scenario.world.rotate(scenario.room)
    scenario.accept(scenario.frame("ada"))
    scenario.assert_rejected(later, FrameInvalidError, "bob was not an active user")


def test_revoked_user_at_new_head_is_rejected(scenario: RoomScenario) -> None:
    scenario.world.revoke("bob")
    scenario.assert_rejected(scenario.frame("bob"), FrameInvalidError, "bob was not an active user")


def test_old_epoch_after_removal_is_rejected(scenario: RoomScenario) -> None:
    scenario.world.remove(scenario.room, "rae")
    envelope, content = scenario.frame("bob")
    scenario.assert_rejected((envelope._replace(epoch=1), content), OldEpochError, "epoch 1, which was not current")


def test_future_epoch_is_rejected(scenario: RoomScenario) -> None:
    envelope, content = scenario.frame("bob")
    scenario.world.rotate(scenario.room)
    scenario.assert_rejected((envelope._replace(epoch=2), content), OldEpochError, "epoch 2")


def test_key_held_by_revoked_user_is_rejected(scenario: RoomScenario) -> None:
    earlier_frame = scenario.frame("ada")
    scenario.world.revoke("bob")
    scenario.accept(earlier_frame)
    scenario.assert_rejected(scenario.frame("ada"), OldEpochError, "without first rotating")
    scenario.world.rotate(scenario.room)
    scenario.accept(scenario.frame("ada"))


def test_rejoining_does_not_invalidate_earlier_frames(scenario: RoomScenario) -> None:
    scenario.world.remove(scenario.room, "bob")
    interim_frame = scenario.frame("ada")
    scenario.world.add(scenario.room, "bob")
    scenario.accept(interim_frame)


def test_revocation_of_unknown_member_needs_no_rotation(scenario: RoomScenario) -> None:
    envelope, content = scenario.frame("bob")
    scenario.world.add(scenario.room, "dan")
    scenario.world.revoke("dan")
    scenario.accept((envelope, content._replace(directory_head=scenario.world.directory.head)))
    scenario.assert_rejected(scenario.frame("bob"), OldEpochError, "without first rotating")


@pytest.mark.parametrize("rejoined", [False, True])
def test_key_held_by_departed_member_is_rejected(scenario: RoomScenario, *, rejoined: bool) -> None:
    if rejoined:
        scenario.world.remove(scenario.room, "bob")
        scenario.world.add(scenario.room, "bob")
    earlier_frame = scenario.frame("ada")
    scenario.world.leave(scenario.room, "bob")
    scenario.accept(earlier_frame)
    scenario.assert_rejected(scenario.frame("ada"), OldEpochError, "without first rotating the room key")
    scenario.world.rotate(scenario.room)
    scenario.accept(scenario.frame("ada"))


def test_known_removal_persists(scenario: RoomScenario) -> None:
    replay_state = ReplayState()
    scenario.validator = FrameValidator(replay_state)
    delayed_frame, earlier = scenario.frame("bob"), scenario.frame("bob")
    scenario.accept(earlier, sequence=1)
    scenario.world.remove(scenario.room, "bob")
    scenario.accept(scenario.frame("ada"), sequence=2)
    scenario.validator = FrameValidator(load_replay_state(json.loads(json.dumps(replay_state.dump()))))
    scenario.assert_rejected(delayed_frame, FrameInvalidError, "bob could not write", sequence=3)
    scenario.accept(earlier, sequence=1)  # history stays readable
    scenario.accept(scenario.frame("ada"), sequence=3)


@pytest.mark.parametrize("revoked", [False, True])
def test_removal_enforced_by_idle_time_persists(scenario: RoomScenario, *, revoked: bool) -> None:
    replay_state = ReplayState()
    scenario.validator = FrameValidator(replay_state)
    earlier, in_flight, delayed_frame = (scenario.frame("bob") for _ in range(3))
    scenario.accept(earlier, sequence=1)
    scenario.validator.advance(1, rejected=False)
    if revoked:
        scenario.world.revoke("bob")
    else:
        scenario.world.remove(scenario.room, "bob")
    logs = scenario.world.rooms[scenario.room], scenario.world.directory
    assert not any(
        scenario.validator.record_idle(seconds, *logs) for seconds in (IDLE_GRACE_PERIOD, IDLE_GRACE_PERIOD - 1)
    )
    scenario.accept(in_flight, sequence=2)  # a frame restarts the grace period
    scenario.validator.advance(2, rejected=False)
    assert [
        scenario.validator.record_idle(seconds, *logs)
        for seconds in (1, IDLE_GRACE_PERIOD - 1, 1, IDLE_GRACE_PERIOD, IDLE_GRACE_PERIOD)
    ] == [
        *(False, False, True),
        *(False, False),
    ]
    scenario.validator = FrameValidator(load_replay_state(json.loads(json.dumps(replay_state.dump()))))
    for number, frame in enumerate((earlier, in_flight), 1):
        scenario.accept(frame, sequence=number)  # history stays readable
    pattern = "bob was not an active user" if revoked else "bob could not write"
    scenario.assert_rejected(delayed_frame, FrameInvalidError, pattern, sequence=3)


@pytest.mark.parametrize("ahead", [0, 1, 3])
def test_known_removal_applies_when_resuming_earlier(scenario: RoomScenario, ahead: int) -> None:
    """`ahead` is the number of frames that the previous run received but did not process."""
    scenario.validator = FrameValidator(replay_state := ReplayState())
    scenario.accept(scenario.frame("bob"), sequence=10)
    delayed_frame = scenario.frame("bob")
    scenario.world.remove(scenario.room, "bob")
    unhandled = [scenario.frame("ada") for _ in range(ahead + 2)]
    for number, frame in enumerate(unhandled, 2):
        scenario.accept(frame, sequence=10 * number)
    scenario.validator = FrameValidator(load_replay_state(json.loads(json.dumps(replay_state.dump()))))
    scenario.assert_rejected(delayed_frame, FrameInvalidError, "bob could not write", sequence=31)
    for number, frame in enumerate(unhandled[2:], 4):
        scenario.accept(frame, sequence=10 * number)


def test_idle_enforcement_survives_full_head_history(scenario: RoomScenario) -> None:
    """The server has filled the head history with entries at higher sequences."""
    scenario.validator = FrameValidator(replay_state := ReplayState(), live_after=0)
    for number in range(MAX_HEAD_ENTRIES):
        scenario.world.add_users(f"dan{number}")
        replay_state.record_heads(100 + number, 1, scenario.world.directory.head.sequence)
    scenario.validator.start(5)
    delayed_frame = scenario.frame("bob")
    scenario.world.revoke("bob")
    logs = scenario.world.rooms[scenario.room], scenario.world.directory
    assert [scenario.validator.record_idle(seconds, *logs) for seconds in (0, IDLE_GRACE_PERIOD)] == [False, True]
    scenario.assert_rejected(delayed_frame, FrameInvalidError, "bob was not an active user", sequence=6)


def test_live_frame_cannot_use_sequence_before_removal(scenario: RoomScenario) -> None:
    """The server delivers the frame that names the removal at an unreachably high sequence."""
    replay_state = ReplayState()
    scenario.validator = FrameValidator(replay_state)
    delayed_frame = scenario.frame("bob")
    scenario.world.remove(scenario.room, "bob")
    scenario.accept(scenario.frame("ada"), sequence=2**63)
    scenario.validator = FrameValidator(replay_state, live_after=replay_state.last_sequence)
    scenario.assert_rejected(delayed_frame, FrameInvalidError, "bob could not write", sequence=7)
    scenario.accept(scenario.frame("ada"), sequence=8)


def test_replay_across_runs_is_rejected(scenario: RoomScenario) -> None:
    replay_state = ReplayState()
    scenario.validator = FrameValidator(replay_state)
    frame = scenario.frame("bob")
    scenario.accept(frame, sequence=1)
    scenario.validator = FrameValidator(replay_state)
    scenario.assert_rejected(frame, FrameReplayedError, "at another position", sequence=2)
    scenario.validator = FrameValidator(replay_state, live_after=1)
    scenario.assert_rejected(frame, FrameReplayedError, "at another position", sequence=1)


def test_live_frame_must_be_recent(scenario: RoomScenario) -> None:
    now = 1_000_000
    envelope, content = scenario.frame("bob")
    oldest = content._replace(sent_at=(now - MAX_LIVE_FRAME_AGE) * 1000)
    older = content._replace(sent_at=oldest.sent_at - 1)
    scenario.validator = FrameValidator(live_after=0, now=now)
    scenario.assert_rejected((envelope, older), FrameReplayedError, "as new but sent long ago", sequence=1)
    scenario.accept((envelope, oldest), sequence=1)
    scenario.validator = FrameValidator(now=now)
    scenario.accept((envelope, older), sequence=1)  # acceptable as history


def test_signals_may_be_reordered(scenario: RoomScenario) -> None:
    signals = [scenario.frame("bob") for _ in range(100)]
    for signal in reversed(signals):
        scenario.accept(signal)
    for signal in signals:
        scenario.assert_rejected(signal, FrameReplayedError, "already delivered$")


def test_rejected_frame_is_not_persisted(scenario: RoomScenario) -> None:
    replay_state = ReplayState()
    scenario.validator = FrameValidator(replay_state)
    envelope, content = scenario.frame("bob")
    scenario.assert_rejected(
        (envelope, content._replace(room_head=Head(99, bytes(32)))), LogRolledBackError, "does not have", sequence=5
    )
    assert replay_state.dump() == ReplayState().dump()


def envelope(counter: int, session: bytes = SESSION) -> Envelope:
    return Envelope(1, device("bob"), session, counter)


def test_reordering_is_limited_to_window() -> None:
    window = ReplayWindow()
    window.record(envelope(REORDER_WINDOW))
    for counter in range(1, REORDER_WINDOW):
        window.record(envelope(counter))
    with pytest.raises(FrameReplayedError):
        window.record(envelope(0))
    for counter in range(1, REORDER_WINDOW + 1):
        with pytest.raises(FrameReplayedError):
            window.record(envelope(counter))


@pytest.mark.parametrize(
    "count", [2 * REORDER_WINDOW + 1, 4 * REORDER_WINDOW]
)  # the first case ends just after pruning
def test_duplicates_are_rejected_after_pruning(count: int) -> None:
    window = ReplayWindow()
    for counter in range(count):
        window.record(envelope(counter))
    for counter in range(count):
        with pytest.raises(FrameReplayedError):
            window.record(envelope(counter))


def test_counters_are_per_sender_and_session() -> None:
    window = ReplayWindow()
    window.record(envelope(0))
    window.record(envelope(0, bytes([1]) * 16))
    window.record(envelope(0)._replace(device=device("ada")))
    with pytest.raises(FrameReplayedError):
        window.record(envelope(0))


def test_session_flood_does_not_evict_other_senders() -> None:
    window, order = ReplayWindow(), OrderTracker()
    bob_envelope = envelope(0)
    window.record(bob_envelope)
    order.record(bob_envelope, 0, SESSION_START)
    for number in range(MAX_SESSIONS + 50):
        flood = Envelope(1, device("mallory"), number.to_bytes(16, "big"), 0)
        window.record(flood)
        order.record(flood, 0, SESSION_START)
    with pytest.raises(FrameReplayedError):
        window.record(bob_envelope)
    assert detect_gap(envelope(2), order.get_cursor(envelope(2))) == Gap(1, 0)
    assert order.evicted_senders == {device("mallory").nkey}


def test_newest_session_is_not_evicted_on_tie() -> None:
    window = ReplayWindow()
    for number in range(MAX_SESSIONS + 1):
        window.record(Envelope(1, DeviceId(f"U{number}"), SESSION, 0))
    window.record(Envelope(1, DeviceId("U0"), SESSION, 1))
    with pytest.raises(FrameReplayedError):
        window.record(Envelope(1, DeviceId("U0"), SESSION, 1))


def test_validation_cost_does_not_grow_with_room(scenario: RoomScenario) -> None:
    """Any member can start epochs and name different old heads in each frame."""
    state, directory = scenario.world.rooms[scenario.room], scenario.world.directory
    old = state.head

    def cost(back: int) -> int:
        envelope, content = scenario.frame("bob")
        directory_head = directory.head_at(directory.head.sequence - back)
        assert directory_head is not None
        frame = envelope._replace(epoch=1), content._replace(room_head=old, directory_head=directory_head)
        return count_lines(lambda: scenario.accept(frame))

    _, before = cost(0), cost(1)
    for name in ("cyd", "eve", "fay", "gil"):
        scenario.world.add_users(name)
        scenario.world.add(scenario.room, name)
        for _ in range(8):
            scenario.world.rotate(scenario.room)
    _, after = cost(0), cost(1)
    assert len(state.epochs) == 1 + 4 * 9  # adding a user whose key is newer than the epoch starts one too
    assert after <= before + 5  # logarithmic in the number of epochs


def test_replay_window_is_bounded() -> None:
    window = ReplayWindow()
    for number in range(MAX_SESSIONS + 50):
        window.record(envelope(0, number.to_bytes(16, "big")))
    for counter in range(1, 10 * REORDER_WINDOW):
        window.record(envelope(counter, (MAX_SESSIONS + 49).to_bytes(16, "big")))
    sessions = window._sessions  # noqa: SLF001 - the bound is not observable otherwise
    assert len(sessions) == MAX_SESSIONS
    entries = [sessions.get((device("bob").nkey, number.to_bytes(16, "big"))) for number in range(MAX_SESSIONS + 50)]
    assert max(len(recent) for _, recent in filter(None, entries)) <= 2 * REORDER_WINDOW + 1
