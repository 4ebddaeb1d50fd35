"""Retention while a replica catches up over a slow link."""

import pytest

from tests.support.lagging_replica import check_retention_during_catch_up
from tests.system.chaos.conftest import ChaosHarness

pytestmark = pytest.mark.timeout(300)


async def test_retention_with_a_lagging_replica(chaos: ChaosHarness) -> None:
    def throttle() -> None:
        for name in chaos.network.names:
            chaos.network.throttle(name, "200mbit")

    await chaos.cluster.start()
    await check_retention_during_catch_up(chaos.cluster, backlog_frames=330, before_restart=throttle)
