"""Comparing the stream with its checkpoint, and checking disk space."""

from pathlib import Path

import pytest

from tests.integration.server.broker.stage import Logbook
from unibus.server.broker.stream.disk import shortage
from unibus.server.broker.stream.loss import Mark, Marker, after, describe_unreadable
from unibus.server.services.interfaces import StreamState


def held(last: int, messages: int) -> StreamState:
    return StreamState(messages=messages, bytes=100 * messages, first=1 + last - messages, last=last)


@pytest.mark.parametrize(
    ("mark", "found", "lost"),
    [
        (Mark(), held(0, 0), None),
        (Mark(last=7, messages=7), held(7, 7), None),
        (Mark(last=7, messages=7), held(9, 9), None),
        (Mark(last=7, messages=None), held(7, 2), None),
        (Mark(last=7, messages=7), held(6, 6), "the store ends at sequence 6, expected at least 7"),
        (Mark(last=7, messages=None), held(0, 0), "the store ends at sequence 0, expected at least 7"),
        (Mark(last=7, messages=7), held(7, 3), "the store has 3 frames, expected 7"),
        (Mark(last=7, messages=7), held(20, 19), "the store has 19 frames, expected 20"),
        (Mark(last=0, messages=0), held(20, 5), None),
        (Mark(last=2, messages=2, lost="long ago"), held(9, 9), "long ago"),
    ],
)
def test_less_than_before_is_a_loss_until_somebody_has_dealt_with_it(
    mark: Mark, found: StreamState, lost: str | None
) -> None:
    now = after(mark, found)
    assert (now.last, now.messages) == (found.last, found.messages)
    assert (now.lost or "").removeprefix("acknowledged messages are lost: ") == (lost or "")


def test_frames_purged_during_a_snapshot_are_not_unreadable() -> None:
    before, purged_five_added_two = held(20, 20), held(22, 17)
    assert describe_unreadable(before, purged_five_added_two, held(20, 15)) is None
    assert describe_unreadable(before, purged_five_added_two, held(20, 14)) == "1 of 15 stored frames cannot be read"


def test_a_disk_that_has_space_is_no_shortage_and_one_that_is_not_there_is(tmp_path: Path) -> None:
    assert shortage(tmp_path) == ""
    assert shortage(tmp_path / "nowhere") == "cannot check the disk for messages: no such file or directory"


def test_no_frame_is_acknowledged_once_a_sequence_is_reused(tmp_path: Path) -> None:
    marker = Marker(tmp_path, Logbook().logger)
    assert [marker.acknowledge(sequence, must_exceed=4) for sequence in (5, 4, 5)] == [5, None, None]
