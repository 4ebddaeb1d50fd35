"""Conformance of the KV engine, on one server and on a cluster."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from uuid import uuid4

import pytest

from tests.support.store.conformance import StoreConformance
from tests.support.store.kv_servers import JetStreamServer, jetstream, open_kv_store
from tests.support.store.racing_conformance import OpenStore
from unibus.server.store.interface import Store


async def store_factory(servers: list[JetStreamServer], directory: Path) -> AsyncIterator[OpenStore]:
    """Yield a factory that opens stores on the servers in turn, with separate replicas of one new bucket."""
    bucket = uuid4().hex
    async with AsyncExitStack() as stack:
        stack.push_async_callback(jetstream, servers[0], f"STREAM.DELETE.KV_{bucket}")
        count = 0

        async def open_store() -> Store:
            nonlocal count
            server = servers[count % len(servers)]
            count += 1
            replica = directory / f"replica-{count}"
            return await stack.enter_async_context(
                open_kv_store(server, replica, bucket, name=f"node {count}", replicas=len(servers))
            )

        yield open_store


class TestSingleServer(StoreConformance):
    @pytest.fixture
    async def open_store(self, server: JetStreamServer, tmp_path: Path) -> AsyncIterator[OpenStore]:
        async for open_store in store_factory([server], tmp_path):
            yield open_store


class TestCluster(StoreConformance):
    @pytest.fixture
    async def open_store(self, servers: list[JetStreamServer], tmp_path: Path) -> AsyncIterator[OpenStore]:
        async for open_store in store_factory(servers, tmp_path):
            yield open_store
