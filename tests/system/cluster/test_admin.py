"""Only an admin can change a running cluster, and never to a weaker configuration."""

import subprocess
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.cli import UNIBUS
from tests.support.cluster import Cluster, open_cluster
from tests.support.internals import context_of
from unibus.client._config.identity_file import save_identity
from unibus.errors import ConstraintError, ForbiddenError, NotFoundError

pytestmark = pytest.mark.slow


def scale(nodes: Cluster, ada: Path, replicas: str) -> subprocess.CompletedProcess[str]:
    """Run `unibus cluster scale` as ada."""
    command = [UNIBUS, "--ca", nodes.ca, "--url", nodes.urls("n2"), "--identity", ada, "cluster", "scale"]
    arguments = [*map(str, command), "--replicas", replicas]
    return subprocess.run(arguments, capture_output=True, text=True, timeout=30, check=False)


async def test_scaling_and_node_removal_rules(tmp_path: Path) -> None:
    async with open_cluster(tmp_path / "cluster") as nodes:
        for node in nodes.nodes:
            node.env["UNIBUS_KV_REPLICAS"] = "1"
        await nodes.start()
        await nodes.bootstrap("bob")
        store = (await nodes.nodes[0].health())["store"]
        assert (store["replicas"], store["ha"]) == (1, False)
        async with nodes.connect_as("bob") as bob:
            for call in (context_of(bob).api.set_replicas(3), context_of(bob).api.remove_peer("n3")):
                with pytest.raises(ForbiddenError):
                    await call
        save_identity(identity("ada"), tmp_path / "ada.nk")
        assert scale(nodes, tmp_path / "ada.nk", "3").returncode == 0
        await nodes.wait_for(
            lambda health: health["status"] == "ok" and health["store"]["ha"] and health["cluster"]["ha"]
        )
        async with nodes.connect_as("ada") as ada:
            await context_of(ada).api.set_replicas(3)
            with pytest.raises(ConstraintError, match="the cluster has 3 nodes"):
                await context_of(ada).api.set_replicas(5)
            with pytest.raises(ConstraintError, match="cannot lower the replica count from 3"):
                await context_of(ada).api.set_replicas(1)
            with pytest.raises(ConstraintError, match="n3 is still running"):
                await context_of(ada).api.remove_peer("n3")
            with pytest.raises(NotFoundError, match="n7"):
                await context_of(ada).api.remove_peer("n7")
            room = await ada.create_room("kept")
            await (await nodes.leader()).kill()
            await room.send("still there")
