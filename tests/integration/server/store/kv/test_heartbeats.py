"""Node heartbeats in the record bucket."""

import asyncio
from pathlib import Path

import pytest
from nats.aio.msg import Msg

from tests.support.directories import find_files
from tests.support.polling import eventually
from tests.support.store.kv_servers import TIMEOUT, JetStreamServer, jetstream, open_kv_store, put_raw, run_servers
from unibus._errors import StorageUnavailableError
from unibus.server.store.interface import Append
from unibus.server.store.kv.engine import KvStore
from unibus.server.store.kv.entry import TAG_BYTES, pack
from unibus.server.store.kv.follower import BucketFollower


async def wait_for_nodes(store: KvStore, *names: str) -> None:
    async with asyncio.timeout(10):
        await eventually(lambda: set(store.nodes()) == set(names))


async def test_removed_node_disappears_everywhere(tmp_path: Path) -> None:
    with run_servers(tmp_path / "servers", 1) as (server,):
        async with (
            open_kv_store(server, tmp_path / "a", "b", name="one") as first,
            open_kv_store(server, tmp_path / "b", "b", name="two") as second,
        ):
            async with open_kv_store(server, tmp_path / "c", "b", name="three"):
                await wait_for_nodes(first, "one", "two", "three")
            await first.remove_node("three")
            await wait_for_nodes(first, "one", "two")
            await wait_for_nodes(second, "one", "two")
            async with open_kv_store(server, tmp_path / "d", "b", name="four") as fourth:
                await wait_for_nodes(fourth, "one", "two", "four")


async def test_only_a_node_that_never_joined_takes_over_a_removed_name(
    server: JetStreamServer, bucket: str, tmp_path: Path
) -> None:
    """The replica is empty in both cases, as after a power cut in a node's first minute."""
    async with open_kv_store(server, tmp_path / "one", bucket, name="one") as first:
        async with open_kv_store(server, tmp_path / "old", bucket, name="two"):
            await wait_for_nodes(first, "one", "two")
        await first.remove_node("two")
        for replica, removed in (("old", {"two"}), ("new", set()), ("new", set())):
            async with open_kv_store(server, tmp_path / replica, bucket, name="two") as second:
                assert second.removed_nodes() == removed


async def test_node_is_listed_although_its_heartbeat_is_replaced_during_the_load(
    server: JetStreamServer, bucket: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    load, loaded = BucketFollower.load_roster, list[set[str]]()

    async def load_late(follower: BucketFollower, until: int) -> None:
        await put_raw(server, bucket, "node.other", b"replaces the heartbeat from before `until`")
        await load(follower, until)
        loaded.append(set(follower._roster.heartbeats()))  # noqa: SLF001 - the store lists it later anyway

    monkeypatch.setattr(BucketFollower, "load_roster", load_late)
    async with open_kv_store(server, tmp_path / "replica", bucket, name="one"):
        assert loaded == [{"one", "other"}]


async def test_replaced_heartbeats_do_not_fill_the_disk(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    """nats-server frees space in blocks of 4 MiB. The records in between, which stay, must not pin those blocks."""
    async with open_kv_store(server, tmp_path / "replica", bucket) as store:
        for position in range(1, 65):
            await put_raw(server, bucket, "node.other", bytes(512 << 10))
            await store.append(Append("log", position, b"stays"))
    assert 0 < sum(path.stat().st_size for path in find_files(server.directory, f"KV_{bucket}/msgs/*.blk")) < 16 << 20


async def test_unannounced_write_is_found_without_a_request(
    server: JetStreamServer, bucket: str, tmp_path: Path
) -> None:
    """Only the leader knows of it, as when its node died and its republished message was lost."""
    async with open_kv_store(server, tmp_path / "replica", bucket) as store:
        config = (await jetstream(server, f"STREAM.INFO.KV_{bucket}"))["config"]
        await jetstream(server, f"STREAM.UPDATE.KV_{bucket}", {**config, "republish": None})
        applied = asyncio.Event()
        store.on_entry(lambda *_: applied.set())
        await put_raw(server, bucket, "log.log.1", pack(Append("log", 1, b"v"), bytes(TAG_BYTES)))
        await asyncio.wait_for(applied.wait(), TIMEOUT)


@pytest.mark.deadlines("real")
async def test_writes_resume_after_one_was_lost(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    client = await server.dial()
    async with open_kv_store(server, tmp_path / "replica", bucket) as store:
        config = (await jetstream(server, f"STREAM.INFO.KV_{bucket}"))["config"]
        await client.subscribe(f"$KV.{bucket}.claim.*")  # receives the write instead of the stream, and never replies
        subjects = [f"$KV.{bucket}.node.*", f"$KV.{bucket}.log.>"]
        await jetstream(server, f"STREAM.UPDATE.KV_{bucket}", {**config, "subjects": subjects})
        with pytest.raises(StorageUnavailableError, match="outcome of the write is unknown"):
            await store.claim("nonce", 2**40)
        await store.append(Append("log", 1, b"v"))
    await client.close()


async def test_peer_that_is_ahead_of_the_leader_forces_writes(
    server: JetStreamServer, bucket: str, tmp_path: Path
) -> None:
    """That is how a deposed leader looks to a node that still reaches it and the new one's clients."""

    async def answer(poll: Msg) -> None:
        info = await jetstream(server, f"STREAM.INFO.KV_{bucket}")
        await poll.respond(f"{info['created']} {info['state']['last_seq'] + 1}".encode())

    client = await server.dial()
    async with open_kv_store(server, tmp_path / "replica", bucket):
        await client.subscribe(f"unibus.poll.{bucket}.node.peer.>", cb=answer)
        await put_raw(server, bucket, "node.peer", b"")
        writes = await client.subscribe(f"unibus.feed.{bucket}.node.{server.name}")
        for _ in range(2):
            await writes.next_msg(TIMEOUT)
    await client.close()
