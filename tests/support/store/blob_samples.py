"""Sample blobs and helpers for blob store tests."""

import os
from collections.abc import Awaitable, Callable, Collection
from contextlib import aclosing
from hashlib import sha256

from tests.support.upload_streams import blocks
from unibus.crypto.encoding import b64u
from unibus.server.store.blobs.interface import BlobInfo, BlobKey, BlobStore

OpenBlobs = Callable[[], Awaitable[BlobStore]]
ListStorage = Callable[[], Awaitable[Collection[str]]]

DATA = bytes(range(250)) * 12  # deterministic, so that all pytest workers collect the same test IDs
ID = b64u(sha256(DATA).digest())
KEY = BlobKey("room", ID, "ada")
METADATA = b"sealed manifest"
LARGE = os.urandom(5 * 2**20 + 7)
LARGE_KEY = BlobKey("room", b64u(sha256(LARGE).digest()), "ada")
MIB = 2**20


async def put_blob(store: BlobStore, key: BlobKey = KEY, data: bytes = DATA) -> BlobInfo:
    await store.begin_upload(key, len(data))
    await store.write_part(key, 0, blocks(data))
    return await store.finish_upload(key, METADATA, 7)


async def read(store: BlobStore, start: int = 0, stop: int = len(DATA), key: BlobKey = KEY) -> bytes:
    async with aclosing(store.read(key.scope, key.blob, start, stop)) as reader:
        return b"".join([block async for block in reader])
