"""A stale node disconnects its members, but not during a mere election."""

from pathlib import Path

from tests.support.broker.harness import ROOM, BrokerHarness, LogRecorder, TablePolicy, build_broker, can_connect
from unibus.server.broker.connections.staleness import STALE_TIMEOUT
from unibus.server.broker.settings.options import BrokerOptions


async def test_stale_node_disconnects_members(tmp_path: Path) -> None:
    policy, log = TablePolicy(), LogRecorder()
    now = 100.0
    broker = build_broker(BrokerOptions(tmp_path, port=0), policy, log.logger, monotonic=lambda: now)
    await broker.start()
    try:
        harness = BrokerHarness(broker, policy, log)
        alice, bob = harness.member(ROOM), harness.member(ROOM)
        async with harness.connect(alice) as alice_conn, harness.connect(bob) as bob_conn:
            now += 1000.0
            assert (await alice_conn.publish())["seq"] == 1
            policy.stale = reason = "the cluster has no quorum now"
            warning = await log.wait_for("node is stale: members stay connected for now")
            assert warning["reason"] == reason
            assert (await alice_conn.publish())["seq"] == 2
            now += STALE_TIMEOUT
            await alice_conn.closed.wait()
            await bob_conn.closed.wait()
        await log.wait_for("node is stale: disconnected all members", reason=reason, members=2)
        assert [entry["event"] for entry in log.entries].count(warning["event"]) == 1
        policy.stale = None
        assert await can_connect(harness, alice)
    finally:
        await broker.stop()
