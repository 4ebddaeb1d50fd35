"""Three brokers: cross-node delivery, node failure, and loss and recovery of the quorum."""

import asyncio
import json
import os
import signal
from contextlib import AsyncExitStack, ExitStack
from dataclasses import replace
from pathlib import Path
from typing import cast

import nats.errors
import pytest

from tests.support.broker.cluster import NAMES, BrokerCluster, is_ready, three_brokers
from tests.support.broker.harness import (
    OTHER_ROOM,
    ROOM,
    TIMEOUT,
    BrokerHarness,
    DeliveryReader,
    LogRecorder,
    MemberConnection,
    build_broker,
    can_connect,
)
from tests.support.builders import DirectoryBuilder
from tests.support.polling import eventually
from tests.support.processes import freeze, nats_server_pids
from unibus._errors import StartupError
from unibus.deploy.ports import free_ports
from unibus.model.api.health import ClusterStatus
from unibus.model.records import read_record
from unibus.model.subjects import STREAM
from unibus.server.broker.broker import Broker
from unibus.server.broker.scrub import replica_gate
from unibus.server.broker.settings.options import BrokerOptions


async def call_api(broker: Broker, call: str, body: object = None) -> dict[str, object]:
    """Call the JetStream API over a separate connection."""
    client = await broker.supervisor.connect()
    try:
        reply = await client.request(f"$JS.API.{call}", json.dumps(body).encode() if body else b"", timeout=10)
        return dict(json.loads(reply.data))
    finally:
        await client.close()


async def consumers(broker: Broker) -> object:
    """List the deliveries' consumers. The scrubber's come and go at any time."""
    names = cast("list[str]", (await call_api(broker, f"CONSUMER.NAMES.{STREAM}"))["consumers"])
    return [name for name in names if not name.startswith("scrub-")]


async def consumer_is_gone(broker: Broker, token: str) -> bool:
    return token not in str(await consumers(broker))


async def consumer_host(broker: Broker, token: str) -> object:
    """Return the node that hosts a consumer."""
    placement = (await call_api(broker, f"CONSUMER.INFO.{STREAM}.{token}"))["cluster"]
    assert isinstance(placement, dict)
    return placement["leader"]


async def publish(connection: MemberConnection, body: bytes) -> None:
    """Publish with retries, as clients do during an election."""
    async with asyncio.timeout(30):
        while True:
            try:
                response = await connection.publish(data=body, Nats_Msg_Id=body.decode())
            except nats.errors.Error:
                response = {"error": "not now"}
            if "error" not in response:
                return
            await asyncio.sleep(0.05)


async def read(connection: MemberConnection, **fields: object) -> DeliveryReader:
    """Open a delivery from the start, with retries."""
    async with asyncio.timeout(30):
        while "error" in (delivery := await connection.read(**fields)).response:  # noqa: ASYNC110 - no event to wait for
            await asyncio.sleep(0.05)
    return delivery


async def test_delivery_across_nodes(tmp_path: Path) -> None:
    async with three_brokers(tmp_path) as cluster, AsyncExitStack() as stack:
        one, two, three = (cluster.nodes[name] for name in NAMES)
        alice, bob = one.member(ROOM), two.member(ROOM)
        alice_conn = await stack.enter_async_context(one.connect(alice))
        bob_conn = await stack.enter_async_context(two.connect(bob))
        second_conn = await stack.enter_async_context(three.connect(alice))
        deliveries = [await connection.read() for connection in (alice_conn, bob_conn, second_conn)]
        assert [delivery.response for delivery in deliveries] == [{"after": 0}] * 3
        await alice_conn.publish(data=b"from one")
        await second_conn.publish(data=b"from three")
        for delivery in deliveries:
            assert await delivery.bodies(2) == [b"from one", b"from three"]
        # Each daemon handles only its own server's connections and deliveries.
        await eventually(lambda: all(harness.broker.status().connections == 1 for harness in (one, two, three)))
        for harness in (one, two, three):
            assert harness.broker.status().consumers == 1
            assert "invalid callout request" not in {entry["event"] for entry in harness.log.entries}
        assert cluster.policy.calls.qsize() == 3 + 2 * 3  # three logins, and two checks per delivery

        # A lookup through one node sees the frame that its user has just stored through another.
        lookup = {"last_of": (await read(alice_conn, own=True)).token}
        stored = await second_conn.publish()

        async def look_up() -> dict[str, object] | None:
            response = await alice_conn.request_delivery(lookup)
            return None if "error" in response else response  # a new replica is unverified at first

        assert await eventually(look_up) == {"seq": stored["seq"]}
        await one.broker.announce({alice.user}, read_record(DirectoryBuilder().records[0]), {})
        for broker in (one.broker, three.broker):
            await broker.disconnect(alice.user)
        await alice_conn.closed.wait()
        await second_conn.closed.wait()
        assert not bob_conn.closed.is_set()
        assert await consumers(one.broker) == [deliveries[1].token]


async def test_cluster_status(tmp_path: Path) -> None:
    async with three_brokers(tmp_path) as cluster:
        broker = cluster.nodes["one"].broker

        def current_status() -> ClusterStatus:
            cluster_status = broker.status().cluster
            assert cluster_status is not None
            return cluster_status

        await eventually(
            lambda: current_status().size == 3 and len(current_status().peers) == 2
        )  # two are enough to be ready
        status, cluster_status = broker.status(), current_status()
        assert (cluster_status.name, cluster_status.quorum, cluster_status.ha) == ("trio", True, True)
        assert cluster_status.route_tls is True
        assert cluster_status.route_tls_not_after
        assert cluster_status.leader in NAMES
        assert [peer.name for peer in cluster_status.peers] == ["three", "two"]
        assert cluster_status.streams[STREAM].replicas == 3
        assert status.auth == "enforce"


async def test_cluster_survives_killed_leader(tmp_path: Path) -> None:
    async with three_brokers(tmp_path) as cluster, AsyncExitStack() as stack:
        victim = cluster.leader
        survivor = next(name for name in NAMES if name != victim)
        member = cluster.nodes[survivor].member(ROOM)
        victim_conn = await stack.enter_async_context(cluster.nodes[victim].connect(member))
        survivor_conn = await stack.enter_async_context(cluster.nodes[survivor].connect(member))
        orphan = await victim_conn.read()
        await publish(survivor_conn, b"before")
        os.kill(cluster.pid(victim), signal.SIGKILL)
        await victim_conn.closed.wait()
        # Keep listening to the orphaned consumer through a node that does not track it.
        await survivor_conn.client.subscribe(f"dlv.{member.user}.{orphan.token}", cb=orphan.on_message)
        await publish(survivor_conn, b"after")
        assert await (await read(survivor_conn)).bodies(2) == [b"before", b"after"]
        await cluster.wait_ready()
        assert cluster.nodes[victim].broker.status().restarts == 1
        assert cluster.nodes[survivor].broker.status().restarts == 0

        await eventually(lambda: consumer_is_gone(cluster.nodes[survivor].broker, orphan.token))
        while orphan.pending:
            await orphan.next()
        await publish(survivor_conn, b"unheard")
        assert orphan.pending == 0


async def test_node_recovers_after_quorum_loss(tmp_path: Path) -> None:
    async with three_brokers(tmp_path) as cluster, AsyncExitStack() as stack:
        one = cluster.nodes["one"]
        mallory, bob = one.member(ROOM), one.member(ROOM)
        mallory_conn = await stack.enter_async_context(one.connect(mallory))
        bob_conn = await stack.enter_async_context(one.connect(bob))
        while await consumer_host(one.broker, (delivery := await mallory_conn.read()).token) != "one":
            pass  # a consumer on another node would stop with that node
        pid = cluster.pid("one")
        for name in ("two", "three"):
            await cluster.stop(name)
        await eventually(lambda: not is_ready(one))
        await eventually(lambda: one.broker.status().reason == "waiting for the cluster: 1 of 3 nodes")
        # The consumer cannot be deleted now, so its reader is disconnected and cannot log in.
        del one.policy.rooms[mallory.user]
        await asyncio.wait_for(one.broker.revoke_room(mallory.user, ROOM), 10)
        await mallory_conn.closed.wait()
        one.policy.rooms[mallory.user] = set()
        assert not await can_connect(one, mallory)
        assert not bob_conn.closed.is_set()
        assert cluster.pid("one") == pid
        for name in ("two", "three"):
            await cluster.start(name)
        await cluster.wait_ready()
        assert one.broker.status().restarts == 0
        await one.log.wait_for("cluster available")
        await eventually(lambda: can_connect(one, mallory))
        assert delivery.token not in str(await consumers(one.broker))
        reconnected = await stack.enter_async_context(one.connect(mallory))
        await reconnected.client.subscribe(f"dlv.{mallory.user}.{delivery.token}", cb=delivery.on_message)
        await reconnected.client.flush()
        await publish(bob_conn, b"later")
        assert await (await read(bob_conn)).bodies(1) == [b"later"]
        assert delivery.pending == 0


async def test_consumer_deletion_needs_a_quorum(tmp_path: Path) -> None:
    async with three_brokers(tmp_path) as cluster, AsyncExitStack() as stack:
        leader = cluster.nodes[name := cluster.leader]
        mallory, bob = leader.member(ROOM), leader.member(ROOM)
        delivery = await read(await stack.enter_async_context(leader.connect(mallory)))
        with ExitStack() as frozen:
            for pid in [cluster.pid(other) for other in NAMES if other != name]:
                frozen.callback(os.kill, pid, signal.SIGCONT)
                freeze(pid)
            leader.policy.rooms[mallory.user] = set()
            await leader.broker.revoke_room(mallory.user, ROOM)
            await asyncio.sleep(4.5)  # meanwhile the leader reports "consumer not found"
            assert not await can_connect(leader, mallory)
            assert await can_connect(leader, bob)
        await eventually(lambda: can_connect(leader, mallory))
        assert await consumer_is_gone(leader.broker, delivery.token)


@pytest.mark.slow
async def test_duplicate_node_name_stops_newcomer(tmp_path: Path) -> None:
    async with three_brokers(tmp_path) as cluster:
        settings = replace(cluster.options("one"), port=free_ports(1)[0])
        (tmp_path / "impostor").mkdir()
        options = BrokerOptions(tmp_path / "impostor", port=0, node="one", cluster=settings)
        second = build_broker(options, cluster.policy, LogRecorder().logger)
        await second.start()
        try:
            with pytest.raises(StartupError, match="a node called one already: choose another name with --node-name"):
                await asyncio.wait_for(asyncio.shield(second.supervisor.failed), TIMEOUT)
        finally:
            await second.stop()
        assert nats_server_pids(tmp_path / "impostor") == []
        await cluster.wait_ready()
        assert [harness.broker.status().restarts for harness in cluster.nodes.values()] == [0, 0, 0]


async def test_raised_replica_count_survives_restart(tmp_path: Path) -> None:
    async with three_brokers(tmp_path, replicas=1) as cluster:
        one = cluster.nodes["one"].broker
        config = (await call_api(one, f"STREAM.INFO.{STREAM}"))["config"]
        assert isinstance(config, dict)
        assert config["num_replicas"] == 1
        await call_api(one, f"STREAM.UPDATE.{STREAM}", {**config, "num_replicas": 3})
        await cluster.stop("two")
        two = await cluster.start("two")
        await cluster.wait_ready()
        cluster_status = two.broker.status().cluster
        assert cluster_status is not None
        assert cluster_status.streams[STREAM].replicas == 3


async def test_route_certificate_renewal_keeps_routes(tmp_path: Path) -> None:
    async with three_brokers(tmp_path) as cluster, AsyncExitStack() as stack:
        one = cluster.nodes["one"]
        connection = await stack.enter_async_context(one.connect(one.member(ROOM)))
        before, closed = route_certificate_expiry(one), await settled_routes(cluster)
        cluster.renew("one")
        await cluster.certificates["one"].renew(one.broker.renew_certificate)
        assert not cluster.certificates["one"].reload_error
        await eventually(lambda: route_certificate_expiry(one) > before)
        await publish(connection, b"still")
        assert not connection.closed.is_set()
        assert closed_routes(cluster) == closed


def route_certificate_expiry(harness: BrokerHarness) -> float:
    cluster_status = harness.broker.status().cluster
    assert cluster_status is not None
    assert cluster_status.route_tls_not_after is not None
    return cluster_status.route_tls_not_after


def closed_routes(cluster: BrokerCluster) -> int:
    lines = [str(entry.get("line")) for harness in cluster.nodes.values() for entry in harness.log.entries]
    return sum("Router connection closed" in line for line in lines)


async def settled_routes(cluster: BrokerCluster) -> int:
    """Count closed routes once that is stable. Nodes that dial each other first create duplicates."""
    closed = -1
    while closed != (closed := closed_routes(cluster)):  # noqa: ASYNC110 - there is no event to wait for
        await asyncio.sleep(1)
    return closed


async def test_idle_reader_skips_only_what_every_connected_node_has(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replica_gate, "MIN_SKIP_BYTES", 0)
    async with three_brokers(tmp_path) as cluster:
        harness = cluster.nodes[NAMES[0]]
        async with harness.connect(harness.member(ROOM, OTHER_ROOM)) as connection:
            for room in (ROOM, ROOM, OTHER_ROOM, OTHER_ROOM):
                await connection.publish(room)

            async def try_reading(after: int) -> DeliveryReader | None:
                delivery = await connection.read(after=after)
                return None if "error" in delivery.response else delivery  # a new replica is unverified at first

            async def find_start(after: int) -> object:
                delivery = await eventually(lambda: try_reading(after))
                info = await call_api(harness.broker, f"CONSUMER.INFO.{STREAM}.{delivery.token}")
                return cast("dict[str, object]", info["config"])["opt_start_seq"]

            async def starts_at_end() -> bool:
                return await find_start(2) == 5

            await eventually(starts_at_end)
            assert await find_start(1) == 2
            idle = await eventually(lambda: try_reading(2))
            assert idle.response["after"] == 2
            await connection.publish(ROOM, b"new")
            assert await idle.bodies(1) == [b"new"]
            await connection.publish(OTHER_ROOM)

        # A frozen node could wake up and answer as the leader that it once was.
        session = harness.broker.supervisor.running()
        state = await harness.broker.messages.state()
        info = await session.conns.js.request(f"STREAM.INFO.{STREAM}")
        follower = next(name for name in NAMES[1:] if name != info["cluster"]["leader"])
        freeze(cluster.pid(follower))
        try:
            assert await session.read_gate.choose_start(ROOM, 5, state) == 5
        finally:
            os.kill(cluster.pid(follower), signal.SIGCONT)
