"""SQLite durability with real processes: SIGKILL, a full disk and concurrent writers."""

import asyncio
import json
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

from unibus.server.store.interface import Append, Entry
from unibus.server.store.sqlite.engine import SqliteStore

CHILD = Path(__file__).with_name("child.py")


async def start(task: str, path: Path) -> asyncio.subprocess.Process:
    return await asyncio.create_subprocess_exec(
        sys.executable, str(CHILD), task, str(path), stdout=asyncio.subprocess.PIPE
    )


def parse_reports(lines: bytes) -> list[dict[str, Any]]:
    """Parse the child's output, ignoring a last line truncated by the kill."""
    return [json.loads(line) for line in lines.splitlines(keepends=True) if line.endswith(b"\n")]


async def test_acknowledged_writes_survive_sigkill(tmp_path: Path) -> None:
    path = tmp_path / "store.db"
    acknowledged: dict[str, int] = defaultdict(int)
    claims: list[str] = []
    for lines in (1, 150, 600):
        child = await start("write", path)
        assert child.stdout is not None
        try:
            output = b"".join([await child.stdout.readline() for _ in range(lines)])
        finally:
            child.kill()
            output += await child.stdout.read()
            await child.wait()
        for report in parse_reports(output):
            if "claim" in report:
                claims.append(report["claim"])
            else:
                acknowledged[report["log"]] = max(acknowledged[report["log"]], report["position"])

        store = await SqliteStore.open(path)
        try:
            index = dict(await store.index_entries("", "", 100))
            audit_log = [entry.value.decode() for entry in await store.entries("audit", 0, 100_000)]
            # Each entry and its audit entry were written atomically.
            assert sorted(audit_log) == sorted(
                [
                    f"{log} {entry.position}"
                    for log in await store.logs("log", "", 100)
                    for entry in await store.entries(log, 0, 100_000)
                ]
            )
            for log in await store.logs("log", "", 100):
                entries = await store.entries(log, 0, 100_000)
                values = [b"%d" % position for position in range(1, len(entries) + 1)]
                assert len(entries) >= acknowledged[log]
                assert entries == [Entry(position, value * 50) for position, value in enumerate(values, 1)]
                attachments = await store.attachments(log, "a", 0, 100_000)
                assert attachments == [Entry(position, value) for position, value in enumerate(values, 1)]
                assert index[f"{log}/last"] == values[-1]
            assert not any(await asyncio.gather(*(store.claim(name, 100) for name in claims)))
        finally:
            await store.close()
    assert len(acknowledged) == 8
    assert len(claims) > 100


async def test_full_disk_rejects_writes_and_recovers(tmp_path: Path) -> None:
    path = tmp_path / "store.db"
    child = await start("fill", path)
    output = parse_reports((await asyncio.wait_for(child.communicate(), 30))[0])
    assert child.returncode == 0
    message = "disk I/O error: check the system log, then free space or replace the disk"
    assert output == [
        {"tight": message, "reasons": [message]},
        {"crowded": [message, *["None"] * 5, *["True"] * 5]},
        {"full": message},
        {"full": message},
        {"reasons": [message], "readable": 1},
        {"reasons": []},
        {"claimed": True},
    ]
    store = await SqliteStore.open(path)
    try:
        assert await store.entries("log", 0, 10) == [Entry(1, b"before"), Entry(2, b"after")]
        assert await store.logs("", "", 10) == ["log", *(f"small{n}" for n in range(5))]
        assert await store.index_entries("", "", 10) == []
        assert await store.attachments("log", "a", 0, 10) == []
        assert await store.attachments("large", "a", 0, 10) == []
        await store.append(Append("large", 1, b"x" * 1024 * 1024))
    finally:
        await store.close()


async def test_processes_sharing_a_file_have_one_winner(tmp_path: Path) -> None:
    path = tmp_path / "store.db"
    children = [await start("race", path) for _ in range(3)]
    outputs = await asyncio.wait_for(asyncio.gather(*(child.communicate() for child in children)), 30)
    winners = {
        report["position"]: b"%d" % child.pid
        for child, (output, _) in zip(children, outputs, strict=True)
        for report in parse_reports(output)
    }
    store = await SqliteStore.open(path)
    try:
        entries = await store.entries("log", 0, 1000)
    finally:
        await store.close()
    assert [entry.position for entry in entries] == list(range(1, 151))
    assert {entry.position: entry.value for entry in entries} == winners
