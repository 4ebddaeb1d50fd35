"""What was in the stream is held against what is in it: a loss is told, what was dropped on purpose is none."""

import os
import signal
from pathlib import Path

import pytest

from tests.integration.server.broker.stage import ROOM, Logbook, Stage, TablePolicy
from tests.support.processes import nats_servers
from unibus.errors import StartupError
from unibus.server.broker.broker import Broker
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.stream.disk import shortage
from unibus.server.broker.stream.loss import MARK, Mark, Marker, after, describe_unreadable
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


async def test_what_a_room_no_longer_keeps_is_no_loss(stage: Stage, tmp_path: Path) -> None:
    async with stage.connect(stage.member(ROOM)) as a:
        for _ in range(20):
            await a.publish(data=os.urandom(1000))
        await stage.plane.retain(ROOM, None, 5000)
        (pid,) = nats_servers(tmp_path)
        os.kill(pid, signal.SIGKILL)
        await stage.log.heard("nats-server restarted")
    assert stage.plane.status().data_loss is None


async def test_a_loss_is_dealt_with_by_taking_the_file_away_also_while_the_bus_runs(tmp_path: Path) -> None:
    (tmp_path / MARK).write_text(Mark(last=7).model_dump_json())
    for told in (True, False):
        plane = Broker(BrokerOptions(tmp_path, port=0), TablePolicy(), Logbook().logger)
        await plane.start()
        loss = plane.status().data_loss
        (tmp_path / MARK).unlink()
        await plane.stop()
        assert (loss is not None) is told


async def test_a_mark_that_cannot_be_read_is_named_and_not_taken_for_none(tmp_path: Path) -> None:
    (tmp_path / MARK).write_text("{")
    with pytest.raises(StartupError, match=f"{MARK} cannot be read: remove it"):
        await Broker(BrokerOptions(tmp_path, port=0), TablePolicy(), Logbook().logger).start()


def test_a_disk_that_has_space_is_no_shortage_and_one_that_is_not_there_is(tmp_path: Path) -> None:
    assert shortage(tmp_path) == ""
    assert shortage(tmp_path / "nowhere") == "cannot check the disk for messages: no such file or directory"


def test_no_frame_is_acknowledged_once_a_sequence_is_reused(tmp_path: Path) -> None:
    marker = Marker(tmp_path, Logbook().logger)
    assert [marker.acknowledge(sequence, must_exceed=4) for sequence in (5, 4, 5)] == [5, None, None]
