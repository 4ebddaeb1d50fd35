"""The adaptive LIFO queue for logins."""

from unibus.server.broker.auth.login_queue import MAX_FIFO_WAIT, MAX_QUEUED_LOGINS, MAX_WAIT, LoginQueue
from unibus.server.broker.process.config import AUTH_TIMEOUT


def test_fifo_under_normal_load() -> None:
    queue: LoginQueue[str] = LoginQueue()
    for second, name in enumerate("abc"):
        queue.put(name, 10 + second * MAX_FIFO_WAIT / 4)
    assert [queue.pop(10 + MAX_FIFO_WAIT) for _ in range(4)] == ["a", "b", "c", None]


def test_lifo_under_overload() -> None:
    queue: LoginQueue[str] = LoginQueue()
    queue.put("early", 10)
    queue.put("late", 10 + MAX_FIFO_WAIT)
    now = 10 + 1.5 * MAX_FIFO_WAIT
    assert [queue.pop(now) for _ in range(3)] == ["late", "early", None]


def test_expired_logins_are_dropped() -> None:
    assert MAX_WAIT < AUTH_TIMEOUT
    queue: LoginQueue[str] = LoginQueue()
    queue.put("gone", 10)
    queue.put("there", 11)
    assert (queue.pop(10.1 + MAX_WAIT), len(queue)) == ("there", 0)


def test_full_queue_drops_oldest() -> None:
    queue: LoginQueue[int] = LoginQueue()
    for number in range(MAX_QUEUED_LOGINS + 1):
        queue.put(number, 10)
    assert (len(queue), queue.pop(10)) == (MAX_QUEUED_LOGINS, 1)


def test_throughput_is_sustained_under_overload() -> None:
    queue: LoginQueue[float] = LoginQueue()
    waits, next_arrival, now, service_time = [], 0.0, 0.0, 0.001  # 2,000 arrivals per second, 1,000 served
    while now < 20:
        while next_arrival <= now:
            queue.put(next_arrival, next_arrival)
            next_arrival += service_time / 2
        arrived_at = queue.pop(now)
        assert arrived_at is not None
        waits.append(now - arrived_at)
        now += service_time
    in_time = [wait for wait in waits if wait < AUTH_TIMEOUT]
    assert len(in_time) == len(waits) >= 19_900
    assert sorted(waits)[len(waits) // 2] < 0.01
