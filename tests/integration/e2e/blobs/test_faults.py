"""Blob transfers resume after interruptions and crashes, and failed ones leave no files behind."""

import asyncio
import json
import os
import resource
import shutil
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.builders import flipped, identity
from tests.support.daemon import Daemon
from tests.support.internals import context_of
from tests.support.node_options import StartDaemon
from tests.support.people import Place
from unibus import Room, connect
from unibus.client._blobs.parts import AHEAD
from unibus.client._blobs.source import PART, part_begins
from unibus.client._blobs.upload import blob_path
from unibus.crypto.blobs import COMMITMENT, opened_size, sealed_size
from unibus.errors import BlobInvalidError, InvalidInputError, StorageUnavailableError
from unibus.model.wire import BlobBegin, UploadView

SIZE = 3 * PART
ONE_PART = opened_size(part_begins(1))
"""One part in plaintext bytes, which is what progress callbacks count."""


class Cut(Exception):
    """Raised by a progress callback to interrupt a transfer."""


class Halt:
    """Records progress and aborts the transfer after `at` bytes."""

    def __init__(self, at: int = 2**63) -> None:
        self.at = at
        self.seen: list[int] = []
        self.reached = asyncio.Event()

    def __call__(self, done: int, _all: int) -> None:
        self.seen.append(done)
        if done >= self.at:
            self.reached.set()
            raise Cut


class Watch(Halt):
    """Records progress and sets `reached` after `at` bytes."""

    def __call__(self, done: int, _all: int) -> None:
        self.seen.append(done)
        if done >= self.at:
            self.reached.set()


@dataclass
class Scene:
    daemon: Daemon
    place: Place
    room: Room
    source: Path
    data: bytes

    @property
    def binds(self) -> tuple[str, str]:
        """Flags to restart the daemon on the same ports."""
        daemon = self.daemon
        return f"--http-bind=127.0.0.1:{daemon.http_port}", f"--nats-bind=127.0.0.1:{daemon.nats_port}"

    def kept(self) -> list[str]:
        root = self.place.data_dir / "blobs"
        return sorted(path.name for path in root.rglob("*") if path.is_file())


def names(path: Path) -> list[str]:
    return sorted(entry.name for entry in path.iterdir())


def alter(path: Path) -> None:
    path.write_bytes(flipped(path.read_bytes(), 0))


@pytest.fixture
async def scene(start_daemon: StartDaemon, tmp_path: Path) -> AsyncIterator[Scene]:
    daemon = await start_daemon()
    place = Place(daemon.url, daemon.data_dir)
    await place.found()
    data = os.urandom(SIZE)
    (tmp_path / "source").write_bytes(data)
    async with place.enter("ada") as ada:
        yield Scene(daemon, place, await ada.create_room("ops"), tmp_path / "source", data)


@pytest.mark.parametrize(
    ("cut", "there"),
    # Parts in flight when the first one was acknowledged may also have been stored.
    [(ONE_PART, [ONE_PART * (1 + more) for more in range(AHEAD + 1)]), (SIZE, [SIZE])],
    ids=["after the first part", "after the last"],
)
async def test_an_upload_goes_on_where_another_process_was_cut(
    scene: Scene, tmp_path: Path, cut: int, there: list[int]
) -> None:
    resume, halted, after = tmp_path / "resume", Halt(at=cut), Halt()
    with pytest.raises(Cut):
        await scene.room.put_blob(scene.source, "x", resume=resume, progress=halted)
    assert halted.seen[-1] == cut
    assert [path.stat().st_mode & 0o777 for path in (resume, *resume.iterdir())] == [0o700, 0o600]
    blob = await scene.room.put_blob(scene.source, "x", resume=resume, progress=after)
    assert after.seen[0] in there
    assert names(resume) == []
    await scene.room.get_blob(blob, tmp_path / "target")
    assert (tmp_path / "target").read_bytes() == scene.data


async def test_an_upload_that_ended_unheard_is_not_sent_again(scene: Scene, tmp_path: Path) -> None:
    resume, aside, after = tmp_path / "resume", tmp_path / "aside", Halt()

    def put_aside(done: int, size: int) -> None:
        if done == size:
            shutil.copytree(resume, aside)

    blob = await scene.room.put_blob(scene.source, "x", resume=resume, progress=put_aside)
    assert names(resume) == []
    # Simulate a process that exited before it received the final response.
    assert await scene.room.put_blob(scene.source, "x", resume=aside, progress=after) == blob
    assert (after.seen, names(aside)) == ([], [])
    assert [found.id for found in await scene.room.blobs()] == [blob]


async def test_a_file_that_changed_meanwhile_begins_anew_under_another_key(scene: Scene, tmp_path: Path) -> None:
    resume = tmp_path / "resume"
    with pytest.raises(Cut):
        await scene.room.put_blob(scene.source, "x", resume=resume, progress=Halt(at=ONE_PART))
    scene.source.write_bytes(flipped(scene.data, 0))
    after = Halt()
    blob = await scene.room.put_blob(scene.source, "x", resume=resume, progress=after)
    assert after.seen[0] == 0
    await scene.room.get_blob(blob, tmp_path / "target")
    assert (tmp_path / "target").read_bytes() == flipped(scene.data, 0)


@pytest.mark.parametrize("there", [COMMITMENT, PART])
async def test_what_somebody_else_sent_in_its_place_is_given_up(scene: Scene, tmp_path: Path, there: int) -> None:
    resume = tmp_path / "resume"
    with pytest.raises(Cut):
        await scene.room.put_blob(scene.source, "x", resume=resume, progress=Halt(at=ONE_PART))
    (notes,) = resume.iterdir()
    upload = blob_path(scene.room.id, json.loads(notes.read_text().partition("\n")[0])["name"], "/upload")
    async with scene.place.enter("ada") as ada:
        async with context_of(ada).api.exchange("DELETE", upload):
            pass
        await context_of(ada).api.call(
            UploadView, "PUT", upload, BlobBegin(size=sealed_size(SIZE)).model_dump_json().encode()
        )
        async with context_of(ada).api.exchange("PATCH", upload % {"offset": "0"}, bytes(there)):
            pass
    after = Halt()
    blob = await scene.room.put_blob(scene.source, "x", resume=resume, progress=after)
    assert after.seen[0] == 0
    await scene.room.get_blob(blob, tmp_path / "target")
    assert (tmp_path / "target").read_bytes() == scene.data


async def test_a_file_that_changes_while_it_is_sent_is_refused(scene: Scene) -> None:
    def change(done: int, _all: int) -> None:
        if done == 0:
            scene.source.write_bytes(scene.data[::-1])

    with pytest.raises(InvalidInputError, match="changed during the upload"):
        await scene.room.put_blob(scene.source, "x", progress=change)
    assert await scene.room.blobs() == []


@pytest.mark.parametrize("how", ["kill", "stop"])
async def test_the_daemon_dies_in_the_middle_of_both_ways(
    scene: Scene, start_daemon: StartDaemon, tmp_path: Path, how: str
) -> None:
    first = await scene.room.put_blob(scene.source, "first")
    storing, fetching = Watch(at=ONE_PART), Watch(at=1)
    put = asyncio.create_task(scene.room.put_blob(scene.source, "second", progress=storing))
    get = asyncio.create_task(scene.room.get_blob(first, tmp_path / "target", progress=fetching))
    await storing.reached.wait()
    await (scene.daemon.kill() if how == "kill" else scene.daemon.stop())
    await start_daemon(*scene.binds)
    second = await put
    await get
    assert (tmp_path / "target").read_bytes() == scene.data
    assert storing.seen == sorted(storing.seen)
    assert {blob.id for blob in await scene.room.blobs()} == {first, second}
    await scene.room.get_blob(second, tmp_path / "again")
    assert (tmp_path / "again").read_bytes() == scene.data


async def test_an_upload_outlasts_a_daemon_that_is_away_for_longer_than_one_request_may_take(
    scene: Scene, start_daemon: StartDaemon
) -> None:
    storing = Watch(at=ONE_PART)
    async with connect(scene.place.url, identity("ada"), timeout=1.5) as bus:
        room = await bus.room("ops")
        put = asyncio.create_task(room.put_blob(scene.source, "x", progress=storing))
        await storing.reached.wait()
        await scene.daemon.kill()
        await asyncio.wait([put], timeout=2)
        await start_daemon(*scene.binds)
        stored = await put
        assert [blob.id for blob in await room.blobs()] == [stored]


async def test_a_download_goes_on_where_another_process_was_cut(scene: Scene, tmp_path: Path) -> None:
    blob = await scene.room.put_blob(scene.source, "x")
    with pytest.raises(Cut):
        await scene.room.get_blob(blob, tmp_path / "target", progress=Halt(at=ONE_PART))
    assert names(tmp_path) == [f".target.{blob[:16]}.part", "data", "source"]
    after = Halt()
    await scene.room.get_blob(blob, tmp_path / "target", progress=after)
    assert after.seen[0] > 0
    assert (tmp_path / "target").read_bytes() == scene.data
    assert names(tmp_path) == ["data", "source", "target"]


async def test_what_was_altered_in_a_download_that_rests_is_noticed(scene: Scene, tmp_path: Path) -> None:
    blob = await scene.room.put_blob(scene.source, "x")
    with pytest.raises(Cut):
        await scene.room.get_blob(blob, tmp_path / "target", progress=Halt(at=ONE_PART))
    alter(tmp_path / f".target.{blob[:16]}.part")
    with pytest.raises(BlobInvalidError, match="does not match the blob id"):
        await scene.room.get_blob(blob, tmp_path / "target")
    assert names(tmp_path) == ["data", "source"]
    await scene.room.get_blob(blob, tmp_path / "target")
    assert (tmp_path / "target").read_bytes() == scene.data


async def test_a_full_disk_is_named_and_keeps_nothing(scene: Scene, tmp_path: Path) -> None:
    pid = scene.daemon.process.pid
    before = resource.prlimit(pid, resource.RLIMIT_FSIZE)
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (PART + 100_000, before[1]))
    with pytest.raises(StorageUnavailableError, match="disk is full"):
        await scene.room.put_blob(scene.source, "x")
    assert scene.kept() == []
    resource.prlimit(pid, resource.RLIMIT_FSIZE, before)
    blob = await scene.room.put_blob(scene.source, "x")
    await scene.room.get_blob(blob, tmp_path / "target")
    assert (tmp_path / "target").read_bytes() == scene.data


async def test_a_full_disk_on_this_side_is_named(scene: Scene, tmp_path: Path) -> None:
    blob = await scene.room.put_blob(scene.source, "x")
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (PART, before[1]))
    try:
        with pytest.raises(InvalidInputError, match="cannot write the blob"):
            await scene.room.get_blob(blob, tmp_path / "target")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert not (tmp_path / "target").exists()
    await scene.room.get_blob(blob, tmp_path / "target")
    assert (tmp_path / "target").read_bytes() == scene.data
