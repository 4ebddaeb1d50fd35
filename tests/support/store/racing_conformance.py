"""`Store` conformance tests for concurrent writes."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from unibus.server.store.interface import Append, Entry, PositionConflictError, Store

OpenStore = Callable[[], Awaitable[Store]]
Reopen = Callable[[Store], Awaitable[Store]]


@pytest.mark.deadlines("long")
class RacingConformance:
    """Base class of `StoreConformance`."""

    @pytest.fixture
    def open_store(self) -> OpenStore:
        """Return a factory for independent stores that share this test's data and are closed afterwards."""
        raise NotImplementedError

    @pytest.fixture
    async def store(self, open_store: OpenStore) -> Store:
        return await open_store()

    @pytest.fixture
    def reopen(self, open_store: OpenStore) -> Reopen:
        """Return a function that closes a store and opens another on the same data."""

        async def reopen(store: Store) -> Store:
            await store.close()
            return await open_store()

        return reopen

    async def test_racing_appends_have_one_winner(self, store: Store) -> None:
        results = await asyncio.gather(
            *(store.append(Append("log", 1, b"%d" % n, {f"{n}": b"x"}, {f"{n}": b"y"})) for n in range(20)),
            return_exceptions=True,
        )
        await self.assert_one_winner(store, results)

    async def test_appends_across_instances_have_one_winner(self, store: Store, open_store: OpenStore) -> None:
        stores = [store, await open_store()]
        results = await asyncio.gather(
            *(stores[n % 2].append(Append("log", 1, b"%d" % n, {f"{n}": b"x"}, {f"{n}": b"y"})) for n in range(20)),
            return_exceptions=True,
        )
        for instance in stores:
            await self.assert_one_winner(instance, results)

    @staticmethod
    async def assert_one_winner(store: Store, results: list[BaseException | None]) -> None:
        (winner,) = [n for n, result in enumerate(results) if result is None]
        errors = [result for result in results if result is not None]
        assert [getattr(result, "length", result) for result in errors] == [1] * 19
        assert await store.entries("log", 0, 10) == [Entry(1, b"%d" % winner)]
        assert await store.index_entries("", "", 100) == [(f"{winner}", b"y")]
        for n in range(20):
            assert await store.attachments("log", f"{n}", 0, 10) == ([Entry(1, b"x")] if n == winner else [])

    async def test_retrying_writers_leave_no_gaps(self, store: Store, open_store: OpenStore) -> None:
        stores = [store, await open_store()]

        async def add(n: int) -> None:
            position = 1
            while True:
                try:
                    return await stores[n % 2].append(Append("log", position, b"%d" % n))
                except PositionConflictError as conflict:
                    position = conflict.length + 1

        await asyncio.gather(*(add(n) for n in range(20)))
        await store.sync()
        entries = await store.entries("log", 0, 100)
        assert [entry.position for entry in entries] == list(range(1, 21))
        assert {entry.value for entry in entries} == {b"%d" % n for n in range(20)}

    async def test_racing_multi_log_appends_are_atomic(self, store: Store, open_store: OpenStore) -> None:
        stores = [store, await open_store()]

        async def write(n: int) -> bool:
            try:
                await stores[n % 2].append(
                    Append(f"log {n % 10}", 1, b"%d" % n, {}, {f"by {n % 10}": b"%d" % n}),
                    Append(f"audit {n % 2}", None, b"%d" % n),
                )
            except PositionConflictError:
                return False
            return True

        winners = {n for n, wins in enumerate(await asyncio.gather(*map(write, range(40)))) if wins}
        for instance in stores:
            await instance.sync()
            audit_values = [int(entry.value) for n in (0, 1) for entry in await instance.entries(f"audit {n}", 0, 99)]
            first = [int(entry.value) for n in range(10) for entry in await instance.entries(f"log {n}", 0, 99)]
            assert sorted(audit_values) == sorted(first) == sorted(winners)
            assert [int(value) for _, value in await instance.index_entries("by ", "", 99)] == first
        assert len(winners) == 10

    async def test_append_without_position(self, store: Store, open_store: OpenStore) -> None:
        stores = [store, await open_store()]
        await asyncio.gather(*(stores[n % 2].append(Append("log", None, b"%d" % n)) for n in range(40)))
        await store.sync()
        entries = await store.entries("log", 0, 99)
        assert [entry.position for entry in entries] == [*range(1, 41)]
        assert {int(entry.value) for entry in entries} == {*range(40)}

    async def test_pipelined_appends_keep_order(self, store: Store) -> None:
        await asyncio.gather(
            *(store.append(Append("log", n, b"%d" % n, index_updates={"m": b"%d" % n})) for n in range(1, 51))
        )
        assert [entry.position for entry in await store.entries("log", 0, 100)] == list(range(1, 51))
        assert await store.index_entries("", "", 10) == [("m", b"50")]

    async def test_sync_reveals_writes_of_other_instances(self, store: Store, open_store: OpenStore) -> None:
        other = await open_store()
        for position in range(1, 21):
            await store.append(Append("log", position, b"v", {"a": b"x"}, {"m": b"%d" % position}))
            await other.sync()
            assert await other.last("log") == Entry(position, b"v")
            assert await other.index_entries("m", "", 10) == [("m", b"%d" % position)]
            store, other = other, store

    async def test_conflict_does_not_fail_other_appends(self, store: Store) -> None:
        positions = [1, 1, 2, 2, 9, 3, 3, 4]
        results = await asyncio.gather(
            *(store.append(Append(log, position, b"v")) for position in positions for log in ("a", "b")),
            return_exceptions=True,
        )
        assert sum(result is None for result in results) == 8
        for log in ("a", "b"):
            assert [entry.position for entry in await store.entries(log, 0, 100)] == [1, 2, 3, 4]

    @pytest.mark.parametrize("turns", range(12))
    async def test_cancelled_append_is_atomic(self, store: Store, reopen: Reopen, turns: int) -> None:
        cancelled = asyncio.create_task(store.append(Append("log", 1, b"v", {"a": b"x"}, {"m": b"y"})))
        others = asyncio.gather(*(store.append(Append(f"other{n}", 1, b"v")) for n in range(5)))
        for _ in range(turns):
            await asyncio.sleep(0)
        cancelled.cancel()
        await asyncio.wait([cancelled])
        await others
        store = await reopen(store)
        written = len(await store.entries("log", 0, 10))
        assert len(await store.attachments("log", "a", 0, 10)) == written
        assert len(await store.index_entries("m", "", 10)) == written
        assert await store.logs("other", "", 10) == [f"other{n}" for n in range(5)]
        await store.append(Append("log", written + 1, b"next"))
        if not cancelled.cancelled():
            assert written == 1

    async def test_racing_claims_have_one_winner(self, store: Store, open_store: OpenStore) -> None:
        stores = [store, await open_store()]
        results = await asyncio.gather(*(stores[n % 2].claim(f"{n // 10}", 100) for n in range(100)))
        assert [sum(results[start : start + 10]) for start in range(0, 100, 10)] == [1] * 10
