"""The latest audit time that backup verification reports."""

from pathlib import Path

from tests.integration.server.services.running import running
from tests.support.builders import AT, Story, user
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import digest
from unibus.model.backup import LogHead
from unibus.server.backup.verify import verify_records
from unibus.server.store.sqlite.snapshot import read_snapshot

AHEAD = 366 * 86_400


async def test_an_entry_from_when_the_clock_was_ahead_does_not_count_once_there_is_a_later_one(tmp_path: Path) -> None:
    story = Story()
    async with running(tmp_path / "unibus.db") as node:
        await node.found(story)
    for now, latest in ((AT + AHEAD, AT + AHEAD), (AT + 5, AT + 5)):
        async with running(tmp_path / "unibus.db", now=now) as node:
            await node.audit.done("backup", actor=user("ada"))
            await node.store.snapshot(tmp_path / f"{now}.db")
        with read_snapshot(tmp_path / f"{now}.db") as snapshot:
            heads = [
                LogHead(log=log, sequence=number, hash=b64u(digest(last))) for log, number, last in snapshot.heads()
            ]
            assert verify_records(snapshot, story.bus, heads, lambda: None).latest == latest
