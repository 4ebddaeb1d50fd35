"""A cancellation that arrives just as a handler returns."""

import asyncio
from functools import partial

import pytest

from unibus.client._bots.handlers import call_handler


async def test_cancelled_caller_keeps_the_result_but_calls_no_further_handler() -> None:
    results: list[str] = []

    async def handle(name: str) -> str:
        asyncio.get_running_loop().call_soon(caller.cancel)  # runs before the caller wakes up
        return name

    async def dispatch() -> None:
        for name in ("first", "second"):
            results.append(await call_handler(partial(handle, name), None))

    caller = asyncio.create_task(dispatch())
    with pytest.raises(asyncio.CancelledError):
        await caller
    assert results == ["first"]
