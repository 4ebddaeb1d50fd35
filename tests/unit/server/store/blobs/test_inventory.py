"""Ordering and cancellation in `fetch_all`."""

import asyncio

import pytest

from unibus._errors import StorageUnavailableError
from unibus.server.store.blobs.objects.inventory import fetch_all


async def test_results_keep_order() -> None:
    async def fetch(name: str) -> str:
        await asyncio.sleep(0.001 * (3 - int(name)))
        return name

    assert await fetch_all(fetch, ["0", "1", "2"]) == ["0", "1", "2"]


async def test_failure_cancels_other_fetches() -> None:
    started, exited = list[str](), list[str]()

    async def fetch(name: str) -> None:
        started.append(name)
        try:
            if name == "bad":
                raise StorageUnavailableError
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            exited.append(name)

    with pytest.raises(StorageUnavailableError):
        await fetch_all(fetch, ["good", "bad", "late"])
    assert sorted(started) == sorted(exited) == ["bad", "good", "late"]
