"""Module-scoped nats-server fixtures."""

from collections.abc import AsyncIterator, Iterator
from uuid import uuid4

import pytest

from tests.support.store.kv_servers import JetStreamServer, jetstream, run_servers


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JetStreamServer]:
    """A standalone server."""
    with run_servers(tmp_path_factory.mktemp("server"), 1) as (instance,):
        yield instance


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[JetStreamServer]]:
    """A cluster of three."""
    with run_servers(tmp_path_factory.mktemp("servers"), 3) as cluster:
        yield cluster


@pytest.fixture
async def bucket(server: JetStreamServer) -> AsyncIterator[str]:
    """The name of a KV bucket on `server` that is deleted after the test."""
    name = uuid4().hex
    yield name
    await jetstream(server, f"STREAM.DELETE.KV_{name}")
