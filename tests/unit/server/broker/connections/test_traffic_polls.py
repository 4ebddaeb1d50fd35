"""When the daemon asks nats-server for its connections' counters."""

import asyncio
from datetime import UTC, datetime
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest

from tests.support.virtual_room import VirtualLoop
from unibus._util.tasks import cancel_tasks
from unibus.server.broker.connections import traffic

SECONDS = 10


@pytest.mark.parametrize(
    ("bytes_per_second", "pending_bytes", "polled_at"),
    [
        pytest.param(1, 0, [1], id="idle"),
        pytest.param(1000, 0, [1, 6], id="a trickle adds up"),
        pytest.param(5000, 0, [*range(1, SECONDS + 1)], id="busy"),
        pytest.param(0, 0, [*range(1, SECONDS + 1)], id="the system counts no reads"),
        pytest.param(1, 2**20, [*range(1, SECONDS + 1)], id="a slow consumer has a backlog"),
    ],
)
def test_polls_are_skipped_only_while_nats_server_is_quiet(monkeypatch, bytes_per_second, pending_bytes, polled_at):
    loop = VirtualLoop()
    polls = []

    async def poll(_conns, _server_id, _since):
        polls.append(round(loop.time()))
        return [], [SimpleNamespace(cid=1, pending_bytes=pending_bytes)], datetime.now(UTC)

    def count_bytes_read():
        return bytes_per_second * round(loop.time())

    async def watch():
        registry = MagicMock(wait_occupied=AsyncMock())
        limiter = traffic.TrafficLimiter()
        watcher = traffic.watch_traffic(None, "", registry, limiter, AsyncMock(), loop.time, int, count_bytes_read)
        task = asyncio.create_task(watcher)
        await asyncio.sleep(SECONDS + 0.5)
        await cancel_tasks(task)

    monkeypatch.setattr(traffic, "_poll", poll)
    asyncio.run(watch(), loop_factory=lambda: loop)
    assert polls == polled_at
