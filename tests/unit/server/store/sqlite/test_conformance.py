"""Conformance of the SQLite engine."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.support.store.conformance import StoreConformance
from tests.support.store.racing_conformance import OpenStore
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
