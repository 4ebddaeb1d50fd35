"""Any two nodes serve, also after a second fault: a crash of the survivors, or a machine that returns."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.cluster import TIMEOUT, Cluster, Health, open_cluster
from tests.support.polling import eventually
from tests.support.two_faults import MESSAGES, crash_and_lose_n3, create_bus, read_history, remove_node, replace_node
from unibus.errors import ConstraintError, NotFoundError
from unibus.server.broker.scrub.serving import MAX_WAIT_SECONDS
from unibus.server.data_dir import REPLICA_FILE
from unibus.server.store.sqlite.files import SIDECAR_SUFFIXES

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    async with open_cluster(tmp_path / "cluster") as nodes:
        await create_bus(nodes)
        yield nodes


def codes(health: Health) -> set[str]:
    return set(health["reason_codes"].values())


def count_voters(health: Health) -> int | None:
    """A node that is still starting reports no cluster."""
    return health["cluster"] and health["cluster"]["size"]


def is_unconfirmed(health: Health) -> bool:
    history = health["broker"]["history"]
    return bool(history and history["served"] and history["unconfirmed"] and "history-unconfirmed" in codes(health))


async def wait_unconfirmed(cluster: Cluster) -> None:
    await cluster.wait_for(is_unconfirmed, cluster.others("n3"), timeout=TIMEOUT + MAX_WAIT_SECONDS)


async def test_two_nodes_serve_history_after_a_power_cut(cluster: Cluster, tmp_path: Path) -> None:
    await crash_and_lose_n3(cluster)
    assert await read_history(cluster) == MESSAGES
    await wait_unconfirmed(cluster)
    async with cluster.connect_as("ada") as ada:
        await ada.admin.backup(tmp_path / "backup")
    await cluster["n3"].start()
    await cluster.wait_healthy()


@pytest.mark.slow
async def test_history_stays_unconfirmed_after_a_restart_until_the_node_is_removed(cluster: Cluster) -> None:
    await crash_and_lose_n3(cluster)
    await wait_unconfirmed(cluster)
    await cluster["n1"].stop()
    await cluster["n1"].start()
    await wait_unconfirmed(cluster)
    await remove_node(cluster, "n3")
    await cluster.wait_for(
        lambda health: health["broker"]["ready"] and not is_unconfirmed(health), cluster.others("n3")
    )
    assert await read_history(cluster) == MESSAGES


@pytest.mark.slow
async def test_removal_works_after_the_survivors_have_restarted(cluster: Cluster, tmp_path: Path) -> None:
    survivors = cluster.others("n3")
    await cluster["n3"].kill()
    await asyncio.gather(*(node.stop() for node in survivors))
    await asyncio.gather(*(node.start() for node in survivors))
    for _ in range(2):
        await remove_node(cluster, "n3")
    await cluster.wait_for(lambda health: health["cluster"]["size"] == 2, survivors)
    with pytest.raises(NotFoundError, match="no node named n7"):
        await remove_node(cluster, "n7")

    await replace_node(cluster, "n3", "n4").start()
    await cluster.wait_healthy()
    async with cluster.connect_as("ada", "n1") as ada:
        await cluster["n1"].kill()
        assert await read_history(cluster) == MESSAGES
        await cluster.wait_for(lambda health: health["cluster"]["quorum"], cluster.others("n1"))
        await ada.admin.backup(tmp_path / "backup")  # through another node


@pytest.mark.slow
async def test_node_whose_daemon_hangs_is_not_removed(cluster: Cluster) -> None:
    cluster["n3"].send_signal(signal.SIGSTOP, child=False)
    with pytest.raises(ConstraintError, match="the nats-server of n3 is still running"):
        await remove_node(cluster, "n3")
    cluster["n3"].send_signal(signal.SIGSTOP)  # like a power cut, this leaves the routes open
    await remove_node(cluster, "n3")


async def wait_until_gone(cluster, old, members):
    await eventually(lambda: old.running.process.returncode is not None, "the removed node still runs", 2 * TIMEOUT)
    assert await old.running.wait() == os.EX_CONFIG
    assert "this node was removed from its cluster" in old.running.stderr

    def is_gone(health):
        votes = [node["voter"] for node in health["cluster"]["nodes"]]
        return health["cluster"]["size"] == len(members) and votes == [True] * len(members)

    await cluster.wait_for(is_gone, members)


async def test_removed_machine_that_returns_leaves_by_itself(cluster):
    old = cluster["n3"]
    await old.kill()
    for suffix in ("", *SIDECAR_SUFFIXES):  # a power cut in the node's first minute leaves the replica empty
        (old.data_dir / (REPLICA_FILE + suffix)).unlink(missing_ok=True)
    await remove_node(cluster, "n3")
    for _ in range(2):  # the second time, it does not even join
        await old.spawn()
        await wait_until_gone(cluster, old, cluster.others("n3"))
    assert await read_history(cluster) == MESSAGES


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("is_switched_off", [False, True], ids=["keeps running", "is switched off"])
async def test_returned_voter_is_removed_only_once_all_other_nodes_are_healthy(cluster, is_switched_off):
    old = cluster["n3"]
    await old.kill()
    await remove_node(cluster, "n3")
    await replace_node(cluster, "n3", "n4").start()
    await cluster.wait_healthy()
    await restart_one_by_one(cluster)  # this ends nats-server's ban, and the nodes must read the mark again

    await cluster["n2"].stop()
    await old.start()
    running = [*cluster.others("n2"), old]
    await cluster.wait_for(lambda health: "node-removed" in codes(health) and count_voters(health) == 4, running)
    await asyncio.sleep(10)  # several chances to decide
    assert await read_history(cluster) == MESSAGES
    assert old.running.process.returncode is None

    if is_switched_off:
        await old.kill()
    await cluster["n2"].start()
    if not is_switched_off:
        await wait_until_gone(cluster, old, cluster.nodes)
    await cluster.wait_for(lambda health: health["status"] == "ok" and health["cluster"]["size"] == 3)
    await cluster["n1"].kill()
    assert await read_history(cluster) == MESSAGES


@pytest.mark.slow
async def test_empty_node_takes_over_a_removed_name(cluster: Cluster) -> None:
    survivors = cluster.others("n3")
    await cluster["n3"].kill()
    await remove_node(cluster, "n3")
    await asyncio.gather(*(node.stop() for node in survivors))  # this ends nats-server's ban
    cluster["n3"].wipe()
    await cluster.start()
    await cluster["n3"].stop()
    await cluster["n3"].start()
    await cluster.wait_healthy()
    assert await read_history(cluster) == MESSAGES


async def restart_one_by_one(cluster: Cluster) -> None:
    for node in cluster.nodes:
        await node.stop()
        await node.start()
        await cluster.wait_for(is_healthy_without_blaming_the_network)


def is_healthy_without_blaming_the_network(health):
    assert "check the network" not in str(health["reasons"])
    return health["status"] == "ok"
