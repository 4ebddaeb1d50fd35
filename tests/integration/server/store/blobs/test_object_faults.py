"""The object blob store when nats-server is killed, unresponsive or full."""

import asyncio
import signal
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.store.blob_samples import DATA, ID, KEY, LARGE, LARGE_KEY, METADATA, MIB, put_blob, read
from tests.support.store.blob_servers import FailingClientProvider, open_provider
from tests.support.store.kv_servers import run_servers
from tests.support.upload_streams import blocks
from unibus._errors import StorageUnavailableError
from unibus.server.store.blobs.objects.engine import ObjectBlobStore

pytestmark = pytest.mark.slow


async def test_disconnect_and_timeout_errors(tmp_path: Path) -> None:
    with run_servers(tmp_path, 1) as (server,):
        async with open_provider(server) as dial:
            offline_store = ObjectBlobStore(FailingClientProvider(dial, 0), replicas=1, clock=time.time)
            with pytest.raises(StorageUnavailableError, match="dead"):
                await offline_store.begin_upload(KEY, 5)
            store = ObjectBlobStore(dial, replicas=1, clock=time.time)
            await store.begin_upload(KEY, len(DATA))
            server.send_signal(signal.SIGSTOP)
            async with asyncio.timeout(30):
                with pytest.raises(StorageUnavailableError, match="timed out"):
                    await store.write_part(KEY, 0, blocks(DATA))
            server.send_signal(signal.SIGCONT)
            upload = await store.get_upload(KEY)
            assert upload is not None
            await store.write_part(KEY, upload.received, blocks(DATA[upload.received :]))
            assert (await store.finish_upload(KEY, METADATA, 7)).size == len(DATA)


async def test_full_disk_deletes_upload(tmp_path: Path) -> None:
    with run_servers(tmp_path, 1, max_file_store=4 * MIB) as (server,):
        async with open_provider(server) as dial:
            store = ObjectBlobStore(dial, replicas=1, clock=time.time)
            await store.begin_upload(LARGE_KEY, len(LARGE))
            with pytest.raises(StorageUnavailableError, match="full"):
                await store.write_part(LARGE_KEY, 0, blocks(LARGE))
            assert await store.scan() == ([], [])
            info = await put_blob(store)
            assert await store.scan() == ([], [info])


async def test_committed_data_survives_server_kill(tmp_path: Path) -> None:
    with run_servers(tmp_path, 1) as (server,):
        async with open_provider(server) as dial:
            store = ObjectBlobStore(dial, replicas=1, clock=time.time)
            info = await put_blob(store)
            await store.begin_upload(LARGE_KEY, len(LARGE))
            await store.write_part(LARGE_KEY, 0, blocks(LARGE[:MIB]))

            async def kill_midway() -> AsyncIterator[bytes]:
                yield LARGE[MIB : 4 * MIB]
                server.send_signal(signal.SIGKILL)
                yield LARGE[4 * MIB :]

            with pytest.raises(StorageUnavailableError):
                await store.write_part(LARGE_KEY, MIB, kill_midway())
            with pytest.raises(StorageUnavailableError):
                await store.find("room", ID)
            server.start()
            await dial.connect()
            await dial.wait_ready()
            uploads, blobs = await store.scan()
            assert list(blobs) == [info]
            assert [(upload.key, upload.received) for upload in uploads] == [(LARGE_KEY, MIB)]
            await store.write_part(LARGE_KEY, MIB, blocks(LARGE[MIB:]))
            await store.finish_upload(LARGE_KEY, METADATA, 7)
            assert await read(store, 0, len(LARGE), LARGE_KEY) == LARGE
