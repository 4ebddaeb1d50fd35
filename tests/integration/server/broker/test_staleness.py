"""A stale node disconnects its members, but not during a mere election."""

from pathlib import Path

from tests.integration.server.broker.stage import ROOM, Logbook, Stage, TablePolicy, can_connect
from unibus.server.broker.broker import Broker
from unibus.server.broker.connections.staleness import AWAY_AFTER
from unibus.server.broker.options import BrokerOptions


async def test_members_are_sent_away_and_come_back_when_the_node_is_current(tmp_path: Path) -> None:
    policy, log = TablePolicy(), Logbook()
    now, reason = 100.0, None

    def current() -> str | None:
        return reason

    plane = Broker(BrokerOptions(tmp_path, port=0), policy, log.logger, monotonic=lambda: now, current=current)
    await plane.start()
    try:
        stage = Stage(plane, policy, log)
        alice, bob = stage.member(ROOM), stage.member(ROOM)
        async with stage.connect(alice) as a, stage.connect(bob) as b:
            now += 1000.0
            assert (await a.publish())["seq"] == 1
            reason = "the cluster has no quorum now"
            told = await log.heard("node is stale: members stay connected for now")
            assert told["reason"] == reason
            assert (await a.publish())["seq"] == 2
            now += AWAY_AFTER
            await a.closed.wait()
            await b.closed.wait()
        await log.heard("node is stale: disconnected all members", reason=reason, members=2)
        assert [entry["event"] for entry in log.entries].count(told["event"]) == 1
        reason = None
        assert await can_connect(stage, alice)
    finally:
        await plane.stop()
