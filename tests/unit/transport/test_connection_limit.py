"""No address can take all connections, and idle ones never lock others out."""

from unibus._transport.connection_limit import GRACE_SECONDS, Admission, ConnectionLimiter


class FakeConnection:
    closed = False

    def force_close(self) -> None:
        self.closed = True


class Harness:
    """A limiter with a manual clock."""

    def __init__(self, capacity: int) -> None:
        self.now = 0.0
        self.limiter = ConnectionLimiter(capacity, lambda: self.now)

    def connect(self, address: str | None, count: int) -> list[FakeConnection]:
        """Open silent connections and return the accepted ones."""
        connections = [FakeConnection() for _ in range(count)]
        return [connection for connection in connections if self.limiter.admit(connection, address) is Admission.ACCEPT]

    def connect_busy(self, address: str | None, count: int = 1) -> list[FakeConnection]:
        """Like `connect`, but each connection starts a long request."""
        connections = self.connect(address, count)
        for connection in connections:
            self.limiter.mark_busy(connection)
        return connections


def test_address_is_limited_to_half() -> None:
    assert len(Harness(10).connect_busy("192.0.2.1", 8)) == 5
    harness = Harness(10)
    harness.connect_busy("192.0.2.1", 5)
    assert len(harness.connect_busy("192.0.2.2", 9)) == 5
    assert harness.connect("192.0.2.3", 1) == []


def test_rejected_connections_use_no_capacity() -> None:
    harness = Harness(10)
    assert len(harness.connect_busy("192.0.2.1", 1000)) == 5
    assert len(harness.connect_busy("192.0.2.2", 5)) == 5


def test_overflow_is_rejected_then_dropped() -> None:
    limiter = Harness(4).limiter
    admissions = [limiter.admit(FakeConnection(), "192.0.2.1") for _ in range(6)] + [
        limiter.admit(FakeConnection(), None) for _ in range(5)
    ]
    accept, reject, drop = Admission.ACCEPT, Admission.REJECT, Admission.DROP
    assert admissions == [accept, accept, reject, reject, drop, drop, accept, accept, drop, drop, drop]


def test_loopback_may_use_all_capacity() -> None:
    assert len(Harness(10).connect_busy(None, 12)) == 10


def test_closing_frees_a_slot() -> None:
    harness = Harness(4)
    first, second = harness.connect_busy("192.0.2.1", 2)
    rejected = FakeConnection()
    assert harness.limiter.admit(rejected, "192.0.2.1") is Admission.REJECT
    harness.limiter.remove(rejected)
    harness.limiter.remove(first)
    harness.limiter.remove(first)  # removal is idempotent
    assert len(harness.connect_busy("192.0.2.1")) == 1
    harness.limiter.remove(second)
    assert len(harness.limiter) == 1


def test_capacity_of_one() -> None:
    assert len(Harness(1).connect("192.0.2.1", 1)) == 1


def test_longest_idle_is_evicted() -> None:
    harness = Harness(3)
    first, second, third = harness.connect_busy(None, 3)
    for connection in (first, second, third):
        harness.limiter.mark_idle(connection)
    harness.limiter.mark_busy(first)
    harness.limiter.mark_idle(first)  # now the most recently used
    harness.limiter.mark_busy(third)
    assert len(harness.connect_busy(None, 2)) == 2
    assert [connection.closed for connection in (first, second, third)] == [True, True, False]
    assert harness.connect(None, 1) == []  # the others are busy


def test_silent_connection_is_evicted_after_grace() -> None:
    harness = Harness(2)
    first, second = harness.connect(None, 2)
    harness.now += GRACE_SECONDS - 0.1
    assert harness.connect(None, 1) == []
    harness.limiter.mark_busy(first)
    harness.now += 0.1
    assert len(harness.connect_busy(None)) == 1
    assert [connection.closed for connection in (first, second)] == [False, True]
    assert harness.connect(None, 1) == []


def test_heaviest_address_is_evicted_first() -> None:
    harness = Harness(6)
    (longest,) = harness.connect_busy("192.0.2.1")
    many = harness.connect_busy("192.0.2.2", 3)
    some = harness.connect_busy("192.0.2.3", 2)
    for connection in (longest, *some, *many):
        harness.limiter.mark_idle(connection)
    assert len(harness.connect_busy("192.0.2.4")) == 1
    assert [connection.closed for connection in (longest, *some, *many)] == [False, False, False, True, False, False]
    # Two addresses now have two connections each. The longest idle of these is evicted.
    assert len(harness.connect_busy("192.0.2.5")) == 1
    assert [connection.closed for connection in (longest, *some)] == [False, True, False]


def test_idle_flood_locks_nobody_out() -> None:
    """Two addresses hold half the capacity each and reconnect after every eviction."""
    harness = Harness(20)
    harness.now += 100
    attackers = [
        (connection, address) for address in ("192.0.2.1", "192.0.2.2") for connection in harness.connect(address, 10)
    ]
    harness.now += GRACE_SECONDS
    for number in range(15):
        assert len(harness.connect(f"198.51.100.{number}", 1)) == 1
        for _, address in [connection for connection in attackers if connection[0].closed]:
            harness.connect(address, 1)


def test_known_address_gets_past_a_flood_from_many_addresses() -> None:
    """Each attacker has one connection, and replaces it before its grace period ends."""
    harness = Harness(8)
    for address in ("198.51.100.1", "198.51.100.2"):
        harness.limiter.mark_known(address)
    (user,) = harness.connect("198.51.100.1", 1)
    attackers = [harness.connect(f"192.0.2.{number}", 1)[0] for number in range(7)]
    assert harness.connect("198.51.100.3", 1) == []
    assert len(harness.connect("198.51.100.2", 2)) == 2
    assert [connection.closed for connection in (user, *attackers[:3])] == [False, True, True, False]


def test_address_with_idle_connections_cannot_evict_others() -> None:
    harness = Harness(4)
    (idle,) = harness.connect_busy("192.0.2.1")
    harness.limiter.mark_idle(idle)
    busy = harness.connect_busy("192.0.2.3")
    (silent,) = harness.connect("192.0.2.2", 1)
    harness.connect_busy("192.0.2.3")
    assert harness.connect("192.0.2.2", 1) == []
    harness.limiter.mark_busy(silent)
    assert len(harness.connect("192.0.2.2", 1)) == 1
    assert [connection.closed for connection in (idle, silent, *busy)] == [True, False, False]


def test_address_at_its_share_evicts_its_own() -> None:
    harness = Harness(4)
    (other,) = harness.connect_busy("192.0.2.2")
    first, second = harness.connect_busy("192.0.2.1", 2)
    for connection in (other, first, second):
        harness.limiter.mark_idle(connection)
    assert len(harness.connect_busy("192.0.2.1")) == 1
    assert [connection.closed for connection in (other, first, second)] == [False, True, False]


def test_sending_connection_is_evicted_last() -> None:
    harness = Harness(2)
    slow, quick = harness.connect_busy(None, 2)
    harness.limiter.mark_sending(slow)
    harness.now += GRACE_SECONDS - 0.1
    assert harness.connect(None, 1) == []
    harness.now += 0.1
    harness.limiter.mark_idle(quick)
    assert len(harness.connect_busy(None, 2)) == 2
    assert [connection.closed for connection in (slow, quick)] == [True, True]
    harness = Harness(4)
    slow, quick = harness.connect_busy("192.0.2.1", 2)
    harness.connect_busy("192.0.2.2", 2)
    harness.limiter.mark_sending(slow)
    harness.limiter.mark_idle(quick)
    assert len(harness.connect_busy("192.0.2.3")) == 1
    assert [connection.closed for connection in (slow, quick)] == [False, True]


def test_sending_address_may_evict_idle_others() -> None:
    harness = Harness(4)
    (sending,) = harness.connect_busy("192.0.2.1")
    others = [harness.connect_busy(f"192.0.2.{number}")[0] for number in (2, 3, 4)]
    harness.limiter.mark_sending(sending)
    for connection in others:
        harness.limiter.mark_idle(connection)
    assert len(harness.connect_busy("192.0.2.1")) == 1
    assert [connection.closed for connection in (sending, *others)] == [False, True, False, False]
    harness.now += GRACE_SECONDS
    assert len(harness.connect_busy("192.0.2.1")) == 1
    assert sending.closed


def test_removed_connection_is_not_evicted() -> None:
    harness = Harness(1)
    (removed,) = harness.connect(None, 1)
    harness.limiter.remove(removed)
    harness.limiter.mark_idle(removed)
    harness.now += GRACE_SECONDS
    assert len(harness.connect_busy(None)) == 1
    assert not removed.closed
    assert harness.connect(None, 1) == []
