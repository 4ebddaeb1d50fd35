"""A nats-server cluster shared by the tests of one module."""

from collections.abc import Iterator

import pytest

from tests.support.store.kv_servers import JetStreamServer, run_servers


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[JetStreamServer]]:
    with run_servers(tmp_path_factory.mktemp("servers"), 3) as cluster:
        yield cluster
