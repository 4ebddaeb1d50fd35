"""The totals of block files follow a room's start."""

import pytest

from unibus.model.subjects import room_messages
from unibus.server.broker.filestore import block_totals

ROOM = "a" * 26


@pytest.fixture
async def totals(tmp_path, monkeypatch):
    """The totals of one block, which holds the room's frames 1 to 10, of 100 bytes each."""
    subject = room_messages(ROOM).encode()
    monkeypatch.setattr(block_totals, "iter_messages", lambda _: ((number, subject, 100) for number in range(1, 11)))
    (tmp_path / "1.blk").touch()
    totals = block_totals.BlockTotals(tmp_path)
    yield totals
    await totals.close()


async def test_start_that_moves_back_counts_the_earlier_frames_again(totals):
    sizes = []
    for start in (8, 3):
        totals.set_start(ROOM, start)
        await totals.refresh(None)
        sizes.append(totals.add_up(ROOM).size)
    assert sizes == [300, 800]
