"""Blob tampering by a server, a member, or a local user who can write to the download directory."""

import asyncio
import io
import json
import os
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from tests.integration.e2e.blobs.scenario import Scene, blob_scene, names
from tests.support.builders import identity, seal_chunks
from tests.support.node_options import StartNode
from unibus.client.messages import RejectedFrame
from unibus.crypto.blobs import CHUNK, COMMITMENT, SEALED_CHUNK
from unibus.errors import BlobInvalidError, InvalidInputError, NotFoundError


@pytest.fixture
async def scene(start_node: StartNode, data_dir: Path) -> AsyncIterator[Scene]:
    async with blob_scene(start_node, data_dir) as scene:
        yield scene


Lie = Callable[[Path, Path], None]


def flip(at: int) -> Lie:
    def lie(data: Path, _other: Path) -> None:
        raw = bytearray(data.joinpath("data").read_bytes())
        raw[at] ^= 1
        data.joinpath("data").write_bytes(raw)

    return lie


def cut(by: int) -> Lie:
    def lie(blob: Path, _other: Path) -> None:
        os.truncate(blob / "data", (blob / "data").stat().st_size - by)
        resized(blob)

    return lie


def extend(blob: Path, _other: Path) -> None:
    with (blob / "data").open("ab") as file:
        file.write(b"x")
    resized(blob)


def other_bytes(blob: Path, other: Path) -> None:
    (blob / "data").write_bytes((other / "data").read_bytes())
    resized(blob)


def swap_manifests(blob: Path, other: Path) -> None:
    (blob / "meta").write_bytes((other / "meta").read_bytes())


def other_uploader(blob: Path, _other: Path) -> None:
    meta = json.loads((blob / "meta").read_bytes())
    (blob / "meta").write_text(json.dumps(meta | {"owner": identity("rex").user}))


def resized(blob: Path) -> None:
    meta = json.loads((blob / "meta").read_bytes())
    (blob / "meta").write_text(json.dumps(meta | {"size": (blob / "data").stat().st_size}))


@pytest.mark.parametrize(
    ("lie", "name"),
    [
        (flip(0), "altered, or encrypted with another key"),
        (flip(COMMITMENT), "altered: chunk 0"),
        (flip(COMMITMENT + SEALED_CHUNK), "altered: chunk 1"),
        (flip(-1), "altered: chunk 2"),
        (cut(1), "reported size"),
        (cut(SEALED_CHUNK), "reported size"),
        (extend, "reported size"),
        (other_bytes, "altered"),
        (swap_manifests, "modified or belongs to another blob"),
        (other_uploader, "reported uploader"),
    ],
    ids=[
        *("commitment", "first", "middle", "last", "cut", "cut by a chunk", "extended"),
        *("other", "manifest swapped", "uploader"),
    ],
)
async def test_a_server_that_lies_is_named_and_leaves_no_file(
    scene: Scene, tmp_path: Path, lie: Lie, name: str
) -> None:
    room = scene.rooms["ada"]
    blob = await room.put_blob(io.BytesIO(os.urandom(3 * CHUNK)), "a")
    other = await room.put_blob(io.BytesIO(os.urandom(3 * CHUNK)), "b")
    lie(scene.held(blob), scene.held(other))
    with pytest.raises(BlobInvalidError, match=name):
        await scene.rooms["bob"].get_blob(blob, tmp_path / "target")
    assert names(tmp_path) == ["data"]
    refused: list[RejectedFrame] = []
    listed = await scene.rooms["bob"].blobs(on_rejected=refused.append)
    assert len(listed) + len(refused) == 2
    assert other in {found.id for found in listed}


async def test_a_member_who_gives_two_contents_one_id_is_noticed(scene: Scene, tmp_path: Path) -> None:
    # A member with the key can encrypt other content, which a colluding server could serve under the same ID.
    blob = await scene.rooms["ada"].put_blob(io.BytesIO(b"pay bob"), "order")
    key = (await scene.rooms["ada"].blob(blob)).key
    scene.held(blob).joinpath("data").write_bytes(seal_chunks(key, b"pay eve", 0, ends=True))
    with pytest.raises(BlobInvalidError, match="does not match the blob id"):
        await scene.rooms["bob"].get_blob(blob, tmp_path / "target")
    assert names(tmp_path) == ["data"]


async def test_a_blob_of_another_room_is_not_of_this_one(scene: Scene) -> None:
    blob = await scene.rooms["ada"].put_blob(io.BytesIO(b"x"), "x")
    second = await scene.buses["ada"].create_room("second")
    with pytest.raises(NotFoundError):
        await second.blob(blob)
    held = scene.held(blob)
    (held.parent.parent / second.id).mkdir()
    held.rename(held.parent.parent / second.id / blob)
    with pytest.raises(BlobInvalidError, match="belongs to another blob"):
        await second.blob(blob)


async def test_no_file_is_written_over(scene: Scene, tmp_path: Path) -> None:
    blob = await scene.rooms["ada"].put_blob(io.BytesIO(b"new"), "x")
    (tmp_path / "target").write_bytes(b"old")
    (tmp_path / "link").symlink_to(tmp_path / "nowhere")
    for name in ("target", "link", "data", "missing/target"):
        with pytest.raises(InvalidInputError):
            await scene.rooms["bob"].get_blob(blob, tmp_path / name)
    assert (tmp_path / "target").read_bytes() == b"old"
    assert not (tmp_path / "nowhere").exists()


def plant_link(place: Path, precious: Path) -> None:
    place.symlink_to(precious)


def plant_second_name(place: Path, precious: Path) -> None:
    place.hardlink_to(precious)


def plant_pipe(place: Path, _precious: Path) -> None:
    os.mkfifo(place)


@pytest.mark.parametrize("plant", [plant_link, plant_second_name, plant_pipe])
async def test_what_was_planted_for_the_unfinished_file_is_refused(scene: Scene, tmp_path: Path, plant: Lie) -> None:
    blob = await scene.rooms["ada"].put_blob(io.BytesIO(b"secret"), "x")
    (tmp_path / "precious").write_bytes(b"precious")
    plant(tmp_path / f".target.{blob[:16]}.part", tmp_path / "precious")
    with pytest.raises(InvalidInputError):
        await scene.rooms["bob"].get_blob(blob, tmp_path / "target")
    assert (tmp_path / "precious").read_bytes() == b"precious"
    assert "target" not in names(tmp_path)


async def test_two_fetch_to_one_place_and_one_does(scene: Scene, tmp_path: Path) -> None:
    data = os.urandom(2_000_000)
    blob = await scene.rooms["ada"].put_blob(io.BytesIO(data), "x")
    fetching = (scene.rooms[who].get_blob(blob, tmp_path / "target") for who in ("ada", "bob", "rex"))
    outcomes = await asyncio.gather(*fetching, return_exceptions=True)
    assert sum(isinstance(outcome, InvalidInputError) for outcome in outcomes) == 2
    assert (tmp_path / "target").read_bytes() == data
