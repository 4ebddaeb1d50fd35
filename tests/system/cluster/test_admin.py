"""Only an admin can change a running cluster, and never to a weaker configuration."""

import subprocess
from pathlib import Path

import pytest

from tests.integration.cli.commands import UNIBUS
from tests.support.builders import identity
from tests.support.cluster import Cluster, cluster
from tests.support.internals import context_of
from unibus.client.identities.identity_file import keep_identity
from unibus.errors import ConstraintError, ForbiddenError, NotFoundError

pytestmark = pytest.mark.slow


def scale(made: Cluster, ada: Path, replicas: str) -> subprocess.CompletedProcess[str]:
    """Run `unibus cluster scale` as ada."""
    command = [UNIBUS, "--ca", made.ca, "--url", made.urls("n2"), "--identity", ada, "cluster", "scale"]
    words = [*map(str, command), "--replicas", replicas]
    return subprocess.run(words, capture_output=True, text=True, timeout=30, check=False)


async def test_everything_is_kept_on_more_nodes_and_no_node_that_is_there_is_given_up(tmp_path: Path) -> None:
    async with cluster(tmp_path / "cluster") as made:
        for node in made.nodes:
            node.variables["UNIBUS_KV_REPLICAS"] = "1"
        await made.start()
        await made.found("bob")
        told = (await made.nodes[0].health())["store"]
        assert (told["replicas"], told["ha"]) == (1, False)
        async with made.enter("bob") as bob:
            for refused in (context_of(bob).api.keep_on(3), context_of(bob).api.give_up("n3")):
                with pytest.raises(ForbiddenError):
                    await refused
        keep_identity(identity("ada"), tmp_path / "ada.nk")
        assert scale(made, tmp_path / "ada.nk", "3").returncode == 0
        await made.until(lambda one: one["status"] == "ok" and one["store"]["ha"] and one["cluster"]["ha"])
        async with made.enter("ada") as ada:
            await context_of(ada).api.keep_on(3)
            with pytest.raises(ConstraintError, match="the cluster has 3 nodes"):
                await context_of(ada).api.keep_on(5)
            with pytest.raises(ConstraintError, match="cannot lower the replica count from 3"):
                await context_of(ada).api.keep_on(1)
            with pytest.raises(ConstraintError, match="n3 is still running"):
                await context_of(ada).api.give_up("n3")
            with pytest.raises(NotFoundError, match="n7"):
                await context_of(ada).api.give_up("n7")
            room = await ada.create_room("kept")
            await (await made.leader()).kill()
            await room.send("still there")
