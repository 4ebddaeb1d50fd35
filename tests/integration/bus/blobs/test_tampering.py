"""Blob tampering by a server, a member, or a local user who can write to the download directory."""

import asyncio
import io
import json
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.integration.bus.blobs.scenario import BlobScenario, list_names
from tests.support.builders import seal_chunks, user
from unibus._errors import BlobInvalidError
from unibus.client._blobs.manifests import key_of
from unibus.client.messages import RejectedFrame
from unibus.crypto.blobs import CHUNK_BYTES, COMMITMENT_BYTES, SEALED_CHUNK_BYTES
from unibus.errors import InvalidInputError, NotFoundError

pytestmark = pytest.mark.asyncio(loop_scope="module")


Tamper = Callable[[Path, Path], None]


def flip(at: int) -> Tamper:
    def tamper(data: Path, _other: Path) -> None:
        raw = bytearray(data.joinpath("data").read_bytes())
        raw[at] ^= 1
        data.joinpath("data").write_bytes(raw)

    return tamper


def truncate(by: int) -> Tamper:
    def tamper(blob: Path, _other: Path) -> None:
        os.truncate(blob / "data", (blob / "data").stat().st_size - by)
        update_size(blob)

    return tamper


def extend(blob: Path, _other: Path) -> None:
    with (blob / "data").open("ab") as file:
        file.write(b"x")
    update_size(blob)


def swap_data(blob: Path, other: Path) -> None:
    (blob / "data").write_bytes((other / "data").read_bytes())
    update_size(blob)


def swap_manifests(blob: Path, other: Path) -> None:
    (blob / "meta").write_bytes((other / "meta").read_bytes())


def change_uploader(blob: Path, _other: Path) -> None:
    meta = json.loads((blob / "meta").read_bytes())
    (blob / "meta").write_text(json.dumps(meta | {"owner": user("rex")}))


def update_size(blob: Path) -> None:
    meta = json.loads((blob / "meta").read_bytes())
    (blob / "meta").write_text(json.dumps(meta | {"size": (blob / "data").stat().st_size}))


@pytest.mark.parametrize(
    ("tamper", "message"),
    [
        (flip(0), "altered, or encrypted with another key"),
        (flip(COMMITMENT_BYTES), "altered: chunk 0"),
        (flip(COMMITMENT_BYTES + SEALED_CHUNK_BYTES), "altered: chunk 1"),
        (flip(-1), "altered: chunk 2"),
        (truncate(1), "reported size"),
        (truncate(SEALED_CHUNK_BYTES), "reported size"),
        (extend, "reported size"),
        (swap_data, "altered"),
        (swap_manifests, "modified or belongs to another blob"),
        (change_uploader, "reported uploader"),
    ],
    ids=[
        *("commitment", "first", "middle", "last", "cut", "cut by a chunk", "extended"),
        *("other", "manifest swapped", "uploader"),
    ],
)
async def test_server_tampering_is_detected_and_leaves_no_file(
    scenario: BlobScenario, tmp_path: Path, tamper: Tamper, message: str
) -> None:
    room = scenario.rooms["ada"]
    blob = (await room.put_blob(io.BytesIO(os.urandom(3 * CHUNK_BYTES)), "a")).id
    other = (await room.put_blob(io.BytesIO(os.urandom(3 * CHUNK_BYTES)), "b")).id
    tamper(scenario.blob_dir(blob), scenario.blob_dir(other))
    with pytest.raises(BlobInvalidError, match=message):
        await scenario.rooms["bob"].get_blob(blob, tmp_path / "target")
    assert list_names(tmp_path) == []
    rejected: list[RejectedFrame] = []
    blobs = await scenario.rooms["bob"].blobs(on_rejected=rejected.append)
    assert len(blobs) + len(rejected) == 2
    assert other in {info.id for info in blobs}


async def test_reencrypted_content_is_detected(scenario: BlobScenario, tmp_path: Path) -> None:
    # A member with the key can encrypt other content, which a colluding server could serve under the same ID.
    blob = (await scenario.rooms["ada"].put_blob(io.BytesIO(b"pay bob"), "order")).id
    key = key_of(await scenario.rooms["ada"].blob(blob))
    scenario.blob_dir(blob).joinpath("data").write_bytes(seal_chunks(key, b"pay eve", 0, final=True))
    with pytest.raises(BlobInvalidError, match="does not match the blob id"):
        await scenario.rooms["bob"].get_blob(blob, tmp_path / "target")
    with pytest.raises(BlobInvalidError, match="does not match the blob id"):
        await scenario.rooms["bob"].get_blob(blob, io.BytesIO())
    assert list_names(tmp_path) == []


async def test_blob_is_bound_to_its_room(scenario: BlobScenario) -> None:
    blob = (await scenario.rooms["ada"].put_blob(io.BytesIO(b"x"), "x")).id
    second = await scenario.clients["ada"].create_room("second")
    with pytest.raises(NotFoundError):
        await second.blob(blob)
    blob_dir = scenario.blob_dir(blob)
    (blob_dir.parent.parent / second.id).mkdir()
    blob_dir.rename(blob_dir.parent.parent / second.id / blob)
    with pytest.raises(BlobInvalidError, match="belongs to another blob"):
        await second.blob(blob)


async def test_download_never_overwrites(scenario: BlobScenario, tmp_path: Path) -> None:
    blob = (await scenario.rooms["ada"].put_blob(io.BytesIO(b"new"), "x")).id
    (tmp_path / "target").write_bytes(b"old")
    (tmp_path / "link").symlink_to(tmp_path / "nowhere")
    (tmp_path / "directory").mkdir()
    for name in ("target", "link", "directory", "missing/target"):
        with pytest.raises(InvalidInputError):
            await scenario.rooms["bob"].get_blob(blob, tmp_path / name)
    assert (tmp_path / "target").read_bytes() == b"old"
    assert not (tmp_path / "nowhere").exists()


def plant_symlink(path: Path, victim: Path) -> None:
    path.symlink_to(victim)


def plant_hard_link(path: Path, victim: Path) -> None:
    path.hardlink_to(victim)


def plant_pipe(path: Path, _victim: Path) -> None:
    os.mkfifo(path)


@pytest.mark.parametrize("plant", [plant_symlink, plant_hard_link, plant_pipe])
async def test_planted_partial_file_is_rejected(scenario: BlobScenario, tmp_path: Path, plant: Tamper) -> None:
    blob = (await scenario.rooms["ada"].put_blob(io.BytesIO(b"secret"), "x")).id
    (tmp_path / "precious").write_bytes(b"precious")
    plant(tmp_path / f".target.{blob[:16]}.part", tmp_path / "precious")
    with pytest.raises(InvalidInputError):
        await scenario.rooms["bob"].get_blob(blob, tmp_path / "target")
    assert (tmp_path / "precious").read_bytes() == b"precious"
    assert "target" not in list_names(tmp_path)


async def test_only_one_concurrent_download_to_a_path_succeeds(scenario: BlobScenario, tmp_path: Path) -> None:
    data = os.urandom(2_000_000)
    blob = (await scenario.rooms["ada"].put_blob(io.BytesIO(data), "x")).id
    downloads = (scenario.rooms[handle].get_blob(blob, tmp_path / "target") for handle in ("ada", "bob", "rex"))
    outcomes = await asyncio.gather(*downloads, return_exceptions=True)
    assert sum(isinstance(outcome, InvalidInputError) for outcome in outcomes) == 2
    assert (tmp_path / "target").read_bytes() == data
