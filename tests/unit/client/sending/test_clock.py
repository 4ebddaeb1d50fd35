"""The pause-aware clock."""

import asyncio
import time

from unibus.client._sending.clock import LATE, PauseAwareClock


async def test_the_clock_stands_still_while_the_process_does() -> None:
    loop = asyncio.get_running_loop()
    clock, over, also = PauseAwareClock(loop), asyncio.Event(), asyncio.Event()
    began, begun = clock.time(), loop.time()
    clock.later(0.0, over.set)
    clock.later(0.01, also.set)
    time.sleep(LATE + 0.2)  # noqa: ASYNC251 - simulates a blocked process
    await over.wait()
    await also.wait()
    assert loop.time() - begun > LATE
    assert (loop.time() - begun) - (clock.time() - began) > LATE


async def test_the_clock_never_goes_back() -> None:
    """A negative round trip time would make all later ones look slow."""
    clock, over = PauseAwareClock(asyncio.get_running_loop()), asyncio.Event()
    clock.later(0.0, over.set)
    times = [clock.time()]
    for _ in range(2):
        time.sleep(0.7 * LATE)  # noqa: ASYNC251 - simulates a blocked process
        times.append(clock.time())
    await over.wait()
    times.append(clock.time())
    assert times == sorted(times)


async def test_a_timer_that_comes_in_time_changes_nothing() -> None:
    loop = asyncio.get_running_loop()
    clock, over = PauseAwareClock(loop), asyncio.Event()
    clock.later(0.01, over.set)
    await over.wait()
    before = loop.time()
    assert before <= clock.time() <= loop.time()
