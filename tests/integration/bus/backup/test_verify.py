"""Damage on a node's disk fails backups, degrades health, and is listed by verification."""

import asyncio
import os
import shutil
import sqlite3
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

import aiohttp
import pytest

from tests.support.archives import without_triggers
from tests.support.builders import with_flipped_bit
from tests.support.bus import run_bus
from unibus import Client
from unibus._errors import DataDamagedError, StorageUnavailableError
from unibus.server.backup.verify_file import verify_backup
from unibus.server.daemon.node import Node


@asynccontextmanager
async def run_node(data_dir: Path) -> AsyncIterator[tuple[Node, Client]]:
    async with run_bus(data_dir) as endpoint:
        if not endpoint.node.state.initialized:
            await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as ada:
            yield endpoint.node, ada


async def health_reasons(node: Node) -> str:
    async with aiohttp.request("GET", f"http://127.0.0.1:{node.http_port}/healthz") as response:
        return " ".join((await response.json())["reasons"])


@pytest.fixture
async def rooms(data_dir: Path, tmp_path: Path) -> list[str]:
    """The ids of three rooms on a stopped node. The last has five blobs and three messages."""
    async with run_node(data_dir) as (_, ada):
        created = [await ada.create_room(name) for name in "abc"]
        for _index in range(5):
            (tmp_path / "source").write_bytes(os.urandom(100))
            await created[-1].put_blob(tmp_path / "source", "noise")
        for _index in range(3):
            await created[-1].send(bytes(5000))
        return [room.id for room in created]


def flip_file(path: Path) -> None:
    content = path.read_bytes()
    path.write_bytes(with_flipped_bit(content, len(content) // 2))


def flip_row(data_dir: Path, table: str, room: str) -> None:
    with without_triggers(data_dir / "unibus.sqlite3") as db:
        query = f"SELECT {table}.rowid, value FROM {table} JOIN logs ON log = id WHERE logs.name = ?"  # noqa: S608 - constant
        row, value = db.execute(query, (f"room/{room}".encode(),)).fetchone()
        db.execute(f"UPDATE {table} SET value = ? WHERE rowid = ?", (with_flipped_bit(value, 200), row))  # noqa: S608 - constant


def damage_blobs(data_dir: Path) -> list[Path]:
    """Damage each of the five blobs in a different way, and return their directories."""
    blobs = list(data_dir.glob("blobs/committed/*/*"))
    flip_file(blobs[0] / "data")
    os.truncate(blobs[1] / "data", 5)
    (blobs[2] / "data").unlink()
    os.truncate(blobs[3] / "meta", 5)
    (blobs[4] / "meta").unlink()
    return blobs


def flip_message(data_dir: Path) -> None:
    flip_file(next(data_dir.rglob("ROOMS/msgs/1.blk")))


async def test_every_damaged_item_is_listed(rooms: list[str], data_dir: Path, tmp_path: Path) -> None:
    flip_row(data_dir, "entries", rooms[0])
    flip_row(data_dir, "attachments", rooms[1])
    blobs = damage_blobs(data_dir)
    flip_message(data_dir)
    async with run_node(data_dir) as (node, ada):
        with pytest.raises(DataDamagedError):
            await ada.admin.backup(tmp_path / "backup", allow_message_loss=True)
        assert not (tmp_path / "backup").exists()
        assert "(blob: 5, log: 2, messages: 1)" in await health_reasons(node)
        assert {(damage.kind, damage.name) for damage in (await ada.admin.verify_storage()).damage} == {
            ("messages", ""),
            *(("log", f"room/{room}") for room in rooms[:2]),
            *(("blob", f"{rooms[2]}/{blob.name}") for blob in blobs),
        }


async def test_damage_seen_in_use_degrades_health_until_verification_passes(rooms: list[str], data_dir: Path) -> None:
    flip_row(data_dir, "entries", rooms[0])
    blobs = damage_blobs(data_dir)
    async with run_node(data_dir) as (node, _):
        with pytest.raises(StorageUnavailableError):
            await node.state.cache.room(rooms[0])
        assert "(blob: 2, log: 1)" in await health_reasons(node)
    flip_row(data_dir, "entries", rooms[0])
    for blob in blobs:
        shutil.rmtree(blob)
    async with run_node(data_dir) as (node, ada):
        assert "stored data is damaged" in await health_reasons(node)
        missing = {damage.name for damage in (await ada.admin.verify_storage()).damage}
        assert missing == {f"{rooms[2]}/{blob.name}" for blob in blobs}
        with pytest.raises(DataDamagedError, match="directory is missing"):
            await ada.admin.backup(data_dir.parent / "backup")
        for blob in blobs:
            (data_dir / "blobs" / "index" / f"{rooms[2]}.{blob.name}").unlink()
        assert (await ada.admin.verify_storage()).ok
        assert await health_reasons(node) == ""


@pytest.mark.usefixtures("rooms")
async def test_a_backup_omits_an_unreadable_message_only_on_request(data_dir: Path, tmp_path: Path) -> None:
    flip_message(data_dir)
    async with run_node(data_dir) as (_, ada):
        with pytest.raises(DataDamagedError, match="--allow-message-loss"):
            await ada.admin.backup(tmp_path / "backup")
        await ada.admin.backup(tmp_path / "backup", allow_message_loss=True)
    assert (await verify_backup(tmp_path / "backup", progress=lambda *_: None)).damage == []


@pytest.mark.usefixtures("rooms")
async def test_a_corrupt_database_page_does_not_hide_other_damage(data_dir: Path) -> None:
    path = data_dir / "unibus.sqlite3"
    with closing(sqlite3.connect(path)) as db:
        ((page,),) = db.execute("SELECT rootpage FROM sqlite_schema WHERE name = 'attachments'")
        ((page_size,),) = db.execute("PRAGMA page_size")
    path.write_bytes(with_flipped_bit(path.read_bytes(), (page - 1) * page_size))
    damage_blobs(data_dir)
    async with run_node(data_dir) as (_, ada):
        assert sorted(damage.kind for damage in (await ada.admin.verify_storage()).damage) == ["blob"] * 5 + [
            "database"
        ]


@pytest.mark.usefixtures("rooms")
async def test_single_node_detects_a_flipped_bit_in_the_background(data_dir: Path) -> None:
    flip_message(data_dir)
    async with run_node(data_dir) as (node, _), asyncio.timeout(30):
        while "is damaged: it has lost at least 1 " not in await health_reasons(node):  # noqa: ASYNC110 - health is polled
            await asyncio.sleep(0.05)
