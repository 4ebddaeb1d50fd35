"""Only an admin can change a running cluster, and never to a weaker configuration."""

import asyncio
import json
from pathlib import Path

import pytest

from tests.support.advice import follow
from tests.support.builders import identity
from tests.support.cli import CliUser
from tests.support.cluster import open_cluster
from tests.support.internals import context_of
from unibus.client._config.identity_file import save_identity
from unibus.deploy.cluster.nodes import parse
from unibus.deploy.hosts.health import find_unapplied_settings, parse_health
from unibus.errors import ConstraintError, ForbiddenError, NotFoundError

pytestmark = pytest.mark.slow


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
        machine = CliUser(tmp_path / "ada", nodes.urls("n2"))
        save_identity(identity("ada"), machine.identity)
        rows = "".join(f"NODE=n{n} 192.0.2.{n} 10.9.0.{n} root /opt/unibus\n" for n in (1, 2, 3))
        report = parse_health(200, json.dumps(await nodes["n1"].health()).encode())
        (problem,) = find_unapplied_settings(parse(f"CLUSTER_NAME=trial\nKV_REPLICAS=3\n{rows}"), {"n1": report})
        await asyncio.to_thread(follow, machine, problem, "cluster scale", "--ca", str(nodes.ca))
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
