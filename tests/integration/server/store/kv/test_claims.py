"""Claim TTLs and clock rollback. The tests purge claims instead of waiting for nats-server to expire them."""

import time
from collections.abc import Callable
from pathlib import Path

from tests.support.store.kv_servers import TIMEOUT, JetStreamServer, jetstream, open_kv_store
from unibus.server.store.kv.clock import ROLLBACK_THRESHOLD, ClaimClock, observe_time, parse_clock

HOUR = 3600


def skewed_clock(seconds: float) -> Callable[[], float]:
    return lambda: time.time() + seconds


async def drop_claims(server: JetStreamServer, bucket: str) -> None:
    response = await jetstream(server, f"STREAM.PURGE.KV_{bucket}", {"filter": f"$KV.{bucket}.claim.>"})
    assert response["purged"]


async def test_claim_ttl_includes_margin(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    now = int(time.time())
    async with open_kv_store(server, tmp_path / "replica", bucket, clock=lambda: now) as store:
        assert await store.claim("nonce", now + 60)
        info = await jetstream(server, f"STREAM.INFO.KV_{bucket}", {"subjects_filter": f"$KV.{bucket}.claim.>"})
        (key,) = info["state"]["subjects"]
        client = await server.dial()
        reply = await client.request(f"$JS.API.DIRECT.GET.KV_{bucket}.{key}", timeout=TIMEOUT)
        await client.close()
        assert int((reply.headers or {})["Nats-TTL"]) == 60 + 600


async def test_clock_rollback_does_not_revive_claim(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    """Holds on every node, and across restarts."""
    expires_at = int(time.time()) + HOUR + 150
    async with open_kv_store(server, tmp_path / "a", bucket, clock=skewed_clock(HOUR)) as store:
        assert await store.claim("nonce", expires_at)
    await drop_claims(server, bucket)
    async with (
        open_kv_store(server, tmp_path / "a", bucket) as store,
        open_kv_store(server, tmp_path / "b", bucket, name="b") as other,
    ):
        assert not await store.claim("nonce", expires_at)  # the request would look fresh again in an hour
        assert not await other.claim("another old nonce", expires_at)
        until = await other.pruned_until()
        assert expires_at <= until <= expires_at + 2 * 600
        assert (await other.status()).claims_pruned_until == until
        assert await other.claim("newer nonce", until + 1)


async def test_small_clock_skew_is_tolerated(server: JetStreamServer, bucket: str, tmp_path: Path) -> None:
    async with (
        open_kv_store(server, tmp_path / "a", bucket, clock=skewed_clock(120)) as fast,
        open_kv_store(server, tmp_path / "b", bucket, name="b") as accurate,
        open_kv_store(server, tmp_path / "c", bucket, name="c", clock=skewed_clock(-120)) as slow,
    ):
        for attempt in range(3):
            for store, skew in ((fast, 120), (slow, -120), (accurate, 0)):
                assert await store.claim(f"{attempt} {skew}", int(time.time()) + skew + 90)
        assert await accurate.pruned_until() == 0
        assert (await accurate.status()).claims_pruned_until is None


def test_claim_clock_transitions() -> None:
    clock = observe_time(ClaimClock(0, 0), 10_000)
    assert clock == ClaimClock(10_000, 0) == parse_clock(clock.encode())
    assert observe_time(clock, 10_030) == clock  # not written at each claim
    assert observe_time(clock, 10_000 - ROLLBACK_THRESHOLD) == clock
    set_back = observe_time(clock, 5000)
    assert set_back.latest == 5000
    assert set_back.pruned_until > 10_000 + 600
    assert observe_time(set_back, 4000).pruned_until == set_back.pruned_until
    assert parse_clock(b"") == parse_clock(b"somebody else's") == ClaimClock(0, 0)
