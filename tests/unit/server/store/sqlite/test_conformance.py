"""Conformance of the SQLite engine."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.support.store.conformance import StoreConformance
from tests.support.store.racing_conformance import OpenStore, Reopen
from unibus.server.store.interface import Store
from unibus.server.store.sqlite.engine import SqliteStore


class TestSqlite(StoreConformance):
    @pytest.fixture
    async def open_store(self, tmp_path: Path) -> AsyncIterator[OpenStore]:
        async with AsyncExitStack() as stack:

            async def open_store() -> Store:
                store = await SqliteStore.open(tmp_path / "store.db")
                stack.push_async_callback(store.close)
                return store

            yield open_store

    async def test_only_expired_claims_are_pruned(self, store: Store) -> None:
        for expires_at in (99, 100, 101):
            assert await store.claim(f"until {expires_at}", expires_at)
        assert await store.prune_claims(100) == 1
        assert await store.prune_claims(100) == 0
        assert [await store.claim(f"until {expiry}", 200) for expiry in (99, 100, 101)] == [True, False, False]

    async def test_repeated_claim_does_not_extend_expiry(self, store: Store) -> None:
        assert await store.claim("name", 100)
        assert not await store.claim("name", 1000)
        assert await store.prune_claims(101) == 1

    async def test_clock_rollback_does_not_revive_pruned_claim(
        self, store: SqliteStore, reopen: Reopen, open_store: OpenStore
    ) -> None:
        assert await store.pruned_until() == 0
        assert await store.claim("nonce", 99)
        assert await store.claim("later", 200)
        assert await store.prune_claims(150) == 1
        other = await open_store()
        reopened = await reopen(store)
        assert await reopened.prune_claims(20) == 0
        for handle in (reopened, other):
            assert isinstance(handle, SqliteStore)
            assert 99 <= await handle.pruned_until() < 150
            assert not await handle.claim("nonce", 99)  # a replay whose timestamp looks fresh again
            assert not await handle.claim("another old nonce", 98)
            assert not await handle.claim("later", 200)
        assert await reopened.claim("new nonce", 150)
        assert await other.claim("nonce", 210)
