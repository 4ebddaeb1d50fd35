"""Claim TTLs and clock rollback. The tests purge claims instead of waiting for nats-server to expire them."""

import time
from collections.abc import Callable
from pathlib import Path

from tests.support.store.kv_servers import WAIT, Server, jetstream, node
from unibus.server.store.kv.clock import APART, Clock, read_clock, seen_at

HOUR = 3600


def ahead(seconds: float) -> Callable[[], float]:
    return lambda: time.time() + seconds


async def drop_claims(server: Server, bucket: str) -> None:
    purged = await jetstream(server, f"STREAM.PURGE.KV_{bucket}", {"filter": f"$KV.{bucket}.claim.>"})
    assert purged["purged"]


async def test_a_claim_goes_by_itself_after_its_end_and_no_sooner(server: Server, bucket: str, tmp_path: Path) -> None:
    now = int(time.time())
    async with node(server, tmp_path / "replica", bucket, clock=lambda: now) as store:
        assert await store.claim("nonce", now + 60)
        found = await jetstream(server, f"STREAM.INFO.KV_{bucket}", {"subjects_filter": f"$KV.{bucket}.claim.>"})
        (key,) = found["state"]["subjects"]
        client = await server.dial()
        reply = await client.request(f"$JS.API.DIRECT.GET.KV_{bucket}.{key}", timeout=WAIT)
        await client.close()
        assert int((reply.headers or {})["Nats-TTL"]) == 60 + 600


async def test_a_clock_that_was_ahead_and_is_set_right_revives_no_claim(
    server: Server, bucket: str, tmp_path: Path
) -> None:
    """Holds on every node, and across restarts."""
    end = int(time.time()) + HOUR + 150
    async with node(server, tmp_path / "a", bucket, clock=ahead(HOUR)) as store:
        assert await store.claim("nonce", end)
    await drop_claims(server, bucket)
    async with node(server, tmp_path / "a", bucket) as store, node(server, tmp_path / "b", bucket, name="b") as other:
        assert not await store.claim("nonce", end)  # the request would look fresh again in an hour
        assert not await other.claim("another old nonce", end)
        until = await other.forgotten()
        assert end <= until <= end + 2 * 600
        assert (await other.posture()).claims_pruned_until == until
        assert await other.claim("newer nonce", until + 1)


async def test_clocks_that_differ_a_little_keep_nobody_out(server: Server, bucket: str, tmp_path: Path) -> None:
    async with (
        node(server, tmp_path / "a", bucket, clock=ahead(120)) as fast,
        node(server, tmp_path / "b", bucket, name="b") as right,
        node(server, tmp_path / "c", bucket, name="c", clock=ahead(-120)) as slow,
    ):
        for turn in range(3):
            for store, off in ((fast, 120), (slow, -120), (right, 0)):
                assert await store.claim(f"{turn} {off}", int(time.time()) + off + 90)
        assert await right.forgotten() == 0
        assert (await right.posture()).claims_pruned_until is None


def test_what_is_known_of_clocks() -> None:
    clock = seen_at(Clock(0, 0), 10_000)
    assert clock == Clock(10_000, 0) == read_clock(clock.encode())
    assert seen_at(clock, 10_030) == clock  # not written at each claim
    assert seen_at(clock, 10_000 - APART) == clock
    set_back = seen_at(clock, 5000)
    assert set_back.latest == 5000
    assert set_back.forgotten > 10_000 + 600
    assert seen_at(set_back, 4000).forgotten == set_back.forgotten
    assert read_clock(b"") == read_clock(b"somebody else's") == Clock(0, 0)
