"""Log pagination and prefetching."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing

import pytest

from tests.integration.client.fake_control_plane import FakeControlPlane
from tests.support.builders import DirectoryBuilder, identity
from tests.support.internals import context_of
from unibus import connect
from unibus._errors import MalformedRecordError, UnreachableError
from unibus._util.tasks import MIN_ITEMS_PER_THREAD
from unibus.client._http.pages import read_pages
from unibus.crypto.heads import Head
from unibus.model.api.schemas import HeadView, RecordsPage
from unibus.model.records import Record


class FakeLog:
    """Serves pages of `size` records and records the requests. The page after `fail_at` raises."""

    def __init__(self, records: Sequence[bytes], head: Head, size: int, fail_at: int | None = None) -> None:
        self._records, self._head, self._size, self._fail_at = records, head, size, fail_at
        self.requested: list[int] = []
        self.completed: list[int] = []

    async def fetch(self, after: int) -> RecordsPage:
        self.requested.append(after)
        try:
            await asyncio.sleep(0)
        finally:
            self.completed.append(after)
        if after == self._fail_at:
            raise UnreachableError("gone")
        texts = [raw.decode() for raw in self._records[after : after + self._size]]
        return RecordsPage(records=texts, head=HeadView(sequence=self._head.sequence, hash=self._head.hash))

    async def read(self, after: int = 0) -> AsyncIterator[list[int | type]]:
        async with aclosing(read_pages(self.fetch, after)) as pages:
            async for page in pages:
                assert page.head == self._head
                yield [record.sequence if isinstance(record, Record) else type(record) for record in page.records]


@pytest.fixture(scope="module")
def dir_builder() -> DirectoryBuilder:
    dir_builder = DirectoryBuilder(single_device=True)
    dir_builder.admit("bob", "cyd", "dan", "eve")
    return dir_builder


async def test_prefetches_one_page(dir_builder: DirectoryBuilder) -> None:
    log = FakeLog(dir_builder.records, dir_builder.directory.head, 2)
    history = []
    async for page in log.read():
        await asyncio.sleep(0)
        history.append((page, list(log.requested)))
    assert history == [([1, 2], [0, 2]), ([3, 4], [0, 2, 4]), ([5], [0, 2, 4])]


@pytest.mark.parametrize(("after", "pages"), [(5, [[]]), (3, [[4, 5]])])
async def test_starts_after_given_sequence(dir_builder: DirectoryBuilder, after: int, pages: list[list[int]]) -> None:
    log = FakeLog(dir_builder.records, dir_builder.directory.head, 2)
    assert [page async for page in log.read(after)] == pages
    assert log.requested == [after]


async def test_empty_page_stops_reading(dir_builder: DirectoryBuilder) -> None:
    log = FakeLog(dir_builder.records[:2], dir_builder.directory.head, 2)
    assert [page async for page in log.read()] == [[1, 2], []]
    assert log.requested == [0, 2]


async def test_fetch_error_follows_earlier_pages(dir_builder: DirectoryBuilder) -> None:
    pages = FakeLog(dir_builder.records, dir_builder.directory.head, 2, fail_at=2).read()
    assert await anext(pages) == [1, 2]
    with pytest.raises(UnreachableError):
        await anext(pages)


async def test_malformed_record_ends_page(dir_builder: DirectoryBuilder) -> None:
    records = [*dir_builder.records[:1], dir_builder.records[1][:-6] + b"AAAAAA", *dir_builder.records[2:]]
    log = FakeLog(records, dir_builder.directory.head, 5)
    assert [page async for page in log.read()] == [[1, MalformedRecordError]]


async def test_close_cancels_prefetch(dir_builder: DirectoryBuilder) -> None:
    log = FakeLog(dir_builder.records, dir_builder.directory.head, 1)
    async with aclosing(read_pages(log.fetch, 0)) as pages:
        await anext(pages)
        await asyncio.sleep(0)
    assert log.requested == [0, 1]
    assert log.completed == [0, 1]


async def test_parallel_parsing_keeps_order() -> None:
    dir_builder = DirectoryBuilder(single_device=True)
    while dir_builder.directory.head.sequence < 3 * MIN_ITEMS_PER_THREAD:
        handle = f"user{dir_builder.directory.head.sequence}"
        dir_builder.admit(handle)
    assert [page async for page in FakeLog(dir_builder.records, dir_builder.directory.head, 500).read()] == [
        list(range(1, 3 * MIN_ITEMS_PER_THREAD + 1))
    ]


async def test_concurrent_directory_syncs_are_coalesced(server: FakeControlPlane) -> None:
    async with connect(server.url, identity("bob")) as client:
        server.requests.clear()
        await asyncio.gather(*(context_of(client).replica.sync_directory() for _ in range(20)))
        assert server.requests == ["GET /v1/directory/records"] * 2  # the first sync started before the other calls
