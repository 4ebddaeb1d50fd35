"""A signed request is accepted only once, even across a daemon crash."""

import asyncio
import resource
import sqlite3
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from pathlib import Path

import aiohttp
import pytest

from tests.support.builders import device, identity
from tests.support.bus import RunningBus
from tests.support.internals import context_of
from unibus.client._admin.backup import fetch_backup
from unibus.crypto import httpsig
from unibus.crypto.encoding import b64u
from unibus.crypto.httpsig import NONCE_HEADER
from unibus.model.api.schemas import AppendRequest
from unibus.server.backup.restore import restore
from unibus.server.data_dir import STORE_FILE


@asynccontextmanager
async def request_sender(url: str) -> AsyncIterator[Callable[[dict[str, str]], Awaitable[tuple[int, str]]]]:
    """Yield a function that sends a GET with the given headers and returns the status and problem code."""
    async with aiohttp.ClientSession() as session:

        async def send(headers: dict[str, str]) -> tuple[int, str]:
            async with session.get(url, headers=headers) as response:
                body = await response.json(content_type=None)
                return response.status, body.get("type", "").rpartition(":")[2]

        yield send


def request_signer(
    url: str, bus_id: str, server_nonce: str | None = None, clock_skew: int = 0
) -> Callable[[int], dict[str, str]]:
    """Return a function that signs ada's GET request with a numbered nonce and returns the headers."""

    def sign(nonce: int) -> dict[str, str]:
        key, now, client_nonce = identity("ada").signing, int(time.time()) + clock_skew, b64u(bytes([nonce]) * 16)
        return httpsig.sign(
            key, "GET", url, b"", bus=bus_id, created=now, nonce=client_nonce, server_nonce=server_nonce
        )

    return sign


async def fetch_server_nonce(url: str) -> str:
    async with aiohttp.ClientSession() as session, session.get(url) as response:
        return response.headers[NONCE_HEADER]


async def test_used_nonce_survives_a_crash(node: RunningBus) -> None:
    daemon = await node.launch()
    bus_id = await node.bootstrap()
    url = f"{daemon.url}/v1/directory/records?after=0"
    sign = request_signer(url, bus_id)
    async with request_sender(url) as send:
        captured = sign(1)
        assert await send(captured) == (200, "")
        assert await send(captured) == (401, "nonce-replayed")
        await daemon.kill()
        await node.launch()
        assert await send(captured) == (401, "nonce-replayed")
        assert await send(sign(2)) == (200, "")


async def test_server_nonce_is_invalid_after_a_crash(node: RunningBus) -> None:
    daemon = await node.launch()
    await node.bootstrap()
    url = f"{daemon.url}/v1/directory/records?after=0"
    async with node.connect_as("ada") as ada, request_sender(url) as send:
        sign = request_signer(url, ada.id, await fetch_server_nonce(url))
        captured, withheld = sign(1), sign(2)
        assert await send(captured) == (200, "")
        assert await send(captured) == (401, "nonce-replayed")
        await daemon.kill()
        await node.launch()
        for headers in (captured, withheld):
            assert await send(headers) == (401, "nonce-unknown")
        # The library recovers from its stale server nonce transparently.
        assert await ada.users()
        assert await send(request_signer(url, ada.id, await fetch_server_nonce(url))(1)) == (200, "")


async def test_library_requests_store_no_nonces(node: RunningBus, data_dir: Path) -> None:
    await node.launch()
    await node.bootstrap("bob")
    async with node.connect_as("bob") as bob:
        for _ in range(20):
            await bob.users()
        url = f"{node.url}/v1/directory/records?after=0"
        async with request_sender(url) as send:
            assert await send(request_signer(url, bob.id)(1)) == (200, "")
    with closing(sqlite3.connect(f"file:{data_dir / STORE_FILE}?mode=ro", uri=True)) as db:
        signers = [
            name.decode().split("/")[1]
            for (name,) in db.execute("SELECT name FROM claims WHERE CAST(name AS TEXT) LIKE 'nonce/%'")
        ]
    assert signers == [device("ada").nkey]  # from the manually signed request


async def test_rejected_append_consumes_its_nonce(node: RunningBus) -> None:
    daemon = await node.launch()
    await node.bootstrap()
    async with node.connect_as("ada") as ada:
        room = await ada.create_room("plans")
        # A replay must also fail later, when the record might have become valid.
        body = AppendRequest(record="no.record.this", sealed={}).model_dump_json().encode()
        url = f"{daemon.url}/v1/rooms/{room.id}/records"
        key, now = identity("ada").signing, int(time.time())
        headers = httpsig.sign(key, "POST", url, body, bus=ada.id, created=now, nonce=b64u(bytes(16)))
    async with aiohttp.ClientSession() as session:
        codes = []
        for _ in range(3):
            async with session.post(url, headers=headers, data=body) as response:
                codes.append((await response.json(content_type=None))["type"].rpartition(":")[2])
            if len(codes) == 2:
                await daemon.kill()
                await node.launch()
    assert codes == ["malformed-record", "nonce-replayed", "nonce-replayed"]


async def test_replays_do_not_consume_the_signers_rate_limit(node: RunningBus) -> None:
    daemon = await node.launch("--http-rate-per-user=1")
    bus_id = await node.bootstrap()
    url = f"{daemon.url}/v1/directory/records?after=0"
    sign = request_signer(url, bus_id)
    async with request_sender(url) as send:
        captured = sign(1)
        assert await send(captured) == (200, "")
        replays = [await send(captured) for _ in range(30)]
        assert replays == [(401, "nonce-replayed")] * 30
        assert await send(sign(2)) == (200, "")


@pytest.mark.system
async def test_server_nonce_is_invalid_after_a_restore(node: RunningBus, data_dir: Path, tmp_path: Path) -> None:
    daemon = await node.launch()
    bus_id = await node.bootstrap()
    async with node.connect_as("ada") as ada:
        await fetch_backup(context_of(ada), tmp_path / "backup", lambda *_: None)
    url = f"{daemon.url}/v1/directory/records?after=0"
    # A signature from a fast clock passes the post-restore timestamp check, so only the nonce prevents the replay.
    sign = request_signer(url, bus_id, await fetch_server_nonce(url), clock_skew=httpsig.MAX_CLOCK_SKEW - 20)
    async with request_sender(url) as send:
        captured, withheld = sign(1), sign(2)
        assert await send(captured) == (200, "")
        assert await daemon.stop() == 0
        await asyncio.to_thread(data_dir.rename, tmp_path / "before")
        earlier = time.time() - httpsig.MAX_CLOCK_SKEW + 1  # leaves one second of cooldown
        await restore(tmp_path / "backup", data_dir, nats_server=None, clock=lambda: earlier, progress=lambda *_: None)
        await node.launch()
        while (response := await send(captured)) == (503, "restore-cooldown"):  # noqa: ASYNC110 - polling
            await asyncio.sleep(0.1)
        assert response == await send(withheld) == (401, "nonce-unknown")
        assert await send(request_signer(url, bus_id, await fetch_server_nonce(url), clock_skew=20)(1)) == (200, "")


async def test_reads_and_replay_protection_work_on_a_full_disk(node: RunningBus) -> None:
    daemon = await node.launch()
    await node.bootstrap()
    url = f"{daemon.url}/v1/directory/records?after=0"
    async with node.connect_as("ada") as ada, request_sender(url) as send:
        sign, sign_without_server_nonce = (
            request_signer(url, ada.id, await fetch_server_nonce(url)),
            request_signer(url, ada.id),
        )
        pid = daemon.process.pid
        limits = resource.prlimit(pid, resource.RLIMIT_FSIZE)
        resource.prlimit(pid, resource.RLIMIT_FSIZE, (0, limits[1]))  # all file writes now fail
        assert await send(sign_without_server_nonce(1)) == (503, "storage-unavailable")
        assert [await send(sign(1)) for _ in range(2)] == [(200, ""), (401, "nonce-replayed")]
        assert [user.handle for user in await ada.users()] == ["ada"]
        resource.prlimit(pid, resource.RLIMIT_FSIZE, limits)
        # The failed write must not leave a partial claim.
        assert [await send(sign_without_server_nonce(2)) for _ in range(2)] == [(200, ""), (401, "nonce-replayed")]
        await daemon.kill()
        await node.launch()
        assert await send(sign(1)) == (401, "nonce-unknown")
        assert await send(sign_without_server_nonce(2)) == (401, "nonce-replayed")
        assert [user.handle for user in await ada.users()] == ["ada"]
