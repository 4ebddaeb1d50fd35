"""A follower applies and reports each entry exactly once, and notices when its stream is replaced."""

import asyncio
import time
from pathlib import Path
from uuid import uuid4

import pytest

from tests.support.broker.harness import LogRecorder
from tests.support.store.kv_servers import TIMEOUT, JetStreamServer, jetstream, null_logger, open_kv_store, put_raw
from unibus._util.tasks import cancel_tasks
from unibus.server.store.interface import Append
from unibus.server.store.jetstream import StreamMessage
from unibus.server.store.kv.bucket import RecordBucket
from unibus.server.store.kv.engine import LEASE_SECONDS, boottime
from unibus.server.store.kv.entry import pack
from unibus.server.store.kv.follower import BucketFollower, StreamReplacedError
from unibus.server.store.kv.progress import ReplicaProgress
from unibus.server.store.kv.replica import open_replica
from unibus.server.store.kv.roster import Roster

OVERWRITE_EVENT = "record was overwritten in the cluster; keeping the original"
FAILURE_EVENT = "cannot replicate records from the cluster"


async def test_entries_before_failure_are_reported_once(server: JetStreamServer, tmp_path: Path) -> None:
    bucket, replica = uuid4().hex, tmp_path / "replica"
    async with open_kv_store(server, replica, bucket) as store:
        for position in (1, 2):
            await store.append(Append("log", position, b"true"))
    forged = pack(Append("log", 1, b"forged"), bytes(16))
    after_gap = pack(Append("far", 9, b"of a log that is lost"), bytes(16))
    async with open_kv_store(server, tmp_path / "other", bucket, name="other") as other:
        await other.append(Append("log", 3, b"a removal"))
    await put_raw(server, bucket, "log.log.1", forged)  # forces the batch to be applied message by message
    await put_raw(server, bucket, "log.far.9", after_gap)
    log, entries, entry_event = LogRecorder(), list[tuple[str, int]](), asyncio.Event()

    def on_entry(name: str, position: int, _value: bytes) -> None:
        entries.append((name, position))
        entry_event.set()

    async with open_kv_store(server, replica, bucket, log=log.logger, wait_current=False) as store:
        store.on_entry(on_entry)
        await log.wait_for(FAILURE_EVENT)
        async with asyncio.timeout(TIMEOUT):
            await entry_event.wait()
    assert entries == [("log", 3)]
    # After the cluster is repaired, the node resumes without duplicates.
    await jetstream(server, f"STREAM.PURGE.KV_{bucket}", {"filter": f"$KV.{bucket}.log.far.9"})
    restart_log = LogRecorder()
    async with open_kv_store(server, replica, bucket, log=restart_log.logger) as store:
        store.on_entry(on_entry)
        await store.append(Append("log", 4, b"next"))
        values = [entry.value for entry in await store.entries("log", 0, 9)]
        assert values == [b"true", b"true", b"a removal", b"next"]
        assert await store.last("far") is None
    assert entries == [("log", 3), ("log", 4)]
    assert {entry.get("position") for entry in restart_log.entries if entry["event"] == OVERWRITE_EVENT} <= {1}
    await jetstream(server, f"STREAM.DELETE.KV_{bucket}")


@pytest.mark.parametrize(("first", "second"), [(1000.0, 9000.0), (9000.0, 1000.0)])
async def test_reused_sequence_is_told_from_a_duplicate_whatever_the_clocks_say(
    server: JetStreamServer, bucket: str, tmp_path: Path, first: float, second: float
) -> None:
    """Each leader stamps messages with its own clock, and a new one may republish a message again."""
    client, log, progress = await server.dial(), null_logger(), ReplicaProgress(LEASE_SECONDS)
    replica, roster = await open_replica(tmp_path / "replica", log), Roster(time.time, boottime)
    records = RecordBucket(client, bucket, boottime)
    follower = BucketFollower(records, replica, progress, "stream", roster, lambda _: None, log)

    def republish(sequence: int, timestamp: float) -> None:
        follower.on_message(StreamMessage(f"$KV.{bucket}.node.a", sequence, b"", {}, timestamp))

    task = asyncio.create_task(follower.run())
    try:
        republish(1, first)
        republish(2, second)
        await asyncio.wait_for(progress.wait_applied(2), TIMEOUT)
        republish(1, first)
        with pytest.raises(StreamReplacedError):
            republish(2, first)
    finally:
        await cancel_tasks(task)
        await replica.close()
        await client.close()
