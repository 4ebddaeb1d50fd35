"""Content that is older than its room's age limit: the server deletes it, and readers skip it if it comes back."""

import io
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.integration.bus.blobs.scenario import BlobScenario, blob_scenario
from tests.support.bus import run_bus
from tests.support.polling import eventually
from unibus import Room
from unibus.client.messages import RejectedFrame
from unibus.crypto.frames import FrameContent
from unibus.errors import NotFoundError
from unibus.server.store.blobs.files import FileBlobStore
from unibus.server.store.blobs.interface import BlobInfo, BlobKey

MAX_AGE = 3600


@pytest.fixture
async def scenario(data_dir: Path) -> AsyncIterator[BlobScenario]:
    async with run_bus(data_dir, users=["ada", "bob", "eve", "rex"]) as bus, blob_scenario(bus, "ops") as scenario:
        yield scenario


async def read(room: Room) -> tuple[list[str], list[str]]:
    rejected: list[RejectedFrame] = []
    texts = [message.text async for message in room.messages("start", follow=False, on_rejected=rejected.append)]
    assert [message.text for message in await room.history(on_rejected=rejected.append)] == texts
    names = [blob.name for blob in await room.blobs(on_rejected=rejected.append)]
    assert rejected == []
    return texts, names


async def test_readers_skip_expired_content_that_the_server_still_has(
    scenario: BlobScenario, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    ada, bob = scenario.rooms["ada"], scenario.rooms["bob"]
    await ada.set_retention(max_age=MAX_AGE, max_bytes=None)
    blobs = {}
    for name, age in (("expired", MAX_AGE + 700), ("within the margin", MAX_AGE + 500)):
        with monkeypatch.context() as patch:  # old signed times in newly stored content, as after a restore
            for module in ("unibus.client._sending.sealer", "unibus.client._blobs.manifests"):
                patch.setattr(
                    f"{module}.FrameContent", lambda sent_at, *rest, age=age: FrameContent(sent_at - age * 1000, *rest)
                )
            await ada.send(name)
            blobs[name] = (await ada.put_blob(io.BytesIO(b"x"), name)).id
    await ada.send("new")
    assert await read(bob) == (["within the margin", "new"], ["within the margin"])
    with pytest.raises(NotFoundError, match="has expired"):
        await bob.get_blob(blobs["expired"], tmp_path / "file")

    await ada.set_retention(max_age=None, max_bytes=None)
    assert await read(bob) == (["expired", "within the margin", "new"], ["expired", "within the margin"])


async def test_the_daemon_deletes_expired_blobs(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.server.daemon.node.DEFAULT_INTERVAL", 0.05)
    finish_upload = FileBlobStore.finish_upload

    async def finish_earlier(
        store: FileBlobStore, key: BlobKey, metadata: bytes, stored_at: int, blob: str
    ) -> BlobInfo:
        return await finish_upload(store, key, metadata, stored_at - MAX_AGE - 1, blob)

    async with run_bus(data_dir, users=["ada", "bob", "eve", "rex"]) as bus, blob_scenario(bus, "ops") as scenario:
        room, other = scenario.rooms["ada"], await scenario.clients["ada"].create_room("unlimited")
        await room.put_blob(io.BytesIO(b"x"), "new")
        monkeypatch.setattr(FileBlobStore, "finish_upload", finish_earlier)
        await other.put_blob(io.BytesIO(b"x"), "old")
        old = (await room.put_blob(io.BytesIO(b"x"), "old")).id
        assert scenario.blob_dir(old).exists()
        await room.set_retention(max_age=MAX_AGE, max_bytes=None)
        await eventually(lambda: not scenario.blob_dir(old).exists())
        assert [blob.name for blob in [*await room.blobs(), *await other.blobs()]] == ["new", "old"]
