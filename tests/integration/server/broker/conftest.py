"""Fixtures that run a broker on a free port in a temporary directory."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.support.broker.harness import BrokerHarness, LogRecorder, SettableClock, TablePolicy, build_broker
from unibus.deploy.ports import free_ports
from unibus.server.broker.settings.options import BrokerOptions, BusAuth

StartHarness = Callable[[BusAuth], Awaitable[BrokerHarness]]


@pytest.fixture
def clock() -> SettableClock:
    """The broker's wall clock."""
    return SettableClock()


@pytest.fixture
async def start_harness(tmp_path: Path, clock: SettableClock) -> AsyncIterator[StartHarness]:
    """A function that starts a broker in a given auth mode."""
    async with AsyncExitStack() as stack:

        async def start(mode: BusAuth) -> BrokerHarness:
            log, policy = LogRecorder(), TablePolicy()
            (port,) = free_ports(1)
            broker = build_broker(BrokerOptions(tmp_path, port=port, mode=mode), policy, log.logger, clock=clock)
            await broker.start()
            stack.push_async_callback(broker.stop)
            return BrokerHarness(broker, policy, log)

        yield start


@pytest.fixture
async def harness(start_harness: StartHarness) -> BrokerHarness:
    """A broker in enforce mode."""
    return await start_harness(BusAuth.ENFORCE)
