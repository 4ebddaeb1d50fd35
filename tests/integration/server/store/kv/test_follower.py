"""A follower that fails in the middle of a batch applies and reports each entry exactly once."""

import asyncio
from pathlib import Path
from uuid import uuid4

from tests.integration.server.broker.stage import Logbook
from tests.support.store.kv_servers import WAIT, Server, jetstream, node, put_raw
from unibus.server.store.interface import Append
from unibus.server.store.kv.entry import pack

OVERWROTE = "record was overwritten in the cluster; keeping the original"
NOT_FOLLOWED = "cannot replicate records from the cluster"


async def test_what_was_kept_before_a_message_that_is_not_is_told_of(server: Server, tmp_path: Path) -> None:
    bucket, replica = uuid4().hex, tmp_path / "replica"
    async with node(server, replica, bucket) as store:
        for position in (1, 2):
            await store.append(Append("log", position, b"true"))
    forged = pack([Append("log", 1, b"forged")], bytes(16)).data
    far = pack([Append("far", 9, b"of a log that is lost")], bytes(16)).data
    async with node(server, tmp_path / "other", bucket, name="other") as other:
        await other.append(Append("log", 3, b"a removal"))
    await put_raw(server, bucket, "log.log.1", forged)  # forces the batch to be applied message by message
    await put_raw(server, bucket, "log.far.9", far)
    log, told, found = Logbook(), list[tuple[str, int]](), asyncio.Event()

    def hear(name: str, position: int, _value: bytes) -> None:
        told.append((name, position))
        found.set()

    async with node(server, replica, bucket, log=log.logger, current=False) as store:
        store.heard(hear)
        await log.heard(NOT_FOLLOWED)
        async with asyncio.timeout(WAIT):
            await found.wait()
    assert told == [("log", 3)]
    # After the cluster is repaired, the node resumes without duplicates.
    await jetstream(server, f"STREAM.PURGE.KV_{bucket}", {"filter": f"$KV.{bucket}.log.far.9"})
    again = Logbook()
    async with node(server, replica, bucket, log=again.logger) as store:
        store.heard(hear)
        await store.append(Append("log", 4, b"next"))
        values = [entry.value for entry in await store.entries("log", 0, 9)]
        assert values == [b"true", b"true", b"a removal", b"next"]
        assert await store.last("far") is None
    assert told == [("log", 3), ("log", 4)]
    assert {entry.get("position") for entry in again.entries if entry["event"] == OVERWROTE} <= {1}
    await jetstream(server, f"STREAM.DELETE.KV_{bucket}")
