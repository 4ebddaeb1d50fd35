"""A single node's purge points count in the history that wrote them, and in no other."""

import contextlib
import shutil

import pytest

from tests.support.broker.harness import OTHER_ROOM, ROOM
from unibus.model.subjects import STREAM
from unibus.server.broker.retention.marker_purge import PURGE_FILE, MarkerPurger
from unibus.server.broker.retention.purge_points import PURGE_POINTS_DIR, FilePoints

LAST = 3


@pytest.fixture
async def conns(harness):
    async with harness.connect(harness.member(ROOM)) as connection:
        for _ in range(LAST):
            await connection.publish()
    return harness.broker.supervisor.running().conns


@pytest.fixture
def store(tmp_path):
    path = tmp_path / "store"
    path.mkdir()
    return path


async def load(conns, store):
    points = FilePoints(conns, contextlib.nullcontext, store)
    await points.load()
    return points


async def test_point_at_the_last_frame_counts(conns, store):
    await (await load(conns, store)).record(ROOM, LAST)
    assert (await load(conns, store)).get_end(ROOM) == LAST


async def test_points_without_an_index_count_if_the_stream_reaches_them(conns, store):
    """Release 0.10 wrote these files."""
    (store / PURGE_POINTS_DIR).mkdir()
    (store / PURGE_POINTS_DIR / ROOM).write_text(str(LAST))
    (store / PURGE_POINTS_DIR / OTHER_ROOM).write_text(str(LAST + 1))
    for _ in range(2):
        points = await load(conns, store)
        assert (points.get_end(ROOM), points.get_end(OTHER_ROOM)) == (LAST, 0)


async def test_point_that_was_written_to_a_longer_stream_does_not_count(conns, store):
    await (await load(conns, store)).record(ROOM, 1)
    config = await conns.js.stream_config(STREAM)
    await conns.js.request(f"STREAM.DELETE.{STREAM}")
    await conns.js.add_stream({**config, "first_seq": LAST})
    assert (await load(conns, store)).get_end(ROOM) == 0


async def test_older_copy_brings_back_its_own_points(conns, store, tmp_path):
    points = await load(conns, store)
    await points.record(ROOM, 1)
    shutil.copytree(store, tmp_path / "copy")
    for room in (ROOM, OTHER_ROOM):
        await points.record(room, 2)
    shutil.copytree(tmp_path / "copy", store, dirs_exist_ok=True)
    points = await load(conns, store)
    assert (points.get_end(ROOM), points.get_end(OTHER_ROOM)) == (1, 0)


@pytest.mark.parametrize(("is_restored", "end"), [(False, 2), (True, 0)])
async def test_interrupted_purge_counts_only_with_its_point(conns, store, tmp_path, is_restored, end):
    async def crash(*_):
        raise InterruptedError

    points = await load(conns, store)
    shutil.copytree(store, tmp_path / "copy")
    with pytest.raises(InterruptedError):
        await MarkerPurger(conns, points, store, crash).purge(ROOM, 2)
    if is_restored:
        shutil.copytree(tmp_path / "copy", store, dirs_exist_ok=True)
    points = await load(conns, store)
    await MarkerPurger(conns, points, store, crash).start()
    assert (points.get_end(ROOM), (store / PURGE_FILE).exists()) == (end, not is_restored)


async def test_point_is_recorded_once_the_purge_has_freed_space(conns, store):
    obstacle = store / PURGE_POINTS_DIR / ROOM

    @contextlib.asynccontextmanager
    async def free_space():
        yield
        obstacle.rmdir()

    points = FilePoints(conns, free_space, store)
    await points.load()
    obstacle.mkdir(parents=True)
    assert await points.purge_room(ROOM, 2) == 2
    assert (await load(conns, store)).get_end(ROOM) == 2
