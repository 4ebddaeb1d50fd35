"""Snapshots a `BlobStore` by copying each blob to a file, for engines that cannot use hard links."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing
from pathlib import Path

from unibus.errors import NotFoundError, StorageUnavailableError
from unibus.server.store.blobs.interface import BlobStore, Held


async def copy_all(store: BlobStore, target: Path) -> AsyncGenerator[Held, None]:
    """Implement `BlobStore.snapshot`, leaving no partial copy of a blob that is removed meanwhile."""
    with _named_refusals():
        await asyncio.to_thread(target.mkdir, 0o700)
    _, blobs = await store.survey()
    for held in blobs:
        path = target / f"{held.place.scope}.{held.place.blob}"
        try:
            with _named_refusals():
                await _copy(store, held, path)
        except NotFoundError:  # removed since it was listed
            await asyncio.to_thread(path.unlink)
        else:
            yield held


async def _copy(store: BlobStore, held: Held, path: Path) -> None:
    pieces = store.read(held.place.scope, held.place.blob, 0, held.size)
    with await asyncio.to_thread(path.open, "xb") as file:
        async with aclosing(pieces):
            async for piece in pieces:
                await asyncio.to_thread(file.write, piece)


@contextlib.contextmanager
def _named_refusals() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise StorageUnavailableError("cannot copy blobs to this node's disk: check its free space") from error
