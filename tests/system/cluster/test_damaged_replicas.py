"""Disk damage is detected, reported, kept from readers and backups, and repaired only from an intact replica."""

import asyncio
import json
import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from subprocess import PIPE

import aiohttp
import pytest
from nats.errors import Error as NatsError

from tests.support.builders import identity
from tests.support.cli import UNIBUS
from tests.support.cluster import TIMEOUT, Cluster, ClusterNode, Health, open_cluster
from tests.support.disk_damage import first_block, flip_bit, truncate
from tests.support.polling import eventually
from unibus._errors import BrokerUnavailableError
from unibus.client._config.identity_file import save_identity
from unibus.deploy.hosts.health import describe_damage, parse_health
from unibus.errors import ConstraintError
from unibus.model.api.damage import DamageReport
from unibus.server.broker.scrub.serving import MAX_WAIT_SECONDS
from unibus.server.broker.session.stall import UNRESPONSIVE_TIMEOUT

pytestmark = pytest.mark.timeout(240)

MESSAGES = [f"message {number}".encode() for number in range(200)]
BLOB = os.urandom(600_000)


@pytest.fixture
async def nodes(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Cluster]:
    """Three nodes with 200 messages and a blob. The optional parameter is the scrub interval."""
    async with open_cluster(tmp_path / "cluster") as running:
        for node in running.nodes:
            node.env["UNIBUS_SCRUB_INTERVAL"] = str(getattr(request, "param", 3600))
        await running.start()
        await running.bootstrap()
        (tmp_path / "blob").write_bytes(BLOB)
        async with running.connect_as("ada") as ada:
            room = await ada.create_room("ops")
            for message in MESSAGES:
                await room.send(message)
            await (await ada.create_room("files")).put_blob(tmp_path / "blob", "blob")
        yield running
        for node in running.nodes:
            (tmp_path / f"{node.name}.log").write_text("".join(run.stderr for run in node.daemons))


def states(health: Health) -> dict[tuple[str, str], str]:
    return {(replica["node"], replica["content"]): replica["state"] for replica in health["broker"]["replicas"]}


def logged(node: ClusterNode, event: str) -> set[object]:
    return {entry["content"] for entry in node.running.log if entry["event"] == event}


async def readiness(nodes: Cluster, node: ClusterNode) -> str:
    async with aiohttp.ClientSession() as session, session.get(f"{node.url}/readyz", ssl=nodes.tls) as response:
        return (await response.text()).strip()


async def wait_intact(nodes: Cluster) -> None:
    await nodes.wait_for(
        lambda health: health["status"] == "ok" and list(states(health).values()) == ["intact"] * 9,
        # nats-server 2.15.1 often hangs after it starts on damaged files, until the daemon restarts it.
        timeout=UNRESPONSIVE_TIMEOUT + 2 * TIMEOUT,
    )


async def wait_compared_without_n3(nodes: Cluster) -> None:
    def compared(health: Health) -> bool:
        assert "intact" not in states(health).values()
        details = [replica["detail"] for replica in health["broker"]["replicas"]]
        joined = "has not joined" not in str(health["reasons"]) and health["initialized"]
        return joined and details == ["it could not be compared with every replica"] * 6

    await nodes.wait_for(compared, nodes.others("n3"))


async def assert_complete_reads(nodes: Cluster) -> None:
    """Read often enough that JetStream picks every replica."""
    async with nodes.connect_as("ada") as ada:
        room = await ada.room("ops")

        async def read() -> list[bytes]:
            return [message.data async for message in room.messages("start", follow=False)]

        assert await asyncio.gather(*(read() for _ in range(12))) == [MESSAGES] * 12
        files, target = await ada.room("files"), nodes.base / "download"
        (blob,) = await files.blobs()
        for _ in range(6):
            await files.get_blob(blob, target)
            assert target.read_bytes() == BLOB
            target.unlink()


async def test_damage_found_at_start_is_hidden_from_readers_and_repaired(nodes: Cluster) -> None:
    victim = nodes["n3"]
    await victim.stop()
    truncate(first_block(victim.data_dir, "messages"))
    flip_bit(first_block(victim.data_dir, "records"), b".log.")
    first_block(victim.data_dir, "blobs").unlink()
    await victim.start()
    await assert_complete_reads(nodes)
    await wait_intact(nodes)
    assert logged(victim, "replica damaged")
    assert logged(victim, "replica intact") == {"messages", "records", "blobs"}
    assert not any(logged(node, "replica damaged") for node in nodes.others("n3"))
    await nodes["n1"].stop()
    await assert_complete_reads(nodes)


@pytest.mark.slow
async def test_damage_is_reported_and_kept_while_a_peer_is_down(nodes: Cluster) -> None:
    victim = nodes["n2"]
    await victim.stop()
    await nodes["n3"].stop()
    flip_bit(first_block(victim.data_dir, "messages"))
    flip_bit(first_block(victim.data_dir, "records"), b".log.", occurrence=1)
    flip_bit(first_block(victim.data_dir, "blobs"), b"-blobs.C.", occurrence=1)
    await victim.start()
    reports = await nodes.wait_for(
        lambda health: health["broker"]["ready"] and list(states(health).values()).count("damaged") == 3,
        nodes.others("n3"),
    )
    for health in reports.values():
        assert "the messages replica on n2 is damaged: it has lost at least 1 of its entries" in health["reasons"]
    async with aiohttp.ClientSession() as session, session.get(f"{victim.url}/metrics", ssl=nodes.tls) as response:
        assert 'unibus_replica_damaged{content="blobs",node="n2"} 1.0' in await response.text()
    await assert_complete_reads(nodes)
    assert "replica of the records is damaged" in await readiness(nodes, victim)
    assert await readiness(nodes, nodes["n1"]) == "ready"
    async with nodes.connect_as("ada") as ada:
        with pytest.raises(ConstraintError, match="replica on n2 is damaged"):
            await ada.admin.remove_node("n3")
        damaged = {item.name for item in (await ada.admin.verify_storage()).damage}
        assert damaged == {"n2/messages", "n2/records", "n2/blobs"}
        await ada.admin.backup(nodes.base / "backup")
    assert "n2 is damaged" in describe_damage({"n1": parse_health(503, json.dumps(reports["n1"]).encode())})
    assert not logged(victim, "replica rebuilding")
    await nodes["n3"].start()
    await wait_intact(nodes)


@pytest.mark.slow
async def test_two_nodes_with_the_same_damage_are_rebuilt_from_the_third(nodes: Cluster) -> None:
    await asyncio.gather(*(node.stop() for node in nodes.nodes))
    for node in nodes.others("n3"):
        truncate(first_block(node.data_dir, "messages"))
    await asyncio.gather(*(node.start() for node in nodes.nodes))
    await wait_intact(nodes)
    await assert_complete_reads(nodes)


@pytest.mark.slow
@pytest.mark.timeout(400)
async def test_equally_damaged_replicas_are_never_confirmed_while_the_third_is_down(nodes: Cluster) -> None:
    def is_served(health: Health) -> bool:
        history = health["broker"]["history"] or {"served": False, "unconfirmed": False}
        assert history["served"] == history["unconfirmed"]
        return bool(history["served"])

    await asyncio.gather(*(node.stop() for node in nodes.nodes))
    damaged = nodes.others("n3")
    for node in damaged:
        truncate(first_block(node.data_dir, "messages"))
    for _ in range(2):  # a restart must not clear the suspicion
        await asyncio.gather(*(node.close() for node in damaged))
        await asyncio.gather(*(node.start() for node in damaged))
        reports = await nodes.wait_for(is_served, damaged, timeout=TIMEOUT + MAX_WAIT_SECONDS)
        assert all("history-unconfirmed" in health["reason_codes"].values() for health in reports.values())
    async with nodes.connect_as("ada") as ada:  # this is the price of serving without the third node
        room = await ada.room("ops")
        assert 0 < len([message async for message in room.messages("start", follow=False)]) < len(MESSAGES)
    await nodes["n3"].start()
    await wait_intact(nodes)
    assert all("messages" in logged(node, "replica damaged") for node in damaged)
    await assert_complete_reads(nodes)


@pytest.mark.slow
async def test_verify_tells_intact_from_unchecked(nodes: Cluster) -> None:
    await wait_intact(nodes)
    async with nodes.connect_as("ada") as ada:
        for _ in range(8):  # a new consumer does not always answer the first request
            assert await ada.admin.verify_storage() == DamageReport(damage=[])

    await asyncio.gather(*(node.stop() for node in nodes.nodes))
    await asyncio.gather(*(node.start() for node in nodes.others("n3")))
    await wait_compared_without_n3(nodes)
    await assert_complete_reads(nodes)
    save_identity(identity("ada"), nodes.base / "ada.nk")
    options = ("--json", "--url", nodes["n1"].url, "--ca", nodes.ca, "--identity", nodes.base / "ada.nk")
    process = await asyncio.create_subprocess_exec(UNIBUS, *options, "verify", stdout=PIPE)
    report = json.loads((await process.communicate())[0])
    assert (process.returncode, report["ok"], report["damage"], len(report["unchecked"])) == (3, False, [], 9)


@pytest.mark.slow
async def test_node_that_is_ahead_of_two_restored_snapshots_serves_nobody(nodes: Cluster, tmp_path: Path) -> None:
    restored, ahead = nodes.others("n3"), nodes["n3"]
    async with nodes.connect_as("ada") as ada:
        await ada.admin.add_user("bob", identity("bob").card())
    await asyncio.gather(*(node.stop() for node in nodes.nodes))
    for node in restored:
        shutil.copytree(node.data_dir, tmp_path / node.name)
    await nodes.start()
    async with nodes.connect_as("ada", "n3") as ada:
        await ada.admin.revoke_user("bob")
    await asyncio.gather(*(node.stop() for node in nodes.nodes))
    for node in restored:
        node.wipe()
        (tmp_path / node.name).rename(node.data_dir)
    # Each start raises their Raft term. If that of n3 were higher, it could become the leader, and lose nothing.
    for restart in range(3):
        await asyncio.gather(*(node.stop() for node in restored if restart))
        await asyncio.gather(*(node.start() for node in restored))
        await wait_compared_without_n3(nodes)

    await ahead.start()
    await nodes.wait_for(
        lambda health: "has lost records that this node has applied" in str(health["reasons"]), [ahead]
    )
    assert await readiness(nodes, ahead) != "ready"
    with pytest.raises(NatsError, match="Authorization"):
        async with nodes.stock_client("n3", "bob"):
            pass

    await ahead.stop()  # accept the loss, as health advises
    ahead.wipe()
    await ahead.start()
    await wait_intact(nodes)


@pytest.mark.slow
async def test_nothing_is_discarded_without_an_intact_replica(nodes: Cluster) -> None:
    await asyncio.gather(*(node.stop() for node in nodes.nodes))
    for number, node in enumerate(nodes.nodes):
        flip_bit(first_block(node.data_dir, "messages"), occurrence=number)
    await asyncio.gather(*(node.start() for node in nodes.nodes))
    await nodes.wait_for(lambda health: "no other replica of ROOMS is intact" in str(health["reasons"]))
    assert not any(logged(node, "replica rebuilding") for node in nodes.nodes)
    async with nodes.connect_as("ada") as ada:
        with pytest.raises(BrokerUnavailableError, match="cannot back up while the messages replica"):
            await ada.admin.backup(nodes.base / "backup")

        async def is_reader_told() -> bool:
            reports = []
            room = await ada.room("ops")
            async for _ in room.messages("start", follow=False, on_rejected=reports.append):
                pass
            return any("may be missing" in report.summary for report in reports)

        await eventually(is_reader_told, timeout=TIMEOUT)


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [15], indirect=True)  # longer than nats-server caches a file
@pytest.mark.parametrize("fault", ["truncated", "deleted"])
async def test_periodic_scrub_repairs_a_running_leader(nodes: Cluster, fault: str) -> None:
    await wait_intact(nodes)
    victim = await nodes.leader("messages")
    block = first_block(victim.data_dir, "messages")
    truncate(block)  # deletion alone does no harm until nats-server closes the file
    if fault == "deleted":
        shutil.rmtree(block.parent)
    await nodes.wait_for(lambda _: bool(logged(victim, "replica damaged")), [victim], timeout=2 * TIMEOUT)
    await wait_intact(nodes)
    await assert_complete_reads(nodes)


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [1], indirect=True)
async def test_retention_and_deletion_are_not_damage(nodes: Cluster, tmp_path: Path) -> None:
    async with nodes.connect_as("ada") as ada:
        room = await ada.create_room("short-lived")
        for round_number in range(12):
            if round_number == 4:
                await nodes["n3"].stop()
            if round_number == 7:
                await nodes["n3"].start()
            await room.send(os.urandom(30_000))
            await room.set_retention(max_age=None, max_bytes=70_000 + round_number)
            await room.delete_blob(await room.put_blob(tmp_path / "blob", "blob"))
            await asyncio.sleep(0.2)
        assert len([message async for message in room.messages("start", follow=False)]) < 12
    await wait_intact(nodes)
    assert not any("replica damaged" in run.stderr for node in nodes.nodes for run in node.daemons)

    # Truncation also removes the markers of deleted messages. Their return must not discredit the other replicas.
    await nodes["n3"].stop()
    for content in ("messages", "records", "blobs"):
        truncate(first_block(nodes["n3"].data_dir, content))
    await nodes["n3"].start()
    await wait_intact(nodes)
    assert not any(logged(node, "replica damaged") for node in nodes.others("n3"))
    await assert_complete_reads(nodes)
