"""The read lease is renewed only by writes that are both acknowledged and applied."""

import asyncio

from unibus.server.store.kv.progress import ReplicaProgress


async def test_ack_alone_does_not_renew_lease() -> None:
    progress = ReplicaProgress(lease=5.0)
    progress.record_ack(7, started_at=100.0)
    assert not progress.is_current(100.0)
    progress.advance(6)
    assert not progress.is_current(100.0)
    progress.advance(7)
    assert progress.is_current(100.0)


async def test_lease_starts_when_write_started() -> None:
    progress = ReplicaProgress(lease=5.0)
    progress.record_ack(1, started_at=100.0)
    progress.advance(1)
    assert progress.is_current(105.0)
    assert not progress.is_current(105.1)
    assert progress.renewed_since(99.9)
    assert not progress.renewed_since(100.0)


async def test_ack_after_apply_renews_lease() -> None:
    progress = ReplicaProgress(lease=5.0)
    progress.advance(9)
    assert not progress.is_current(100.0)
    progress.record_ack(9, started_at=100.0)
    assert progress.is_current(100.0)


async def test_older_ack_does_not_shorten_lease() -> None:
    progress = ReplicaProgress(lease=5.0)
    progress.record_ack(2, started_at=110.0)
    progress.record_ack(1, started_at=100.0)
    progress.advance(2)
    assert progress.is_current(115.0)
    progress.record_ack(1, started_at=90.0)
    assert progress.is_current(115.0)


async def test_invalidate_discards_pending_acks() -> None:
    progress = ReplicaProgress(lease=5.0)
    progress.record_ack(1, started_at=100.0)
    progress.record_ack(9, started_at=100.0)
    progress.advance(1)
    progress.invalidate()
    assert not progress.is_current(100.0)
    progress.restart(0)
    progress.advance(20)
    assert not progress.is_current(100.0)


async def test_waiters_wake_despite_cancellations() -> None:
    progress = ReplicaProgress(lease=5.0)
    waiters = {sequence: asyncio.ensure_future(progress.wait_applied(sequence)) for sequence in (3, 1, 2)}
    renewal = asyncio.ensure_future(progress.wait_changed())
    await asyncio.sleep(0)
    waiters[1].cancel()
    progress.advance(2)
    await asyncio.wait([waiters[1], waiters[2]])
    assert waiters[1].cancelled()
    assert waiters[2].done()
    assert not waiters[3].done()
    progress.advance(3)
    await waiters[3]
    await progress.wait_applied(3)
    assert not renewal.done()
    progress.record_ack(3, started_at=1.0)
    await renewal
