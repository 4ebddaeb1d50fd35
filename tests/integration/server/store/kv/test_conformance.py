"""Conformance of the KV engine, on one server and on a cluster."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from uuid import uuid4

import pytest

from tests.support.store.conformance import StoreConformance
from tests.support.store.kv_servers import Server, jetstream, node
from tests.support.store.racing_conformance import OpenStore
from unibus.server.store.interface import Store


async def opened(servers: list[Server], directory: Path) -> AsyncIterator[OpenStore]:
    """Yield a factory that opens stores on the servers in turn, with separate replicas of one new bucket."""
    bucket = uuid4().hex
    async with AsyncExitStack() as ending:
        ending.push_async_callback(jetstream, servers[0], f"STREAM.DELETE.KV_{bucket}")
        count = 0

        async def open_store() -> Store:
            nonlocal count
            server = servers[count % len(servers)]
            count += 1
            replica = directory / f"replica-{count}"
            return await ending.enter_async_context(
                node(server, replica, bucket, name=f"node {count}", replicas=len(servers))
            )

        yield open_store


class TestOne(StoreConformance):
    @pytest.fixture
    async def open_store(self, server: Server, tmp_path: Path) -> AsyncIterator[OpenStore]:
        async for open_store in opened([server], tmp_path):
            yield open_store


@pytest.mark.system
class TestThree(StoreConformance):
    @pytest.fixture
    async def open_store(self, servers: list[Server], tmp_path: Path) -> AsyncIterator[OpenStore]:
        async for open_store in opened(servers, tmp_path):
            yield open_store
