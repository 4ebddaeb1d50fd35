"""The connection manager retries transient failures and reports fatal ones to waiters."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

import pytest
from nats.errors import Error as NatsError

from tests.support.connections import StubBus
from tests.support.polling import eventually
from tests.support.virtual_room import VirtualLoop
from unibus._errors import BrokerUnavailableError, UnreachableError
from unibus.client._nats.dialer import NatsAddress, is_overload_error
from unibus.client._nats.manager import ConnectionManager
from unibus.errors import UnknownUserError


@asynccontextmanager
async def open_manager(bus: StubBus) -> AsyncIterator[ConnectionManager]:
    manager = bus.create_manager(warn_after=0.0)
    try:
        yield manager
    finally:
        await manager.close()


@pytest.mark.parametrize("error", [TimeoutError(), UnreachableError("nobody there"), ConnectionRefusedError()])
async def test_transient_failure_retries_and_warns_once(error: Exception, caplog: pytest.LogCaptureFixture) -> None:
    calls, retried = 0, asyncio.Event()

    async def locate() -> list[NatsAddress]:
        nonlocal calls
        calls += 1
        if calls == 3:
            retried.set()
        raise error

    async with open_manager(StubBus(locate)) as manager:
        waiter = asyncio.ensure_future(manager.acquire())
        async with asyncio.timeout(10):
            await retried.wait()
        assert not waiter.done()
        await manager.close()
        with pytest.raises(BrokerUnavailableError, match="is closed"):
            await waiter
    assert caplog.text.count("no connection to the bus") == 1


async def test_internal_error_is_shown_and_retried(caplog: pytest.LogCaptureFixture) -> None:
    locate = AsyncMock(side_effect=ValueError("a bug"))
    async with open_manager(StubBus(locate)) as manager:
        waiter = asyncio.ensure_future(manager.acquire())
        await eventually(lambda: locate.call_count >= 2)
        assert manager.last_error == "internal error ValueError('a bug')"
        await manager.close()
        with pytest.raises(BrokerUnavailableError, match="is closed"):
            await waiter
    assert "ValueError: a bug" in caplog.text


async def test_revocation_is_fatal() -> None:
    async def locate() -> list[NatsAddress]:
        raise ConnectionRefusedError

    bus = StubBus(locate)
    bus.login_error = UnknownUserError()
    async with open_manager(bus) as manager, asyncio.timeout(10):
        depths = []
        for _ in range(3):
            with pytest.raises(UnknownUserError) as exc_info:
                await manager.acquire()
            depths.append(len(exc_info.traceback))
        assert len(set(depths)) == 1, "the traceback must not grow with each raise"


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (TimeoutError(), True),
        (NatsError("nats: 'Authentication Timeout'"), True),
        (NatsError("nats: 'Authorization Violation'"), False),
        (NatsError("nats: unexpected EOF"), False),
        (ConnectionResetError(), False),
        (UnreachableError("nobody there"), False),
    ],
)
def test_overload_errors_are_recognized(error: Exception, expected: bool) -> None:
    assert is_overload_error(error) is expected


async def test_overload_does_not_trigger_access_check() -> None:
    attempts, retried = 0, asyncio.Event()

    async def locate() -> list[NatsAddress]:
        nonlocal attempts
        attempts += 1
        if attempts == 3:
            retried.set()
        raise TimeoutError

    bus = StubBus(locate)
    async with open_manager(bus) as manager, asyncio.timeout(10):
        manager.start()
        await retried.wait()
        assert bus.login_checks == 0


def time_second_attempt(users, needed_at):
    """Return when a client tries again whose first attempt fails at once. Someone waits from `needed_at` on."""

    async def run():
        times = asyncio.Queue()

        async def locate():
            times.put_nowait(asyncio.get_running_loop().time())
            raise TimeoutError

        async def acquire_later():
            await asyncio.sleep(needed_at)
            await manager.acquire()

        bus = StubBus(locate)
        bus.users = users
        async with open_manager(bus) as manager:
            manager.start()
            waiter = asyncio.create_task(acquire_later())
            await times.get()
            second = await times.get()
            waiter.cancel()
            return second

    return asyncio.run(run(), loop_factory=VirtualLoop)


@pytest.mark.parametrize(
    ("users", "needed_at", "expected"),
    [(5, 999, 0.2), (1000, 999, 20.1), (30_000, 999, 60.1), (3000, 7, 7), (3000, 0, 0.1)],
)
def test_idle_client_waits_longer_on_a_larger_bus_until_it_is_needed(users, needed_at, expected, monkeypatch):
    monkeypatch.setattr(random, "uniform", max)
    assert time_second_attempt(users, needed_at) == pytest.approx(expected)
