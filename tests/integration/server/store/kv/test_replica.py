"""The local replica: restarts, leases, divergence and tampering."""

import asyncio
import shutil
import signal
import sqlite3
import time
from contextlib import closing
from itertools import product
from pathlib import Path
from uuid import uuid4

import pytest

from tests.support.archives import without_triggers
from tests.support.broker.harness import LogRecorder
from tests.support.polling import eventually
from tests.support.store.kv_servers import (
    TIMEOUT,
    JetStreamServer,
    get_raw,
    jetstream,
    list_keys,
    open_kv_store,
    put_raw,
    run_servers,
)
from unibus._errors import NodeOutdatedError, StartupError, StorageUnavailableError
from unibus.errors import TooLargeError
from unibus.server.store.interface import Append, Entry
from unibus.server.store.kv.bucket import stream_config
from unibus.server.store.kv.engine import KvStore, boottime
from unibus.server.store.kv.entry import MAX_ENTRY_BYTES, TAG_BYTES, pack

RECORDS_LOST = "the cluster has lost records that this node has applied"


@pytest.mark.parametrize("keep_replica", [True, False], ids=["kept", "deleted"])
async def test_restart_resumes_or_rebuilds(
    server: JetStreamServer, bucket: str, tmp_path: Path, keep_replica: bool
) -> None:
    replica, log, logs = tmp_path / "replica", LogRecorder(), [f"log {number:03}" for number in range(600)]
    async with open_kv_store(server, replica, bucket) as store:
        # More entries than one fetch returns.
        for start in range(0, 600, 100):  # all at once could time out on a slow disk
            batch = logs[start : start + 100]
            await asyncio.gather(*(store.append(Append(log, 1, b"v", {"a": b"x"}, {log: b"m"})) for log in batch))
    if not keep_replica:
        replica.unlink()
    async with open_kv_store(server, tmp_path / "other", bucket) as other:
        await other.append(Append("log 000", 2, b"meanwhile"))
    applied: list[tuple[str, int]] = []
    async with open_kv_store(server, replica, bucket, log=log.logger, wait_current=False) as store:
        store.on_entry(lambda log, position, _: applied.append((log, position)))
        async with asyncio.timeout(TIMEOUT):
            await store.wait_current()
        assert await store.counts("") == (600, 601)
        assert await store.entries("log 000", 0, 9) == [Entry(1, b"v"), Entry(2, b"meanwhile")]
        assert await store.attachments("log 599", "a", 0, 9) == [Entry(1, b"x")]
        assert await store.index_entries("", "", 1000) == [(log, b"m") for log in logs]
    assert applied[-1] == ("log 000", 2)
    assert sorted(applied[:-1]) == ([] if keep_replica else [(log, 1) for log in logs])
    assert log.entries == []


async def test_requests_fail_until_current(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    async with open_kv_store(server, tmp_path / "replica", bucket) as store:
        await store.append(Append("log", 1, b"v"))
    async with open_kv_store(server, tmp_path / "replica", bucket, wait_current=False) as store:
        with pytest.raises(StorageUnavailableError, match=r"not caught up.*just started"):
            await store.last("log")
        with pytest.raises(StorageUnavailableError, match="not caught up"):
            await store.append(Append("log", 2, b"v"))
        with pytest.raises(StorageUnavailableError, match="not caught up"):
            await store.claim("nonce", 2**40)


async def test_older_bucket_is_rejected_untouched(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    old_config = {**stream_config(bucket, 1), "deny_delete": False}  # a setting that a node would reset
    created = await jetstream(server, f"STREAM.CREATE.KV_{bucket}", old_config)
    await put_raw(server, bucket, "node.old", b"{}")
    log = LogRecorder()
    async with open_kv_store(server, tmp_path / "replica", bucket, log=log.logger, wait_current=False) as store:
        await eventually(lambda: log.entries)
        with pytest.raises(StorageUnavailableError, match="format version 1, but this unibus reads only version 3"):
            await store.append(Append("log", 1, b"v"))
    info = await jetstream(server, f"STREAM.INFO.KV_{bucket}")
    assert (info["config"], info["state"]["last_seq"]) == (created["config"], 1)


async def assert_outdated(store: KvStore, log: LogRecorder) -> None:
    async with asyncio.timeout(TIMEOUT):
        await log.wait_for("cannot replicate records from the cluster")
    with pytest.raises(NodeOutdatedError, match=r"^a newer unibus wrote .*: upgrade this node$"):
        await store.last("log")
    with pytest.raises(NodeOutdatedError):
        await store.append(Append("other", 1, b"v"))


async def test_newer_bucket_is_rejected_untouched(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    config = {**stream_config(bucket, 1), "deny_delete": False, "metadata": {"unibus-format": "10"}}
    created, log = await jetstream(server, f"STREAM.CREATE.KV_{bucket}", config), LogRecorder()
    async with open_kv_store(server, tmp_path / "replica", bucket, log=log.logger, wait_current=False) as store:
        await assert_outdated(store, log)
    info = await jetstream(server, f"STREAM.INFO.KV_{bucket}")
    assert (info["config"], info["state"]["last_seq"]) == (created["config"], 0)


async def test_newer_entry_ends_the_lease_at_once(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    log = LogRecorder()
    async with open_kv_store(server, tmp_path / "replica", bucket, log=log.logger, lease=3600) as store:
        await put_raw(server, bucket, "log.log.1", b"\2 perhaps a removal")
        await assert_outdated(store, log)


async def test_additions_of_a_newer_node_are_kept(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    additions = {"subjects": [f"$KV.{bucket}.>", f"later.{bucket}"], "metadata": {"unibus-format": "3", "later": "x"}}
    config = {**stream_config(bucket, 1), **additions, "compression": "s2", "allow_direct": False}
    created = await jetstream(server, f"STREAM.CREATE.KV_{bucket}", config)
    await put_raw(server, bucket, "later.key", b"\xff")
    async with open_kv_store(server, tmp_path / "replica", bucket) as store:
        await store.append(Append("log", 1, b"v"))
    info = await jetstream(server, f"STREAM.INFO.KV_{bucket}")
    assert info["config"] == created["config"] | {"allow_direct": True}
    assert await get_raw(server, bucket, "later.key") == b"\xff"


async def test_lease_expiry_during_read(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    clock_jump = 0.0
    async with open_kv_store(server, tmp_path / "replica", bucket, monotonic=lambda: boottime() + clock_jump) as store:
        await store.append(Append("log", 1, b"v"))
        read_task = asyncio.ensure_future(store.last("log"))
        await asyncio.sleep(0)  # the read has passed its first lease check
        clock_jump = 6.0
        with pytest.raises(StorageUnavailableError, match="not caught up"):
            await read_task
        with pytest.raises(StorageUnavailableError, match="not caught up"):
            await store.last("log")
        async with asyncio.timeout(TIMEOUT):
            await store.wait_current()
        assert await store.last("log") == Entry(1, b"v")


async def test_reconnects_after_server_restart(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    clock_jump = 0.0
    async with open_kv_store(server, tmp_path / "replica", bucket, monotonic=lambda: boottime() + clock_jump) as store:
        await store.append(Append("log", 1, b"v"))
        server.send_signal(signal.SIGKILL)
        try:
            for attempt in (store.append(Append("log", 2, b"v")), store.claim("nonce", 2**40), store.sync()):
                with pytest.raises(StorageUnavailableError):
                    await attempt
            clock_jump = 6.0  # ends the lease
            await wait_stale(store, "nats-server is unreachable")
            with pytest.raises(StorageUnavailableError, match="nats-server is unreachable"):
                await store.last("log")
        finally:
            server.start()
        async with asyncio.timeout(TIMEOUT):
            await store.wait_current()
        await store.append(Append("log", 2, b"w"))
        assert await store.last("log") == Entry(2, b"w")


async def test_largest_entry(servers: list[JetStreamServer], tmp_path: Path) -> None:
    """It is replicated, fetched by a new node, and found again as the checkpoint after a restart."""
    bucket, log = uuid4().hex, LogRecorder()
    value = b"v" * (MAX_ENTRY_BYTES - len(pack(Append("log", 1, b""), bytes(TAG_BYTES))))
    async with open_kv_store(servers[0], tmp_path / "replica", bucket, replicas=3) as store:
        with pytest.raises(TooLargeError, match=f"has {MAX_ENTRY_BYTES + 1} bytes"):
            await store.append(Append("audit", None, b"line"), Append("log", 1, value + b"v"))
        await store.append(Append("log", 1, value))
    for server, replica in product(servers, ("replica", "other")):
        async with open_kv_store(server, tmp_path / replica, bucket, log=log.logger) as store:
            assert (await store.last("log"), await store.last("audit")) == (Entry(1, value), None)
    assert log.entries == []
    await jetstream(servers[0], f"STREAM.DELETE.KV_{bucket}")


async def test_queued_appends_get_consecutive_positions(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    async with (
        open_kv_store(server, tmp_path / "a", bucket) as a,
        open_kv_store(server, tmp_path / "b", bucket, name="b") as b,
    ):
        pairs = [(Append(f"room/{n}", 1, b"record"), Append("audit", None, b"line of %d" % n)) for n in range(40)]
        await asyncio.gather(*(a.append(*pair) for pair in pairs))
        assert len(await list_keys(server, bucket, "log.>")) == 80
        await b.sync()
        entries = await b.entries("audit", 0, 100)
        assert [line.position for line in entries] == list(range(1, 41))
        assert {line.value for line in entries} == {b"line of %d" % n for n in range(40)}
    async with open_kv_store(server, tmp_path / "later", bucket, name="later") as later:
        assert await later.entries("audit", 0, 100) == entries


@pytest.mark.deadlines("real")
async def test_append_that_times_out_in_the_queue_is_not_written(
    server: JetStreamServer, bucket: str, tmp_path: Path
) -> None:
    async with open_kv_store(server, tmp_path / "replica", bucket) as store:
        server.send_signal(signal.SIGSTOP)
        try:
            appends = [store.append(Append("audit", None, b"%d" % number)) for number in range(5)]
            errors = await asyncio.gather(*appends, return_exceptions=True)
        finally:
            server.send_signal(signal.SIGCONT)
        # The first write times out at about the same moment as the queue, so the second may still get its turn.
        refused = {b"%d" % number for number, error in enumerate(errors) if "behind other writes" in str(error)}
        assert refused >= {b"2", b"3", b"4"}
        await store.append(Append("audit", None, b"later"))
        written = {entry.value for entry in await store.entries("audit", 0, 9)}
        assert b"later" in written
        assert not written & refused


async def test_two_writers_never_overlap(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    async with (
        open_kv_store(server, tmp_path / "a", bucket) as a,
        open_kv_store(server, tmp_path / "b", bucket, name="b") as b,
    ):
        values = {store: [b"%s %d" % (name, n) for n in range(60)] for name, store in ((b"a", a), (b"b", b))}
        for start in range(0, 60, 20):  # both writers have appends in flight
            pending = [
                store.append(Append("audit", None, value))
                for store in (a, b)
                for value in values[store][start : start + 20]
            ]
            await asyncio.gather(*pending)
        await asyncio.gather(a.sync(), b.sync())
        entries = await a.entries("audit", 0, 200)
        assert entries == await b.entries("audit", 0, 200)
        assert [line.position for line in entries] == list(range(1, 121))
        assert sorted(line.value for line in entries) == sorted(values[a] + values[b])


async def test_missed_messages_are_fetched(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    async with (
        open_kv_store(server, tmp_path / "a", bucket) as a,
        open_kv_store(server, tmp_path / "b", bucket, name="b") as b,
    ):
        config = (await jetstream(server, f"STREAM.INFO.KV_{bucket}"))["config"]
        await jetstream(server, f"STREAM.UPDATE.KV_{bucket}", {**config, "republish": None})
        for position in range(1, 6):
            await a.append(Append("log", position, b"v"))
            await b.sync()
            assert await b.last("log") == Entry(position, b"v")


async def test_existing_bucket_keeps_replica_count(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    client = await server.dial()
    kv = await client.jetstream().create_key_value(bucket=bucket, history=1)
    async with open_kv_store(server, tmp_path / "replica", bucket, replicas=3) as store:
        await store.append(Append("log", 1, b"v"))
        assert await store.claim("nonce", int(time.time()) + 60)
        assert (await store.status()).replicas == 1
        # Stock clients read what is there.
        assert b"v" in ((await kv.get("log.log.1")).value or b"")
        assert {key.partition(".")[0] for key in await kv.keys()} == {"log", "claim", "node"}
        assert (await kv.status()).values == 3
    async with open_kv_store(server, tmp_path / "replica", bucket) as store:  # the format version was recorded
        assert await store.last("log") == Entry(1, b"v")
    await client.close()


async def wait_stale(store: KvStore, reason: str) -> None:
    await eventually(lambda: reason in str(store.stale_reason()))
    with pytest.raises(StorageUnavailableError):
        await store.last("log")


async def test_replaced_bucket_stops_the_node(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    replica = tmp_path / "replica"
    async with open_kv_store(server, replica, bucket) as store:
        await store.append(Append("log", 1, b"lost"))
        await jetstream(server, f"STREAM.DELETE.KV_{bucket}")
        async with open_kv_store(server, tmp_path / "other", bucket, name="other") as other:
            await other.append(Append("log", 1, b"new"))
            await wait_stale(store, RECORDS_LOST)
    with closing(sqlite3.connect(replica)) as db:
        assert db.execute("SELECT value FROM entries").fetchall() == [(b"lost",)]
    replica.unlink()  # as the error advises
    async with open_kv_store(server, replica, bucket) as store:
        assert await store.entries("log", 0, 10) == [Entry(1, b"new")]


async def test_record_lost_while_connected_is_noticed_at_a_gap(
    server: JetStreamServer, bucket: str, tmp_path: Path
) -> None:
    """A node that is cut off keeps its connection, and the stream's sequences may have passed its own by then."""
    async with open_kv_store(server, tmp_path / "replica", bucket, lease=3600) as store:
        await store.append(Append("log", 1, b"lost"))
        await put_raw(server, bucket, "log.log.1", b"", KV_Operation="DEL")
        config = (await jetstream(server, f"STREAM.INFO.KV_{bucket}"))["config"]
        await jetstream(server, f"STREAM.UPDATE.KV_{bucket}", {**config, "republish": None})
        await put_raw(server, bucket, "node.other", b"missed")
        await wait_stale(store, RECORDS_LOST)


async def test_records_hidden_by_damage_are_applied_after_the_repair(
    server: JetStreamServer, bucket: str, tmp_path: Path
) -> None:
    replica, log, damaged = tmp_path / "replica", LogRecorder(), True
    async with open_kv_store(server, replica, bucket) as store:
        for change in (Append("log", 1, b"v"), Append("log", 2, b"a removal"), Append("later", 1, b"v")):
            await store.append(change)
    with without_triggers(replica) as db:
        db.execute("DELETE FROM entries WHERE position = 2")
    async with open_kv_store(
        server, replica, bucket, log=log.logger, wait_current=False, is_damaged=lambda: damaged
    ) as store:
        await eventually(store.nodes)
        await wait_stale(store, "replica of the records is damaged")
        damaged = False
        async with asyncio.timeout(TIMEOUT):
            await store.wait_current()
        assert await store.entries("log", 0, 10) == [Entry(1, b"v"), Entry(2, b"a removal")]
    assert [entry["event"] for entry in log.entries] == ["resynchronizing with the cluster"]


async def test_rolled_back_stream_is_detected(tmp_path: Path) -> None:
    replica = tmp_path / "replica"
    with run_servers(tmp_path / "servers", 1) as (server,):
        async with open_kv_store(server, replica, "b") as store:
            await store.append(Append("log", 1, b"kept"))
        server.send_signal(signal.SIGKILL)
        shutil.copytree(server.directory / "js", tmp_path / "image")
        server.start()
        async with open_kv_store(server, replica, "b") as store:
            await store.append(Append("log", 2, b"lost"))
        server.send_signal(signal.SIGKILL)
        shutil.rmtree(server.directory / "js")
        (tmp_path / "image").rename(server.directory / "js")
        server.start()
        async with open_kv_store(server, tmp_path / "other", "b", name="other") as other:
            for position in range(1, 10):  # reuses the lost sequences
                await other.append(Append("another", position, b"new"))
            async with open_kv_store(server, replica, "b", wait_current=False) as store:
                await wait_stale(store, RECORDS_LOST)


async def test_damaged_replica_is_rebuilt(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    replica, log = tmp_path / "replica", LogRecorder()
    async with open_kv_store(server, replica, bucket) as store:
        await store.append(Append("log", 1, b"v"))
    replica.write_bytes(b"not a database at all" * 100)
    async with open_kv_store(server, replica, bucket, log=log.logger) as store:
        assert await store.last("log") == Entry(1, b"v")
    await log.wait_for("rebuilding the local record replica")


async def test_schema_mismatch_rebuilds_replica(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    replica, log = tmp_path / "replica", LogRecorder()
    async with open_kv_store(server, replica, bucket) as store:
        await store.append(Append("log", 1, b"v"))
    with closing(sqlite3.connect(replica)) as db, db:
        db.execute("UPDATE checkpoint SET stream = 'other' || stream")
    async with open_kv_store(server, replica, bucket, log=log.logger) as store:
        assert await store.last("log") == Entry(1, b"v")
    await log.wait_for("rebuilding the local record replica", reason="the replica has a different schema version")


async def test_foreign_database_is_untouched(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    replica = tmp_path / "replica"
    with closing(sqlite3.connect(replica)) as db, db:
        db.execute("CREATE TABLE precious (x)")
    before = replica.read_bytes()
    with pytest.raises(StartupError, match="not a unibus store"):
        async with open_kv_store(server, replica, bucket):
            pass
    assert replica.read_bytes() == before


async def test_close_fails_wait_current(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    async with open_kv_store(server, tmp_path / "replica", bucket, wait_current=False) as store:
        pending = asyncio.ensure_future(store.wait_current())
        await store.close()
        with pytest.raises(StorageUnavailableError, match="closed"):
            await pending
        assert store.stale_reason() is not None


async def test_overwrite_and_delete_are_ignored(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    log = LogRecorder()
    async with open_kv_store(server, tmp_path / "replica", bucket, log=log.logger) as store:
        await store.append(Append("log", 1, b"true"))
        await store.append(Append("log", 2, b"true too"))
        await store.append(Append("checkpoint", 1, b"v"))
        forged = await get_raw(server, bucket, "log.log.2")
        await put_raw(server, bucket, "log.log.1", forged)
        await log.wait_for("record was overwritten in the cluster; keeping the original", log="log", position=1)
        await put_raw(server, bucket, "log.log.2", b"", KV_Operation="DEL")
        await log.wait_for("record was deleted from the cluster; keeping the local copy", key="log.log.2")
        await store.sync()
        assert await store.entries("log", 0, 10) == [Entry(1, b"true"), Entry(2, b"true too")]
        await store.append(Append("log", 3, b"next"))
    # A new node cannot recover the originals, so it must not serve.
    async with open_kv_store(server, tmp_path / "other", bucket, log=log.logger, wait_current=False) as other:
        await log.wait_for("cannot replicate records from the cluster")
        with pytest.raises(StorageUnavailableError, match="lacks records of log before position 3"):
            await other.last("log")


async def test_overwritten_audit_entry_is_ignored(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    log = LogRecorder()
    async with open_kv_store(server, tmp_path / "replica", bucket, log=log.logger) as store:
        for line in (b"one", b"two"):
            await store.append(Append("audit", None, line))
        await store.append(Append("checkpoint", 1, b"v"))
        forged = pack(Append("audit", None, b"forged"), bytes(16))
        await put_raw(server, bucket, "log.audit.2", forged)
        await log.wait_for("record was overwritten in the cluster; keeping the original", log="audit", position=2)
        await store.append(Append("audit", None, b"three"))
        assert [line.value for line in await store.entries("audit", 0, 10)] == [b"one", b"two", b"three"]


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("log.log.1", b""),
        ("log.log.1", b"\x02" + bytes(20)),
        ("log.log.1", b"\x02" + bytes(16) + b"\0\0\0\x01a\0\0\0\xffcut"),
        ("log.log.1", b"\x03" + bytes(20)),
        ("log.log.1", b"\x01" + bytes(20) + b"\0\0\0\xffcut"),
        ("log.lo=6F.1", b"\x01" + bytes(20)),
        ("log.log.01", b"\x01" + bytes(20)),
    ],
)
async def test_undecodable_entry_stops_node(
    server: JetStreamServer, bucket: str, tmp_path: Path, key: str, value: bytes
) -> None:
    async with open_kv_store(server, tmp_path / "replica", bucket, lease=0.2) as store:
        await put_raw(server, bucket, key, value)
        await eventually(lambda: "upgrade this node" in str(store.stale_reason()))
        with pytest.raises(StorageUnavailableError, match="upgrade this node"):
            await store.last("log")


async def test_persistent_error_is_logged_once(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    """A node may retry for hours, which must not fill the disk with log lines."""
    async with open_kv_store(server, tmp_path / "other", bucket):
        await put_raw(server, bucket, "log.log.01", b"\x01" + bytes(20))
    log = LogRecorder()
    async with open_kv_store(server, tmp_path / "replica", bucket, log=log.logger, wait_current=False):
        await log.wait_for("cannot replicate records from the cluster")
        await asyncio.sleep(0.5)
    reasons = [
        entry["reason"] for entry in log.entries if entry["event"] == "cannot replicate records from the cluster"
    ]
    assert len(reasons) == len(set(reasons))


async def test_dead_node_is_listed_until_deleted(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    async with open_kv_store(server, tmp_path / "a", bucket, name="gone.for good"):
        pass
    async with open_kv_store(server, tmp_path / "b", bucket, name="here") as store:
        await store.append(Append("log", 1, b"v"))
    async with open_kv_store(server, tmp_path / "b", bucket, name="here") as store:
        assert set(store.nodes()) == {"gone.for good", "here"}
        await put_raw(server, bucket, "node.gone=2Efor=20good", b"", KV_Operation="DEL")
        await store.sync()
        assert set(store.nodes()) == {"here"}
