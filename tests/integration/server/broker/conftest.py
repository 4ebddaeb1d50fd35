"""Fixtures that run a broker on a free port in a temporary directory."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.integration.server.broker.stage import Clock, Logbook, Stage, TablePolicy
from unibus.deploy.ports import free_ports
from unibus.server.broker.broker import Broker
from unibus.server.broker.options import BrokerOptions, BusAuth

StartStage = Callable[[BusAuth], Awaitable[Stage]]


@pytest.fixture
def clock() -> Clock:
    """The broker's wall clock."""
    return Clock()


@pytest.fixture
async def start_stage(tmp_path: Path, clock: Clock) -> AsyncIterator[StartStage]:
    """A function that starts a broker in a given auth mode."""
    async with AsyncExitStack() as ending:

        async def start(mode: BusAuth) -> Stage:
            log, policy = Logbook(), TablePolicy()
            (port,) = free_ports(1)
            plane = Broker(BrokerOptions(tmp_path, port=port, mode=mode), policy, log.logger, clock=clock)
            await plane.start()
            ending.push_async_callback(plane.stop)
            return Stage(plane, policy, log)

        yield start


@pytest.fixture
async def stage(start_stage: StartStage) -> Stage:
    """A broker in enforce mode."""
    return await start_stage(BusAuth.ENFORCE)
