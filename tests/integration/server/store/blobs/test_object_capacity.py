"""The object blob store's disk space check and replica count."""

import asyncio
import time
from pathlib import Path

import pytest

from tests.support.store.blob_samples import DATA, KEY, METADATA, read
from tests.support.store.blob_servers import TIMEOUT, open_provider
from tests.support.store.kv_servers import run_servers
from tests.support.upload_streams import blocks
from unibus.errors import QuotaExceededError, UnavailableError
from unibus.server.store.blobs.objects.engine import ObjectBlobStore
from unibus.server.store.blobs.objects.layout import BlobSubjects

RECORD_STREAM = "KV_records"
SETTINGS = {"name": RECORD_STREAM, "subjects": ["records"], "num_replicas": 3}


async def test_upload_pauses_while_disk_is_full(tmp_path: Path) -> None:
    full = False
    with run_servers(tmp_path, 1) as (server,):
        async with open_provider(server) as dial:
            store = ObjectBlobStore(dial, replicas=1, clock=time.time, is_full=lambda: full)
            await store.begin_upload(KEY, len(DATA))
            full = True
            with pytest.raises(UnavailableError, match="no disk space for blobs"):  # so a bot tries again
                await store.write_part(KEY, 0, blocks(DATA[:10]))
            full = False
            await store.write_part(KEY, 0, blocks(DATA[:10]))
            full = True
            with pytest.raises(QuotaExceededError, match="no disk space for blobs"):
                await store.write_part(KEY, 10, blocks(DATA[10:]))
            full = False
            upload = await store.get_upload(KEY)
            assert upload is not None
            assert upload.received == 10
            await store.write_part(KEY, 10, blocks(DATA[10:]))
            await store.finish_upload(KEY, METADATA, 7)
            full = True
            assert await read(store) == DATA


@pytest.mark.slow
async def test_bucket_inherits_replica_count(tmp_path: Path) -> None:
    with run_servers(tmp_path, 3) as (server, *_):
        async with open_provider(server) as dial:
            async with asyncio.timeout(TIMEOUT):
                while "error" in await dial.api(f"STREAM.CREATE.{RECORD_STREAM}", SETTINGS):  # noqa: ASYNC110 - no event to wait for
                    await asyncio.sleep(0.1)
            store = ObjectBlobStore(dial, replicas=1, clock=time.time, replicas_from=RECORD_STREAM)
            await store.begin_upload(KEY, len(DATA))
            match await dial.api(f"STREAM.INFO.{BlobSubjects('unibus-blobs').stream}"):
                case {"config": {"num_replicas": int(replicas)}}:
                    assert replicas == 3
                case info:
                    raise AssertionError(info)
