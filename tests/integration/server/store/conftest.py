"""Module-scoped nats-server fixtures."""

from collections.abc import AsyncIterator, Iterator
from uuid import uuid4

import pytest

from tests.support.store.kv_servers import Server, jetstream, running


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A standalone server."""
    with running(tmp_path_factory.mktemp("server"), 1) as (one,):
        yield one


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Server]]:
    """A cluster of three."""
    with running(tmp_path_factory.mktemp("servers"), 3) as three:
        yield three


@pytest.fixture
async def bucket(server: Server) -> AsyncIterator[str]:
    """The name of a KV bucket on `server` that is deleted after the test."""
    name = uuid4().hex
    yield name
    await jetstream(server, f"STREAM.DELETE.KV_{name}")
