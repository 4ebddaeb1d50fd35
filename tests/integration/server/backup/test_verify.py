"""The latest audit time that backup verification reports."""

from pathlib import Path

from tests.integration.server.services.harness import open_services
from tests.support.builders import SIGNED_AT, DirectoryBuilder, user
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import digest
from unibus.model.backup import LogHead
from unibus.server.backup.verify import verify_records
from unibus.server.store.sqlite.snapshot import read_snapshot

AHEAD = 366 * 86_400


async def test_last_entry_overrides_future_dated_entry(tmp_path: Path) -> None:
    dir_builder = DirectoryBuilder()
    async with open_services(tmp_path / "unibus.db") as node:
        await node.create_bus(dir_builder)
    for now, latest in ((SIGNED_AT + AHEAD, SIGNED_AT + AHEAD), (SIGNED_AT + 5, SIGNED_AT + 5)):
        async with open_services(tmp_path / "unibus.db", now=now) as node:
            await node.audit.record("backup", actor=user("ada"))
            await node.store.snapshot(tmp_path / f"{now}.db")
        with read_snapshot(tmp_path / f"{now}.db") as snapshot:
            heads = [
                LogHead(log=log, sequence=number, hash=b64u(digest(last))) for log, number, last in snapshot.heads()
            ]
            assert verify_records(snapshot, dir_builder.bus, heads, lambda: None).latest_audit_time == latest
