"""The write gate pauses writes while the cluster is unresponsive."""

import asyncio

import pytest

from unibus._errors import NoQuorumError
from unibus.server.store.kv.gate import STALL_THRESHOLD, WriteGate


class FakeClock:
    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


def write(gate: WriteGate, clock: FakeClock, seconds: float, error: BaseException | None = None) -> None:
    """Simulate a write that takes `seconds` and optionally raises `error`."""
    with gate.track():
        clock.now += seconds
        if error is not None:
            raise error


def test_timely_responses_keep_gate_open() -> None:
    clock = FakeClock()
    gate = WriteGate(clock)
    for _ in range(3):
        with gate.track():
            clock.now += STALL_THRESHOLD
            assert not gate.paused
    clock.now += 1000.0
    assert not gate.paused


def test_any_response_resets_stall_timer() -> None:
    clock = FakeClock()
    gate = WriteGate(clock)
    states = []
    with gate.track():
        clock.now += STALL_THRESHOLD
        with gate.track():
            clock.now += 2 * STALL_THRESHOLD
            states.append(gate.paused)
        states.append(gate.paused)
        clock.now += 2 * STALL_THRESHOLD
        states.append(gate.paused)
    assert states == [True, False, True]
    clock.now += 1000.0
    assert not gate.paused


async def test_first_response_releases_waiters() -> None:
    clock = FakeClock()
    gate = WriteGate(clock)
    await gate.wait()
    with pytest.raises(TimeoutError):
        write(gate, clock, 2.0, TimeoutError())
    waiters = [asyncio.ensure_future(gate.wait()) for _ in range(3)]
    await asyncio.sleep(0)
    assert gate.paused
    assert not any(waiter.done() for waiter in waiters)
    with gate.track():
        assert gate.paused
    await asyncio.gather(*waiters)


def test_rejection_counts_as_response() -> None:
    clock = FakeClock()
    gate = WriteGate(clock)
    with pytest.raises(NoQuorumError):
        write(gate, clock, 2.0, NoQuorumError("no"))
    assert not gate.paused


@pytest.mark.parametrize("elapsed", [0.0, STALL_THRESHOLD])
def test_early_cancellation_does_not_pause(elapsed: float) -> None:
    clock = FakeClock()
    gate = WriteGate(clock)
    with pytest.raises(asyncio.CancelledError):
        write(gate, clock, elapsed, asyncio.CancelledError())
    clock.now += 1000.0
    assert not gate.paused


def test_cancellation_does_not_hide_stalled_write() -> None:
    clock = FakeClock()
    gate = WriteGate(clock)
    with gate.track():
        with pytest.raises(asyncio.CancelledError):
            write(gate, clock, 0.0, asyncio.CancelledError())
        clock.now += 2 * STALL_THRESHOLD
        assert gate.paused
    assert not gate.paused


def test_republished_message_counts_as_response() -> None:
    clock = FakeClock()
    gate = WriteGate(clock)
    states = []

    def confirm_through_feed() -> None:
        with gate.track():
            clock.now += 2.0
            states.append(gate.paused)
            gate.record_response()
            raise asyncio.CancelledError

    with pytest.raises(asyncio.CancelledError):
        confirm_through_feed()
    clock.now += 1000.0
    states.append(gate.paused)
    assert states == [True, False]
