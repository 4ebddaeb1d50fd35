"""A reader's place across deliveries, restores and rollbacks."""

from datetime import UTC, datetime

import pytest

from unibus.client._checkpoint import Checkpoint, Watermark
from unibus.client._reading.cursor import (
    LOSS_REPORTED,
    RESTORED,
    ROLLED_BACK,
    DeliveryReply,
    Opening,
    ReadCursor,
    RewindRange,
    Start,
)
from unibus.client._reading.delivery import DeliveredFrame, Idle
from unibus.client.messages import START, Bookmark, Position
from unibus.errors import FrameMissingError, VerificationError
from unibus.model.numbering import Numbering

NO_FRAME = {"checkpoint": {"frame": 0, "stored_at": 0}}


def reply(start: int, *, last: int | None = None, stored_at: int | None = None, restored: int = 0) -> DeliveryReply:
    return DeliveryReply(start, Numbering(((5, restored),) if restored else ()), last, stored_at, 0)


def frame(sequence: int, pending: int = 0) -> DeliveredFrame:
    return DeliveredFrame(sequence=sequence, subject="", data=b"", stored_at=0, pending=pending)


@pytest.mark.parametrize(
    ("since", "fields"),
    [
        (None, {"after": None, **NO_FRAME}),
        (START, {"after": 0, **NO_FRAME}),
        (Bookmark(Position(7, 2), Checkpoint(7, 70)), {"after": 6, "checkpoint": {"frame": 7, "stored_at": 70}}),
        (datetime.fromtimestamp(2, UTC), {"after": None, "time": 2000, **NO_FRAME}),
        (RewindRange(9, 3, 100, 9), {"after": 9, "rewind": {"frames": 3, "bytes": 100}}),
    ],
)
def test_first_request(since: Position | Bookmark | datetime | RewindRange | None, fields: dict[str, object]) -> None:
    assert ReadCursor(since, follow=True).request() == fields
    assert ReadCursor(since, follow=False).request() == fields | {"last": True}


def test_reopens_after_the_last_frame_without_a_new_start() -> None:
    cursor = ReadCursor(RewindRange(9, 3, 100, 9), follow=True)
    assert cursor.open(reply(4)) == Opening(Start(Bookmark(Position(5, -1)), 4), [])
    cursor.step(frame(6))
    cursor.step(Idle(8))
    assert cursor.request() == {"after": 6}
    assert cursor.open(reply(6)) == Opening(None, [])
    assert [cursor.is_beyond_range(sequence) for sequence in (9, 10)] == [False, True]


def test_bookmark_passes_a_frame_that_was_read_in_part() -> None:
    saved = Bookmark(Position(7, 2), Checkpoint(7, 70, 1))
    cursor = ReadCursor(saved, follow=True)
    bookmarks = [cursor.bookmark]
    cursor.open(reply(6))
    bookmarks.append(cursor.bookmark)
    cursor.advance(7, 70, 1)
    assert [*bookmarks, cursor.bookmark] == [None, saved, Bookmark(Position(8, -1), saved.checkpoint)]
    assert (cursor.first_offset(7), cursor.first_offset(8)) == (3, 0)


def test_lagging_node_changes_nothing() -> None:
    cursor = ReadCursor(Position(7, 2), follow=False)
    with pytest.raises(FrameMissingError, match="ends at frame 3, before 6"):
        cursor.open(reply(3, last=3))
    assert cursor.open(reply(6, last=9)).start == Start(Bookmark(Position(7, 2)), 6)
    assert [cursor.is_at_end(sequence) for sequence in (6, 9)] == [False, True]


def test_server_must_rewind() -> None:
    with pytest.raises(VerificationError, match="did not rewind"):
        ReadCursor(RewindRange(9, 3, 100, 9), follow=False).open(reply(9))


def test_rollback_starts_again() -> None:
    cursor = ReadCursor(Bookmark(Position(7, 2), Checkpoint(7, 70)), follow=False)
    cursor.open(reply(6, last=20))
    cursor.advance(9, 90, 1000)
    cursor.step(frame(9, pending=5))
    bookmark = Bookmark(Position(4, -1), Checkpoint(3, 30, 1000, Watermark(9, 1000)))
    assert cursor.open(reply(3, last=8, stored_at=30)) == Opening(Start(bookmark, 6), [(4, ROLLED_BACK)])
    assert (cursor.bookmark, cursor.request()["after"], cursor.first_offset(7)) == (bookmark, 3, 0)
    assert cursor.is_at_end(8)


def test_first_checkpoint_is_not_a_rollback() -> None:
    opening = ReadCursor(None, follow=True).open(reply(3, stored_at=30))
    assert opening == Opening(Start(Bookmark(Position(4, -1), Checkpoint(3, 30)), 3), [])


@pytest.mark.parametrize(
    ("since", "start", "losses"),
    [(Position(4, 0), 3, [(101, RESTORED)]), (Position(102, 0), 101, []), (START, 0, []), (None, 3, [])],
)
def test_restore_ahead_is_reported_once(since: Position | None, start: int, losses: list[tuple[int, str]]) -> None:
    cursor = ReadCursor(since, follow=True)
    assert cursor.open(reply(start, restored=100)).losses == losses
    assert cursor.open(reply(start, restored=100)).losses == []
    assert cursor.open(reply(start, restored=200)).losses == [(201, RESTORED)]


@pytest.mark.parametrize(("lost_until", "later_losses"), [(4, []), (100, []), (107, [(108, LOSS_REPORTED)])])
def test_restore_covers_only_earlier_losses(lost_until: int, later_losses: list[tuple[int, str]]) -> None:
    opening = ReadCursor(Position(4, 0), follow=True).open(reply(3, restored=100)._replace(lost_until=lost_until))
    assert opening.losses == [(101, RESTORED), *later_losses]


@pytest.mark.parametrize(
    ("last", "events"),
    [
        (None, [frame(1, pending=1), frame(2, pending=5)]),  # later frames do not keep the reader going
        (3, [frame(1), Idle(2), frame(3)]),  # a lagging replica reports the end too early
        (None, [frame(1, pending=4), Idle(1)]),
    ],
)
@pytest.mark.parametrize("follow", [False, True])
def test_stops_after_the_stored_frames(last: int | None, events: list[DeliveredFrame | Idle], *, follow: bool) -> None:
    cursor = ReadCursor(START, follow=follow)
    cursor.open(reply(0, last=last))
    assert [cursor.step(event) for event in events] == [False] * (len(events) - 1) + [not follow]
