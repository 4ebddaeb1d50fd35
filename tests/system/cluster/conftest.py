"""One cluster per test module. Each test must leave it healthy."""

from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from tests.support.cluster import Cluster, open_cluster
from tests.support.polling import eventually
from tests.support.users import add_users

USERS = ("bob", "carol", "dave", "erin")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Cluster]:
    """Three nodes. The bus was created on n2, with ada as admin and `USERS`."""
    async with open_cluster(tmp_path_factory.mktemp("cluster")) as nodes:
        await nodes.start()
        tokens = [nodes.token_path(node.name) for node in nodes.nodes]
        assert all(token.exists() for token in tokens)
        nodes.used_token = tokens[0].read_text().strip()
        await nodes.bootstrap(at="n2")
        for node in nodes.nodes:  # every node must know the bus immediately
            async with nodes.connect_as("ada", node.name, only=True):
                pass
        async with nodes.connect_as("ada") as ada:
            await add_users(ada, *USERS)
        await eventually(lambda: not any(token.exists() for token in tokens))
        yield nodes
