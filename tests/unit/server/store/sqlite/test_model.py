"""Stateful property test of the SQLite engine against an in-memory model."""

import asyncio
import tempfile
from pathlib import Path

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from tests.support.hypothesis_examples import count_examples
from unibus.server.store.interface import Append, Entry, PositionConflictError
from unibus.server.store.sqlite.engine import SqliteStore

NAMES = st.sampled_from(["", "a", "a\0", "a%", "a_", "ab", "b", "é"]) | st.text(max_size=3).filter(
    lambda text: text.isprintable() or "\0" in text
)
VALUES = st.binary(max_size=8)


class StoreMachine(RuleBasedStateMachine):
    """Applies each operation to both the store and the model, and compares the results."""

    def __init__(self) -> None:
        super().__init__()
        self.directory = tempfile.TemporaryDirectory()
        self.runner = asyncio.Runner()
        self.store = self.open()
        self.log_entries: dict[str, list[Append]] = {}
        self.index_values: dict[str, bytes] = {}
        self.claims: dict[str, int] = {}
        self.pruned_before = -1

    def open(self) -> SqliteStore:
        return self.runner.run(SqliteStore.open(Path(self.directory.name) / "store.db"))

    def teardown(self) -> None:
        self.runner.run(self.store.close())
        self.runner.close()
        self.directory.cleanup()

    @rule(
        log=NAMES,
        ahead=st.sampled_from([1, 1, 1, 0, 2, -5]),
        value=VALUES,
        attachments=st.dictionaries(NAMES, VALUES, max_size=2),
        index=st.dictionaries(NAMES, st.none() | VALUES, max_size=2),
    )
    def append(
        self, log: str, ahead: int, value: bytes, attachments: dict[str, bytes], index: dict[str, bytes | None]
    ) -> None:
        length = len(self.log_entries.get(log, []))
        change = Append(log, length + ahead, value, attachments, index)
        if ahead != 1:
            with pytest.raises(PositionConflictError) as exc_info:
                self.runner.run(self.store.append(change))
            assert exc_info.value.length == length
            return
        self.runner.run(self.store.append(change))
        self.log_entries.setdefault(log, []).append(change)
        for name, index_value in index.items():
            self.index_values.pop(name, None)
            if index_value is not None:
                self.index_values[name] = index_value

    @rule(name=NAMES, expires_at=st.integers(0, 5))
    def claim(self, name: str, expires_at: int) -> None:
        free = name not in self.claims and expires_at >= self.pruned_before
        assert self.runner.run(self.store.claim(name, expires_at)) is free
        if free:
            self.claims[name] = expires_at

    @rule(now=st.integers(0, 6))
    def prune(self, now: int) -> None:
        self.pruned_before = max(now, self.pruned_before)
        expired = [name for name, expires_at in self.claims.items() if expires_at < now]
        assert self.runner.run(self.store.prune_claims(now)) == len(expired)
        for name in expired:
            del self.claims[name]

    @rule()
    def reopen(self) -> None:
        self.runner.run(self.store.close())
        self.store = self.open()

    @rule(log=NAMES, name=NAMES, after=st.integers(-1, 4), limit=st.integers(0, 4))
    def read(self, log: str, name: str, after: int, limit: int) -> None:
        changes = self.log_entries.get(log, [])
        entries = [Entry(number, change.value) for number, change in enumerate(changes, 1)]
        attachments = [Entry(n, c.attachments[name]) for n, c in enumerate(changes, 1) if name in c.attachments]
        assert self.runner.run(self.store.last(log)) == (entries[-1] if entries else None)
        expected = [entry for entry in entries if entry.position > after][:limit]
        assert self.runner.run(self.store.entries(log, after, limit)) == expected
        expected = [entry for entry in attachments if entry.position > after][:limit]
        assert self.runner.run(self.store.attachments(log, name, after, limit)) == expected

    @rule(prefix=NAMES, after=NAMES, limit=st.integers(0, 4))
    def list_names(self, prefix: str, after: str, limit: int) -> None:
        # Python orders text by code points, which is the byte order of UTF-8.
        logs = sorted(name for name in self.log_entries if name.startswith(prefix) and name > after)
        index_entries = sorted(
            item for item in self.index_values.items() if item[0].startswith(prefix) and item[0] > after
        )
        assert self.runner.run(self.store.logs(prefix, after, limit)) == logs[:limit]
        assert self.runner.run(self.store.index_entries(prefix, after, limit)) == index_entries[:limit]

    @invariant()
    def healthy(self) -> None:
        assert self.runner.run(self.store.status()).reasons == []


TestAgainstModel = StoreMachine.TestCase
TestAgainstModel.settings = settings(max_examples=count_examples(15), stateful_step_count=20, deadline=None)
