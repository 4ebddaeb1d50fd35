"""Node heartbeats in the record bucket."""

import asyncio
from pathlib import Path

from tests.support.store.kv_servers import open_kv_store, run_servers
from unibus.server.store.kv.engine import KvStore


async def wait_for_nodes(store: KvStore, *names: str) -> None:
    async with asyncio.timeout(10):
        while set(store.nodes()) != set(names):  # noqa: ASYNC110 - no event to wait for
            await asyncio.sleep(0.02)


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
