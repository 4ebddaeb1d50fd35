"""Each frame validation rule, tested from the attacker's side."""

import json
import sys
from collections.abc import Callable
from contextlib import nullcontext
from types import FrameType
from typing import Any

import pytest

from tests.support.builders import AT, user
from tests.unit.client.reading.scenario import SESSION, RoomScenario
from unibus.client._reading.validator import LATELY, QUIET, REORDER, SESSIONS_KEPT, FrameValidator, Replays
from unibus.client._state.frame_order import CLOCKS, NOT_BEGUN, Gap, Order, gap
from unibus.client._state.replay_state import HEADS_KEPT, ReplayState, load_seen
from unibus.crypto.frames import Envelope
from unibus.crypto.heads import Head
from unibus.errors import (
    FrameInvalidError,
    FrameReplayedError,
    LogForkedError,
    LogRolledBackError,
    OldEpochError,
)
from unibus.model.bodies import RoomArchive, RoomSetRole


@pytest.fixture
def scene() -> RoomScenario:
    return RoomScenario()


def test_who_may_write_is_believed(scene: RoomScenario) -> None:
    scene.accept(scene.frame("ada"))
    scene.accept(scene.frame("bob"))


def test_a_frame_is_believed_once(scene: RoomScenario) -> None:
    frame = scene.frame("bob")
    scene.accept(frame)
    scene.assert_rejected(frame, FrameReplayedError, "already delivered$")


def test_a_refused_frame_does_not_use_up_its_number(scene: RoomScenario) -> None:
    envelope, content = scene.frame("bob")
    scene.assert_rejected(
        (envelope, content._replace(room_head=Head(99, bytes(32)))), LogRolledBackError, "does not have"
    )
    scene.accept((envelope, content))


@pytest.mark.parametrize("ahead", [1, 1000, 2**31])
def test_who_names_records_that_are_not_shown_here(scene: RoomScenario, ahead: int) -> None:
    envelope, content = scene.frame("bob")
    room = content._replace(room_head=Head(content.room_head.sequence + ahead, bytes(32)))
    directory = content._replace(directory_head=Head(content.directory_head.sequence + ahead, bytes(32)))
    scene.assert_rejected((envelope, room), LogRolledBackError, "bob refers to records")
    scene.assert_rejected((envelope, directory), LogRolledBackError, "bob refers to records")


@pytest.mark.parametrize("sequence", [0, 1, 3])
def test_who_was_shown_another_log(scene: RoomScenario, sequence: int) -> None:
    envelope, content = scene.frame("bob")
    other = Head(sequence, bytes(32))
    scene.assert_rejected((envelope, content._replace(room_head=other)), LogForkedError, "different log of this room")
    scene.assert_rejected((envelope, content._replace(directory_head=other)), LogForkedError, "different directory")


@pytest.mark.parametrize("who", ["rae", "dan", "stranger"])
def test_who_may_not_write(scene: RoomScenario, who: str) -> None:
    scene.assert_rejected(scene.frame(who), FrameInvalidError, "could not write in this room")


def test_who_names_a_head_from_before_they_joined(scene: RoomScenario) -> None:
    scene.world.add(scene.room, "dan")
    envelope, content = scene.frame("dan")
    early = scene.world.rooms[scene.room].head_at(1)
    assert early is not None
    scene.assert_rejected((envelope, content._replace(room_head=early)), FrameInvalidError, "could not write")


def test_a_removed_member_is_heard_until_their_removal_is_known_and_not_again(scene: RoomScenario) -> None:
    before, later, much_later = (scene.frame("bob") for _ in range(3))
    scene.world.remove(scene.room, "bob")
    scene.accept(before)  # no frame has named the removal yet
    scene.accept(scene.frame("ada"))
    scene.assert_rejected(later, FrameInvalidError, "bob could not write")
    scene.world.add(scene.room, "bob")
    scene.assert_rejected(much_later, FrameInvalidError, "bob could not write")
    scene.accept(scene.frame("bob"))
    scene.accept(scene.frame("ada"))


@pytest.mark.parametrize("how", ["removed", "revoked", "leaves", "reads", "archived"])
def test_who_has_gone_dates_back_with_the_time_of_then_or_is_refused(scene: RoomScenario, how: str) -> None:
    """A frame that names old heads must also carry an old timestamp, which applications can check."""
    envelope, content = scene.frame("bob")
    for late, believed in ((2 * CLOCKS, True), (2 * CLOCKS + 1, False)):
        world = scene.world.split()
        state, ada = world.rooms[scene.room], world.signer("ada")
        match how:
            case "removed":
                world.remove(scene.room, "bob")
            case "revoked":
                world.revoke("bob")
            case "leaves":
                world.leave(scene.room, "bob")
            case "reads":
                world.take(ada.in_room(state, world.directory, RoomSetRole(user=user("bob"), role="reader")))
            case "archived":
                world.take(ada.in_room(state, world.directory, RoomArchive()))
        sent = content._replace(sent_at=(AT + late) * 1000)
        with nullcontext() if believed else pytest.raises(FrameInvalidError, match="after bob lost write access"):
            FrameValidator().accept(envelope, sent, state, world.directory)
        if how == "removed":  # a member who is added again may send again
            world.add(scene.room, "bob")
            FrameValidator().accept(envelope, sent, state, world.directory)


def test_a_removed_member_under_the_new_head_is_refused(scene: RoomScenario) -> None:
    scene.world.remove(scene.room, "bob")
    scene.assert_rejected(scene.frame("bob"), FrameInvalidError, "bob could not write")


def test_a_refused_frame_makes_nothing_known(scene: RoomScenario) -> None:
    before = scene.frame("bob")
    scene.world.remove(scene.room, "bob")
    scene.assert_rejected(scene.frame("rae"), FrameInvalidError, "rae could not write")
    scene.accept(before)


def test_a_revoked_user_is_not_heard_once_the_revocation_is_known(scene: RoomScenario) -> None:
    before, later = scene.frame("bob"), scene.frame("bob")
    scene.world.revoke("bob")
    scene.accept(before)
    scene.world.rotate(scene.room)
    scene.accept(scene.frame("ada"))
    scene.assert_rejected(later, FrameInvalidError, "bob was not an active user")


def test_a_revoked_user_who_names_their_own_revocation(scene: RoomScenario) -> None:
    scene.world.revoke("bob")
    scene.assert_rejected(scene.frame("bob"), FrameInvalidError, "bob was not an active user")


def test_who_knows_of_a_removal_and_goes_on_under_the_old_key(scene: RoomScenario) -> None:
    scene.world.remove(scene.room, "rae")
    envelope, content = scene.frame("bob")
    scene.assert_rejected((envelope._replace(epoch=1), content), OldEpochError, "epoch 1, which was not current")


def test_who_uses_an_epoch_before_it_began(scene: RoomScenario) -> None:
    envelope, content = scene.frame("bob")
    scene.world.rotate(scene.room)
    scene.assert_rejected((envelope._replace(epoch=2), content), OldEpochError, "epoch 2")


def test_who_knows_of_a_revocation_and_uses_a_key_that_the_revoked_user_holds(scene: RoomScenario) -> None:
    unknowing = scene.frame("ada")
    scene.world.revoke("bob")
    scene.accept(unknowing)
    scene.assert_rejected(scene.frame("ada"), OldEpochError, "knowingly")
    scene.world.rotate(scene.room)
    scene.accept(scene.frame("ada"))


def test_who_came_back_later_does_not_spoil_what_was_said_without_them(scene: RoomScenario) -> None:
    scene.world.remove(scene.room, "bob")
    meanwhile = scene.frame("ada")
    scene.world.add(scene.room, "bob")
    scene.accept(meanwhile)


def test_who_has_not_heard_of_a_newcomer_is_heard_though_they_know_of_that_ones_revocation(scene: RoomScenario) -> None:
    envelope, content = scene.frame("bob")
    scene.world.add(scene.room, "dan")
    scene.world.revoke("dan")
    scene.accept((envelope, content._replace(directory_head=scene.world.directory.head)))
    scene.assert_rejected(scene.frame("bob"), OldEpochError, "knowingly")


@pytest.mark.parametrize("came_back", [False, True])
def test_who_knows_that_somebody_left_and_uses_a_key_that_they_hold(scene: RoomScenario, *, came_back: bool) -> None:
    if came_back:
        scene.world.remove(scene.room, "bob")
        scene.world.add(scene.room, "bob")
    unknowing = scene.frame("ada")
    scene.world.leave(scene.room, "bob")
    scene.accept(unknowing)
    scene.assert_rejected(scene.frame("ada"), OldEpochError, "knowingly used a key")
    scene.world.rotate(scene.room)
    scene.accept(scene.frame("ada"))


def test_what_one_run_knew_of_a_removal_the_next_one_knows(scene: RoomScenario) -> None:
    seen = ReplayState()
    scene.validator = FrameValidator(seen)
    kept_back, earlier = scene.frame("bob"), scene.frame("bob")
    scene.accept(earlier, sequence=1)
    scene.world.remove(scene.room, "bob")
    scene.accept(scene.frame("ada"), sequence=2)
    scene.validator = FrameValidator(load_seen(json.loads(json.dumps(seen.dump()))))
    scene.assert_rejected(kept_back, FrameInvalidError, "bob could not write", sequence=3)
    scene.accept(earlier, sequence=1)  # history stays readable
    scene.accept(scene.frame("ada"), sequence=3)


@pytest.mark.parametrize("revoked", [False, True])
def test_what_was_known_for_long_while_nobody_spoke_the_next_run_knows_too(
    scene: RoomScenario, *, revoked: bool
) -> None:
    seen = ReplayState()
    scene.validator = FrameValidator(seen)
    earlier, on_its_way, kept_back = (scene.frame("bob") for _ in range(3))
    scene.accept(earlier, sequence=1)
    scene.validator.passed(1, refused=False)
    if revoked:
        scene.world.revoke("bob")
    else:
        scene.world.remove(scene.room, "bob")
    known = scene.world.rooms[scene.room], scene.world.directory
    assert not any(scene.validator.waited(seconds, *known) for seconds in (QUIET, QUIET - 1))
    scene.accept(on_its_way, sequence=2)  # a frame restarts the grace period
    scene.validator.passed(2, refused=False)
    assert [scene.validator.waited(seconds, *known) for seconds in (1, QUIET - 1, 1, QUIET, QUIET)] == [
        *(False, False, True),
        *(False, False),
    ]
    scene.validator = FrameValidator(load_seen(json.loads(json.dumps(seen.dump()))))
    for number, frame in enumerate((earlier, on_its_way), 1):
        scene.accept(frame, sequence=number)  # history stays readable
    words = "bob was not an active user" if revoked else "bob could not write"
    scene.assert_rejected(kept_back, FrameInvalidError, words, sequence=3)


@pytest.mark.parametrize("ahead", [0, 1, 3])
def test_nor_does_it_forget_that_when_it_reads_on_from_before_the_end(scene: RoomScenario, ahead: int) -> None:
    """`ahead` is the number of frames that the previous run received but did not process."""
    scene.validator = FrameValidator(seen := ReplayState())
    scene.accept(scene.frame("bob"), sequence=10)
    kept_back = scene.frame("bob")
    scene.world.remove(scene.room, "bob")
    unhandled = [scene.frame("ada") for _ in range(ahead + 2)]
    for number, frame in enumerate(unhandled, 2):
        scene.accept(frame, sequence=10 * number)
    scene.validator = FrameValidator(load_seen(json.loads(json.dumps(seen.dump()))))
    scene.assert_rejected(kept_back, FrameInvalidError, "bob could not write", sequence=31)
    for number, frame in enumerate(unhandled[2:], 4):
        scene.accept(frame, sequence=10 * number)


def test_what_was_known_for_long_counts_under_low_numbers_too(scene: RoomScenario) -> None:
    """The server has filled the head history with entries at higher sequences."""
    scene.validator = FrameValidator(seen := ReplayState(), begun=0)
    for number in range(HEADS_KEPT):
        scene.world.rename("dan", f"dan{number}")
        seen.learn(100 + number, 1, scene.world.directory.head.sequence)
    scene.validator.begin(5)
    kept_back = scene.frame("bob")
    scene.world.revoke("bob")
    known = scene.world.rooms[scene.room], scene.world.directory
    assert [scene.validator.waited(seconds, *known) for seconds in (0, QUIET)] == [False, True]
    scene.assert_rejected(kept_back, FrameInvalidError, "bob was not an active user", sequence=6)


def test_what_is_new_cannot_be_given_a_number_from_before_a_removal_became_known(scene: RoomScenario) -> None:
    """The server delivers the frame that names the removal at an unreachably high sequence."""
    seen = ReplayState()
    scene.validator = FrameValidator(seen)
    kept_back = scene.frame("bob")
    scene.world.remove(scene.room, "bob")
    scene.accept(scene.frame("ada"), sequence=2**63)
    scene.validator = FrameValidator(seen, begun=seen.last)
    scene.assert_rejected(kept_back, FrameInvalidError, "bob could not write", sequence=7)
    scene.accept(scene.frame("ada"), sequence=8)


def test_what_one_run_was_shown_is_not_shown_to_the_next_elsewhere(scene: RoomScenario) -> None:
    seen = ReplayState()
    scene.validator = FrameValidator(seen)
    frame = scene.frame("bob")
    scene.accept(frame, sequence=1)
    scene.validator = FrameValidator(seen)
    scene.assert_rejected(frame, FrameReplayedError, "at another position", sequence=2)
    scene.validator = FrameValidator(seen, begun=1)
    scene.assert_rejected(frame, FrameReplayedError, "at another position", sequence=1)


def test_what_is_shown_as_new_was_sent_lately(scene: RoomScenario) -> None:
    now = 1_000_000
    envelope, content = scene.frame("bob")
    oldest = content._replace(sent_at=(now - LATELY) * 1000)
    older = content._replace(sent_at=oldest.sent_at - 1)
    scene.validator = FrameValidator(begun=0, now=now)
    scene.assert_rejected((envelope, older), FrameReplayedError, "as new but sent long ago", sequence=1)
    scene.accept((envelope, oldest), sequence=1)
    scene.validator = FrameValidator(now=now)
    scene.accept((envelope, older), sequence=1)  # acceptable as history


def test_what_is_not_stored_comes_in_any_order(scene: RoomScenario) -> None:
    signals = [scene.frame("bob") for _ in range(100)]
    for signal in reversed(signals):
        scene.accept(signal)
    for signal in signals:
        scene.assert_rejected(signal, FrameReplayedError, "already delivered$")


def test_a_refused_frame_is_not_remembered(scene: RoomScenario) -> None:
    seen = ReplayState()
    scene.validator = FrameValidator(seen)
    envelope, content = scene.frame("bob")
    scene.assert_rejected(
        (envelope, content._replace(room_head=Head(99, bytes(32)))), LogRolledBackError, "does not have", sequence=5
    )
    assert seen.dump() == ReplayState().dump()


def envelope(counter: int, session: bytes = SESSION) -> Envelope:
    return Envelope(1, user("bob"), session, counter)


def test_frames_may_overtake_each_other_within_the_window() -> None:
    replays = Replays()
    replays.admit(envelope(REORDER))
    for counter in range(1, REORDER):
        replays.admit(envelope(counter))
    with pytest.raises(FrameReplayedError):
        replays.admit(envelope(0))
    for counter in range(1, REORDER + 1):
        with pytest.raises(FrameReplayedError):
            replays.admit(envelope(counter))


@pytest.mark.parametrize("count", [2 * REORDER + 1, 4 * REORDER])  # the first case ends just after pruning
def test_no_number_comes_back_however_far_the_session_went(count: int) -> None:
    replays = Replays()
    for counter in range(count):
        replays.admit(envelope(counter))
    for counter in range(count):
        with pytest.raises(FrameReplayedError):
            replays.admit(envelope(counter))


def test_sessions_and_senders_count_for_themselves() -> None:
    replays = Replays()
    replays.admit(envelope(0))
    replays.admit(envelope(0, bytes([1]) * 16))
    replays.admit(envelope(0)._replace(sender=user("ada")))
    with pytest.raises(FrameReplayedError):
        replays.admit(envelope(0))


def test_nobody_has_anothers_session_forgotten() -> None:
    replays, order = Replays(), Order()
    bobs = envelope(0)
    replays.admit(bobs)
    order.meet(bobs, 0, NOT_BEGUN)
    for number in range(SESSIONS_KEPT + 50):
        flood = Envelope(1, user("mallory"), number.to_bytes(16, "big"), 0)
        replays.admit(flood)
        order.meet(flood, 0, NOT_BEGUN)
    with pytest.raises(FrameReplayedError):
        replays.admit(bobs)
    assert gap(envelope(2), order.track(envelope(2))) == Gap(1, 0)
    assert order.forgot == {user("mallory")}


def test_who_speaks_is_not_forgotten_for_it_where_all_have_one_session() -> None:
    replays = Replays()
    for number in range(SESSIONS_KEPT + 1):
        replays.admit(Envelope(1, f"U{number}", SESSION, 0))
    replays.admit(Envelope(1, "U0", SESSION, 1))
    with pytest.raises(FrameReplayedError):
        replays.admit(Envelope(1, "U0", SESSION, 1))


def lines(call: Callable[[], None]) -> int:
    """Count the lines of Python that `call` executes."""
    count, before = 0, sys.gettrace()

    def trace(_frame: FrameType, event: str, _arg: Any) -> Any:
        nonlocal count
        count += event == "line"
        return trace

    sys.settrace(trace)
    try:
        call()
    finally:
        sys.settrace(before)
    return count


def test_what_a_frame_costs_grows_neither_with_the_epochs_nor_with_the_members(scene: RoomScenario) -> None:
    """Any member can start epochs and name different old heads in each frame."""
    state, directory = scene.world.rooms[scene.room], scene.world.directory
    old = state.head

    def cost(back: int) -> int:
        envelope, content = scene.frame("bob")
        known = directory.head_at(directory.head.sequence - back)
        assert known is not None
        frame = envelope._replace(epoch=1), content._replace(room_head=old, directory_head=known)
        return lines(lambda: scene.accept(frame))

    _, before = cost(0), cost(1)
    for name in ("cyd", "eve", "fay", "gil"):
        scene.world.admit(name)
        scene.world.add(scene.room, name)
        for _ in range(8):
            scene.world.rotate(scene.room)
    _, after = cost(0), cost(1)
    assert len(state.epochs) == 33
    assert after <= before + 5  # logarithmic in the number of epochs


def test_memory_is_bounded_in_sessions_and_in_frames() -> None:
    replays = Replays()
    for number in range(SESSIONS_KEPT + 50):
        replays.admit(envelope(0, number.to_bytes(16, "big")))
    for counter in range(1, 10 * REORDER):
        replays.admit(envelope(counter, (SESSIONS_KEPT + 49).to_bytes(16, "big")))
    sessions = replays._sessions  # noqa: SLF001 - the bound is not observable otherwise
    assert len(sessions) == SESSIONS_KEPT
    kept = [sessions.get((user("bob"), number.to_bytes(16, "big"))) for number in range(SESSIONS_KEPT + 50)]
    assert max(len(recent) for _, recent in filter(None, kept)) <= 2 * REORDER + 1
