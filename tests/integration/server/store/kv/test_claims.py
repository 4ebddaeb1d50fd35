"""Claims expire through a TTL."""

import time
from pathlib import Path

import pytest

from tests.support.store.kv_servers import TIMEOUT, JetStreamServer, jetstream, open_kv_store


@pytest.mark.parametrize(("lifetime", "ttl"), [(60, 660), (-3600, 600)])
async def test_claim_ttl_includes_margin(
    server: JetStreamServer, bucket: str, tmp_path: Path, lifetime: int, ttl: int
) -> None:
    now = int(time.time())
    async with open_kv_store(server, tmp_path / "replica", bucket, clock=lambda: now) as store:
        assert await store.claim("nonce", now + lifetime)
        info = await jetstream(server, f"STREAM.INFO.KV_{bucket}", {"subjects_filter": f"$KV.{bucket}.claim.>"})
        (key,) = info["state"]["subjects"]
        client = await server.dial()
        reply = await client.request(f"$JS.API.DIRECT.GET.KV_{bucket}.{key}", timeout=TIMEOUT)
        await client.close()
        assert int((reply.headers or {})["Nats-TTL"]) == ttl
