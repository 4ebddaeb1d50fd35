"""Which reason a failed run of nats-server reports."""

import asyncio
from unittest.mock import AsyncMock, MagicMock

import pytest

from unibus._errors import BrokerUnavailableError
from unibus.server.broker.session.scope import SessionScope


@pytest.mark.parametrize(
    ("is_lost", "reason"), [(True, "lost"), (False, "nats-server health check failed: the poll failed")]
)
async def test_lost_connection_is_reported_instead_of_a_poll_that_it_breaks(is_lost: bool, reason: str) -> None:
    async def poll() -> None:
        raise BrokerUnavailableError("the poll failed")

    scope = SessionScope(MagicMock(stop=AsyncMock()))
    conns = MagicMock(lost=asyncio.get_running_loop().create_future(), close=AsyncMock())
    scope.adopt(conns)
    if is_lost:
        conns.lost.set_result("lost")
    scope.tasks.spawn(poll(), "poll")
    assert await scope.failed == reason
    await scope.close()
