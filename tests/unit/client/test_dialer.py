"""A cancelled dial leaves no connection open."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

import pytest

from tests.support.builders import identity, user
from unibus.client._nats.connection import BrokerConnection
from unibus.client._nats.dialer import Dialer, NatsAddress

DIRECT, RELAY = NatsAddress("nats://bus.example:4250"), NatsAddress("ws://bus.example:8470/v1/nats")


class OfflineConnection(BrokerConnection):
    async def close(self) -> None:
        self.closed.set()  # nats-py cannot close a client that never connected


@pytest.fixture
def connection() -> BrokerConnection:
    connection = OfflineConnection(identity("ada").nats_login("bus", user("ada")), frozenset(), frozenset())
    connection.nats.server_info = {"nonce": "nonce"}
    return connection


async def test_attempt_that_outlives_the_dial_closes_its_connection(connection: BrokerConnection) -> None:
    attempts, interrupted, proceed = asyncio.Queue[asyncio.Task[object] | None](), asyncio.Event(), asyncio.Event()

    async def connect(_address: NatsAddress, _on_challenge: Callable[[], None]) -> BrokerConnection:
        attempts.put_nowait(asyncio.current_task())
        with suppress(asyncio.CancelledError):  # as nats-py can
            await asyncio.Future()
        interrupted.set()
        await proceed.wait()
        return connection

    dial = asyncio.create_task(Dialer(connect).dial([DIRECT]))
    attempt = await attempts.get()
    assert attempt is not None
    dial.cancel()
    await interrupted.wait()
    dial.cancel()  # interrupts the cleanup
    proceed.set()
    await asyncio.wait([dial, attempt])
    assert connection.closed.is_set()


async def test_winner_is_closed_if_cancelled_while_the_loser_stops(connection: BrokerConnection) -> None:
    async def connect(address: NatsAddress, _on_challenge: Callable[[], None]) -> BrokerConnection:
        if address == DIRECT:
            try:
                await asyncio.Future()
            finally:
                dial.cancel()
        return connection

    dial = asyncio.create_task(Dialer(connect).dial([DIRECT, RELAY]))
    await asyncio.wait([dial])
    assert (dial.cancelled(), connection.closed.is_set()) == (True, True)
