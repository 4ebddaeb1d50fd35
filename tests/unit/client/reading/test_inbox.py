"""The delivery inbox: ordering, idle timeout and size limit."""

import asyncio
import time

import pytest
from nats.aio.client import Client
from nats.aio.msg import Msg

from unibus.client._reading.inbox import MESSAGE_OVERHEAD, YIELD_INTERVAL, Inbox, NodeBusyError

IDLE_TIMEOUT = 0.2


async def test_items_arrive_with_or_without_waiter() -> None:
    inbox = Inbox(IDLE_TIMEOUT)
    inbox.put(None)
    items = [await inbox.get()]
    getter = asyncio.ensure_future(inbox.get())
    await asyncio.sleep(0)
    inbox.put(None)
    inbox.put(None)
    assert [*items, await getter, await inbox.get()] == [None, None, None]


async def test_idle_timeout_starts_at_get() -> None:
    inbox, loop = Inbox(IDLE_TIMEOUT), asyncio.get_running_loop()
    for _ in range(3):
        loop.call_later(IDLE_TIMEOUT / 2, inbox.put, None)
        assert await inbox.get() is None
        # Time spent outside `get` does not count as idle.
        await asyncio.sleep(IDLE_TIMEOUT)
    started_at = loop.time()
    with pytest.raises(TimeoutError):
        await inbox.get()
    assert loop.time() - started_at >= IDLE_TIMEOUT * 0.99


async def test_timeout_waits_for_data_under_way() -> None:
    inbox, loop = Inbox(IDLE_TIMEOUT), asyncio.get_running_loop()
    started_at, transfer_seconds = loop.time(), 3 * IDLE_TIMEOUT
    inbox.confirm_timeouts(lambda: asyncio.sleep(transfer_seconds, result=True))
    with pytest.raises(TimeoutError):
        await inbox.get()
    assert loop.time() - started_at >= transfer_seconds


async def test_message_and_reply_do_not_wait_for_the_probe(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.client._reading.inbox.REPLY_TIMEOUT", IDLE_TIMEOUT)
    inbox, loop = Inbox(IDLE_TIMEOUT), asyncio.get_running_loop()
    inbox.confirm_timeouts(asyncio.Event().wait)
    loop.call_later(2 * IDLE_TIMEOUT, inbox.put, None)
    async with asyncio.timeout(10):
        assert await inbox.get() is None
        reply = asyncio.sleep(2 * IDLE_TIMEOUT, b"late")
        assert await inbox.wait_while_active(reply) == b"late"


async def test_lost_reply_times_out_although_the_link_stays_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.client._reading.inbox.REPLY_TIMEOUT", 2 * IDLE_TIMEOUT)
    inbox = Inbox(IDLE_TIMEOUT)
    inbox.confirm_timeouts(lambda: asyncio.sleep(0, result=True))
    with pytest.raises(TimeoutError):
        await inbox.wait_while_active(asyncio.sleep(50 * IDLE_TIMEOUT, b"late"))


async def test_request_waits_while_delivery_is_active() -> None:
    inbox, loop = Inbox(IDLE_TIMEOUT), asyncio.get_running_loop()
    for step in range(1, 8):
        loop.call_later(step * IDLE_TIMEOUT / 2, inbox.put, None)
    assert await inbox.wait_while_active(asyncio.sleep(3 * IDLE_TIMEOUT, b"here")) == b"here"


async def test_request_times_out_when_idle() -> None:
    inbox = Inbox(IDLE_TIMEOUT)
    inbox.put(None)
    with pytest.raises(TimeoutError):
        await inbox.wait_while_active(asyncio.sleep(50 * IDLE_TIMEOUT, b"late"))


async def test_backlog_does_not_starve_other_tasks() -> None:
    inbox, loop = Inbox(IDLE_TIMEOUT), asyncio.get_running_loop()
    for _ in range(1000):
        inbox.put(None)
    other, received = loop.create_task(asyncio.sleep(0)), 0
    async with asyncio.timeout(5):
        while not other.done():
            await inbox.get()
            received += 1
            time.sleep(YIELD_INTERVAL / 5)  # noqa: ASYNC251 - simulates CPU-bound processing
    assert received < 10


async def test_cancelled_get_loses_nothing() -> None:
    inbox = Inbox(IDLE_TIMEOUT)
    getter = asyncio.ensure_future(inbox.get())
    await asyncio.sleep(0)
    getter.cancel()
    inbox.put(None)
    await asyncio.gather(getter, return_exceptions=True)
    assert getter.cancelled()
    async with asyncio.timeout(5):
        assert await inbox.get() is None


async def test_size_is_bounded() -> None:
    inbox = Inbox(IDLE_TIMEOUT, max_bytes=3 * MESSAGE_OVERHEAD + 10)
    for data in (b"12345", bytes(5000), b"1234", b"x", b"", b""):
        inbox.put(Msg(Client(), data=data))
    inbox.put(None)
    received = [await inbox.get() for _ in range(4)]
    assert [msg and msg.data for msg in received] == [b"12345", b"1234", b"x", None]
    inbox.put(Msg(Client(), data=b"as before"))
    assert await inbox.get() is not None


async def send_busy_notices(inbox: Inbox) -> None:
    while True:
        inbox.put(Msg(Client()))
        await asyncio.sleep(IDLE_TIMEOUT / 10)


async def test_busy_notices_postpone_the_idle_timeout_until_they_stop() -> None:
    inbox = Inbox(IDLE_TIMEOUT)
    notices = asyncio.create_task(send_busy_notices(inbox))
    asyncio.get_running_loop().call_later(3 * IDLE_TIMEOUT, inbox.put, None)
    assert await inbox.get() is None
    notices.cancel()
    with pytest.raises(TimeoutError):
        await inbox.get()


async def test_idle_timeout_runs_from_the_last_busy_notice() -> None:
    """A node that fails just after a notice must not get two idle periods."""
    inbox = Inbox(1.0)
    loop = asyncio.get_running_loop()
    loop.call_soon(inbox.put, Msg(Client()))
    loop.call_later(1.9, inbox.put, None)
    with pytest.raises(TimeoutError):
        await inbox.get()


async def test_busy_notices_do_not_postpone_the_busy_timeout() -> None:
    inbox = Inbox(IDLE_TIMEOUT, busy_timeout=2 * IDLE_TIMEOUT)
    notices = asyncio.create_task(send_busy_notices(inbox))
    with pytest.raises(NodeBusyError):
        await inbox.get()
    notices.cancel()


async def test_lost_reply_times_out_although_frames_arrive(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.client._reading.inbox.REPLY_TIMEOUT", 2 * IDLE_TIMEOUT)
    inbox = Inbox(IDLE_TIMEOUT)
    for step in range(200):
        asyncio.get_running_loop().call_later(step * IDLE_TIMEOUT / 4, inbox.put, None)
    with pytest.raises(TimeoutError):
        await inbox.wait_while_active(asyncio.sleep(50 * IDLE_TIMEOUT, b"late"))
