"""Comparing the stream with its checkpoint, and checking disk space."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock, patch

import pytest

from tests.support.broker.harness import LogRecorder
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.disk import describe_space_problem
from unibus.server.broker.stream.loss import (
    CHECKPOINT_FILE,
    LossDetector,
    StreamCheckpoint,
    describe_unreadable,
    next_checkpoint,
    read_checkpoint,
)
from unibus.server.services.interfaces import StreamState


def stream_state(last: int, messages: int) -> StreamState:
    return StreamState(messages=messages, bytes=100 * messages, first=1 + last - messages, last=last)


@pytest.mark.parametrize(
    ("checkpoint", "state", "lost"),
    [
        (StreamCheckpoint(), stream_state(0, 0), None),
        (StreamCheckpoint(last=7, messages=7), stream_state(7, 7), None),
        (StreamCheckpoint(last=7, messages=7), stream_state(9, 9), None),
        (StreamCheckpoint(last=7, messages=None), stream_state(7, 2), None),
        (StreamCheckpoint(last=7, messages=7), stream_state(6, 6), "the store ends at sequence 6, expected at least 7"),
        (
            StreamCheckpoint(last=7, messages=None),
            stream_state(0, 0),
            "the store ends at sequence 0, expected at least 7",
        ),
        (StreamCheckpoint(last=7, messages=7), stream_state(7, 3), "the store has 3 frames, expected 7"),
        (StreamCheckpoint(last=7, messages=7), stream_state(20, 19), "the store has 19 frames, expected 20"),
        (StreamCheckpoint(last=0, messages=0), stream_state(20, 5), None),
        (StreamCheckpoint(last=2, messages=2, lost="long ago"), stream_state(9, 9), "long ago"),
    ],
)
def test_checkpoint_detects_and_retains_loss(
    checkpoint: StreamCheckpoint, state: StreamState, lost: str | None
) -> None:
    updated = next_checkpoint(checkpoint, state)
    assert (updated.last, updated.messages) == (state.last, state.messages)
    assert (updated.lost or "").removeprefix("acknowledged messages are lost: ") == (lost or "")


def test_frames_purged_during_a_snapshot_are_not_unreadable() -> None:
    before, purged_five_added_two = stream_state(20, 20), stream_state(22, 17)
    assert describe_unreadable(before, purged_five_added_two, stream_state(20, 15)) is None
    assert (
        describe_unreadable(before, purged_five_added_two, stream_state(20, 14))
        == "1 of 15 stored frames cannot be read"
    )


def test_disk_space_check(tmp_path: Path) -> None:
    assert describe_space_problem(tmp_path) == ""
    assert (
        describe_space_problem(tmp_path / "nowhere") == "cannot check the disk for messages: no such file or directory"
    )


def test_no_frame_is_acknowledged_once_a_sequence_is_reused(tmp_path: Path) -> None:
    detector = LossDetector(tmp_path, LogRecorder().logger)
    assert [detector.acknowledge(sequence, sequence, must_exceed=4) for sequence in (5, 4, 5)] == [5, None, None]


@pytest.mark.parametrize("writer", ["update", "purge"])
async def test_no_write_undoes_the_removal_that_accepts_a_loss(writer, tmp_path, monkeypatch):
    path = tmp_path / CHECKPOINT_FILE
    path.write_text(StreamCheckpoint(last=42).model_dump_json())
    states = [stream_state(last, last) for last in range(5, 9)]
    monkeypatch.setattr(rooms_stream, "fetch_state", AsyncMock(side_effect=states))
    monkeypatch.setattr(rooms_stream, "set_last_loss", AsyncMock())
    detector = LossDetector(tmp_path, LogRecorder().logger, clustered=True)
    await detector.check_at_start(None, replicated=True)
    await detector.update(None)
    assert read_checkpoint(path).last == 6
    assert read_checkpoint(path).lost

    async def remove_before_write(write, *arguments):
        path.unlink()
        write(*arguments)

    with patch.object(asyncio, "to_thread", remove_before_write):
        if writer == "update":
            await detector.update(None)
        else:
            async with detector.purging():
                pass
    await detector.update(None)
    assert detector.loss is None
    assert read_checkpoint(path).lost is None
    assert read_checkpoint(path).last > 6
