"""The pause-aware clock."""

import asyncio
import time

from unibus.client._sending.clock import PAUSE_THRESHOLD, PauseAwareClock


async def test_pause_is_excluded() -> None:
    loop = asyncio.get_running_loop()
    clock, fired, second_fired = PauseAwareClock(loop), asyncio.Event(), asyncio.Event()
    started_at, loop_started_at = clock.time(), loop.time()
    clock.call_later(0.0, fired.set)
    clock.call_later(0.01, second_fired.set)
    time.sleep(PAUSE_THRESHOLD + 0.2)  # noqa: ASYNC251 - simulates a blocked process
    await fired.wait()
    await second_fired.wait()
    assert loop.time() - loop_started_at > PAUSE_THRESHOLD
    assert (loop.time() - loop_started_at) - (clock.time() - started_at) > PAUSE_THRESHOLD


async def test_clock_is_monotonic() -> None:
    """A negative round trip time would make all later ones look slow."""
    clock, fired = PauseAwareClock(asyncio.get_running_loop()), asyncio.Event()
    clock.call_later(0.0, fired.set)
    times = [clock.time()]
    for _ in range(2):
        time.sleep(0.7 * PAUSE_THRESHOLD)  # noqa: ASYNC251 - simulates a blocked process
        times.append(clock.time())
    await fired.wait()
    times.append(clock.time())
    assert times == sorted(times)


async def test_punctual_timer_does_not_shift_clock() -> None:
    loop = asyncio.get_running_loop()
    clock, fired = PauseAwareClock(loop), asyncio.Event()
    clock.call_later(0.01, fired.set)
    await fired.wait()
    before = loop.time()
    assert before <= clock.time() <= loop.time()
