"""Blob transfers resume after interruptions and crashes, and failed ones leave no files behind."""

import asyncio
import json
import os
import resource
import shutil
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.support.builders import identity, with_flipped_bit
from tests.support.bus import RunningBus
from tests.support.clients import BusEndpoint
from tests.support.daemon import Daemon
from tests.support.directories import find_files
from tests.support.internals import context_of
from unibus import Room, connect
from unibus._errors import BlobInvalidError, StorageUnavailableError
from unibus.client._blobs.parts import MAX_UNACKED_PARTS
from unibus.client._blobs.source import PART_SIZE, part_offset
from unibus.client._blobs.upload import blob_path
from unibus.crypto.blobs import COMMITMENT_BYTES, plaintext_size, sealed_size
from unibus.errors import InvalidInputError
from unibus.model.api.schemas import BlobBegin, UploadView

SIZE = 3 * PART_SIZE
ONE_PART = plaintext_size(part_offset(1))
"""One part in plaintext bytes, which is what progress callbacks count."""


class TransferAbortedError(Exception):
    """Raised by a progress callback to interrupt a transfer."""


class AbortingProgress:
    """Records progress and aborts the transfer after `at` bytes."""

    def __init__(self, at: int = 2**63) -> None:
        self.at = at
        self.updates: list[int] = []
        self.reached = asyncio.Event()

    def __call__(self, done: int, _total: int) -> None:
        self.updates.append(done)
        if done >= self.at:
            self.reached.set()
            raise TransferAbortedError


class NotifyingProgress(AbortingProgress):
    """Records progress and sets `reached` after `at` bytes."""

    def __call__(self, done: int, _total: int) -> None:
        self.updates.append(done)
        if done >= self.at:
            self.reached.set()


@dataclass
class Scenario:
    daemon: Daemon
    endpoint: BusEndpoint
    room: Room
    source: Path
    data: bytes = field(repr=False)  # asyncio formats the result of a fixture, which would take a second

    def stored_files(self) -> list[str]:
        root = self.endpoint.data_dir / "blobs"
        return sorted(path.name for path in find_files(root))


def list_names(path: Path) -> list[str]:
    return sorted(entry.name for entry in path.iterdir())


def corrupt(path: Path) -> None:
    path.write_bytes(with_flipped_bit(path.read_bytes(), 0))


@pytest.fixture
async def scenario(node: RunningBus, tmp_path: Path) -> AsyncIterator[Scenario]:
    daemon = await node.launch()
    await node.bootstrap()
    data = os.urandom(SIZE)
    (tmp_path / "source").write_bytes(data)
    async with node.connect_as("ada") as ada:
        yield Scenario(daemon, node, await ada.create_room("ops"), tmp_path / "source", data)


@pytest.mark.parametrize(
    ("abort_at", "resume_offsets"),
    # Parts in flight when the first one was acknowledged may also have been stored.
    [(ONE_PART, [ONE_PART * (1 + more) for more in range(MAX_UNACKED_PARTS + 1)]), (SIZE, [SIZE])],
    ids=["after the first part", "after the last"],
)
async def test_interrupted_upload_resumes(
    scenario: Scenario, tmp_path: Path, abort_at: int, resume_offsets: list[int]
) -> None:
    resume, first_progress, progress = tmp_path / "resume", AbortingProgress(at=abort_at), AbortingProgress()
    with pytest.raises(TransferAbortedError):
        await scenario.room.put_blob(scenario.source, "x", resume=resume, progress=first_progress)
    assert first_progress.updates[-1] == abort_at
    assert [path.stat().st_mode & 0o777 for path in (resume, *resume.iterdir())] == [0o700, 0o600]
    blob = (await scenario.room.put_blob(scenario.source, "x", resume=resume, progress=progress)).id
    assert progress.updates[0] in resume_offsets
    assert list_names(resume) == []
    await scenario.room.get_blob(blob, tmp_path / "target")
    assert (tmp_path / "target").read_bytes() == scenario.data


async def test_completed_upload_is_not_resent(scenario: Scenario, tmp_path: Path) -> None:
    resume, resume_copy, progress = tmp_path / "resume", tmp_path / "aside", AbortingProgress()

    def copy_resume_state(done: int, size: int) -> None:
        if done == size:
            shutil.copytree(resume, resume_copy)

    blob = (await scenario.room.put_blob(scenario.source, "x", resume=resume, progress=copy_resume_state)).id
    assert list_names(resume) == []
    # Simulate a process that exited before it received the final response.
    assert (await scenario.room.put_blob(scenario.source, "x", resume=resume_copy, progress=progress)).id == blob
    assert (progress.updates, list_names(resume_copy)) == ([], [])
    assert [info.id for info in await scenario.room.blobs()] == [blob]


async def test_changed_file_restarts_with_a_new_key(scenario: Scenario, tmp_path: Path) -> None:
    resume = tmp_path / "resume"
    with pytest.raises(TransferAbortedError):
        await scenario.room.put_blob(scenario.source, "x", resume=resume, progress=AbortingProgress(at=ONE_PART))
    scenario.source.write_bytes(with_flipped_bit(scenario.data, 0))
    progress = AbortingProgress()
    blob = (await scenario.room.put_blob(scenario.source, "x", resume=resume, progress=progress)).id
    assert progress.updates[0] == 0
    await scenario.room.get_blob(blob, tmp_path / "target")
    assert (tmp_path / "target").read_bytes() == with_flipped_bit(scenario.data, 0)


@pytest.mark.parametrize("foreign_bytes", [COMMITMENT_BYTES, pytest.param(PART_SIZE, marks=pytest.mark.slow)])
async def test_upload_restarts_if_the_server_has_different_bytes(
    scenario: Scenario, tmp_path: Path, foreign_bytes: int
) -> None:
    resume = tmp_path / "resume"
    with pytest.raises(TransferAbortedError):
        await scenario.room.put_blob(scenario.source, "x", resume=resume, progress=AbortingProgress(at=ONE_PART))
    (resume_file,) = resume.iterdir()
    upload = blob_path(scenario.room.id, json.loads(resume_file.read_text().partition("\n")[0])["name"], "/upload")
    async with scenario.endpoint.connect_as("ada") as ada:
        async with context_of(ada).api.stream("DELETE", upload):
            pass
        await context_of(ada).api.call(
            UploadView, "PUT", upload, BlobBegin(size=sealed_size(SIZE)).model_dump_json().encode()
        )
        async with context_of(ada).api.stream("PATCH", upload % {"offset": "0"}, bytes(foreign_bytes)):
            pass
    progress = AbortingProgress()
    blob = (await scenario.room.put_blob(scenario.source, "x", resume=resume, progress=progress)).id
    assert progress.updates[0] == 0
    await scenario.room.get_blob(blob, tmp_path / "target")
    assert (tmp_path / "target").read_bytes() == scenario.data


async def test_file_modified_during_upload_is_rejected(scenario: Scenario) -> None:
    def change(done: int, _total: int) -> None:
        if done == 0:
            scenario.source.write_bytes(scenario.data[::-1])

    with pytest.raises(InvalidInputError, match="changed during the upload"):
        await scenario.room.put_blob(scenario.source, "x", progress=change)
    assert await scenario.room.blobs() == []


@pytest.mark.parametrize("method", ["kill", pytest.param("stop", marks=pytest.mark.slow)])
async def test_transfers_survive_a_daemon_restart(
    scenario: Scenario, node: RunningBus, tmp_path: Path, method: str
) -> None:
    first = (await scenario.room.put_blob(scenario.source, "first")).id
    upload_progress, download_progress = NotifyingProgress(at=ONE_PART), NotifyingProgress(at=1)
    put = asyncio.create_task(scenario.room.put_blob(scenario.source, "second", progress=upload_progress))
    get = asyncio.create_task(scenario.room.get_blob(first, tmp_path / "target", progress=download_progress))
    await upload_progress.reached.wait()
    await (scenario.daemon.kill() if method == "kill" else scenario.daemon.stop())
    await node.launch()
    second = (await put).id
    await get
    assert (tmp_path / "target").read_bytes() == scenario.data
    assert upload_progress.updates == sorted(upload_progress.updates)
    assert {blob.id for blob in await scenario.room.blobs()} == {first, second}
    await scenario.room.get_blob(second, tmp_path / "again")
    assert (tmp_path / "again").read_bytes() == scenario.data


@pytest.mark.slow
async def test_upload_survives_an_outage_longer_than_the_request_timeout(scenario: Scenario, node: RunningBus) -> None:
    upload_progress = NotifyingProgress(at=ONE_PART)
    async with connect(scenario.endpoint.url, identity("ada"), timeout=1.5) as client:
        room = await client.room("ops")
        put = asyncio.create_task(room.put_blob(scenario.source, "x", progress=upload_progress))
        await upload_progress.reached.wait()
        await scenario.daemon.kill()
        await asyncio.wait([put], timeout=2)
        await node.launch()
        blob_id = (await put).id
        assert [blob.id for blob in await room.blobs()] == [blob_id]


async def test_interrupted_download_resumes(scenario: Scenario, tmp_path: Path) -> None:
    blob = (await scenario.room.put_blob(scenario.source, "x")).id
    with pytest.raises(TransferAbortedError):
        await scenario.room.get_blob(blob, tmp_path / "target", progress=AbortingProgress(at=ONE_PART))
    assert list_names(tmp_path) == [f".target.{blob[:16]}.part", "data", "source"]
    progress = AbortingProgress()
    await scenario.room.get_blob(blob, tmp_path / "target", progress=progress)
    assert progress.updates[0] > 0
    assert (tmp_path / "target").read_bytes() == scenario.data
    assert list_names(tmp_path) == ["data", "source", "target"]


async def test_corrupted_partial_download_is_detected(scenario: Scenario, tmp_path: Path) -> None:
    blob = (await scenario.room.put_blob(scenario.source, "x")).id
    with pytest.raises(TransferAbortedError):
        await scenario.room.get_blob(blob, tmp_path / "target", progress=AbortingProgress(at=ONE_PART))
    corrupt(tmp_path / f".target.{blob[:16]}.part")
    with pytest.raises(BlobInvalidError, match="does not match the blob id"):
        await scenario.room.get_blob(blob, tmp_path / "target")
    assert list_names(tmp_path) == ["data", "source"]
    await scenario.room.get_blob(blob, tmp_path / "target")
    assert (tmp_path / "target").read_bytes() == scenario.data


async def test_full_server_disk_discards_the_upload(scenario: Scenario, tmp_path: Path) -> None:
    pid = scenario.daemon.process.pid
    limits = resource.prlimit(pid, resource.RLIMIT_FSIZE)
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (PART_SIZE + 100_000, limits[1]))
    with pytest.raises(StorageUnavailableError, match="disk is full"):
        await scenario.room.put_blob(scenario.source, "x")
    assert scenario.stored_files() == []
    resource.prlimit(pid, resource.RLIMIT_FSIZE, limits)
    blob = (await scenario.room.put_blob(scenario.source, "x")).id
    await scenario.room.get_blob(blob, tmp_path / "target")
    assert (tmp_path / "target").read_bytes() == scenario.data


@pytest.mark.slow
async def test_full_client_disk_is_reported(scenario: Scenario, tmp_path: Path) -> None:
    blob = (await scenario.room.put_blob(scenario.source, "x")).id
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (PART_SIZE, limits[1]))
    try:
        with pytest.raises(InvalidInputError, match="cannot write the blob"):
            await scenario.room.get_blob(blob, tmp_path / "target")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert not (tmp_path / "target").exists()
    await scenario.room.get_blob(blob, tmp_path / "target")
    assert (tmp_path / "target").read_bytes() == scenario.data
