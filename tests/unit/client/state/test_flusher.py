"""Throttled writes of the state file."""

import asyncio
from pathlib import Path

import pytest

from tests.support.polling import eventually
from unibus.client._state import flusher as flusher_module
from unibus.client._state.flusher import StateFlusher
from unibus.client._state.trust_store import TrustStore
from unibus.crypto.encoding import b64u
from unibus.errors import KeyStoreError

ROOM = "a" * 26


def create_flusher(path: Path, interval: float) -> StateFlusher:
    trust_store = TrustStore(path)
    trust_store.pin_bus(b64u(bytes(32)))
    return StateFlusher(trust_store, interval)


async def record_frame(flusher: StateFlusher, sequence: int) -> None:
    flusher.trust_store.get_replay_state(ROOM).last_sequence = sequence
    await flusher.save_if_due()


def saved_sequence(path: Path) -> int:
    return TrustStore(path).get_replay_state(ROOM).last_sequence


async def test_first_change_is_immediate_and_close_flushes(tmp_path: Path) -> None:
    flusher = create_flusher(path := tmp_path / "state.json", 60)
    await record_frame(flusher, 1)
    assert saved_sequence(path) == 1
    await record_frame(flusher, 2)
    await record_frame(flusher, 3)
    assert saved_sequence(path) == 1
    await flusher.close()
    assert saved_sequence(path) == 3
    await flusher.close()


async def test_large_file_is_saved_less_often_but_within_the_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(flusher_module, "MAX_BYTES_PER_SECOND", 0.001)
    monkeypatch.setattr(flusher_module, "MAX_FLUSH_INTERVAL", 2.0)
    flusher = create_flusher(path := tmp_path / "state.json", 0)
    for sequence in (1, 2, 3):
        await record_frame(flusher, sequence)
    assert saved_sequence(path) < 3
    await eventually(lambda: saved_sequence(path) == 3)


async def test_pending_change_is_flushed_by_timer(tmp_path: Path) -> None:
    flusher = create_flusher(path := tmp_path / "state.json", 0.05)
    await record_frame(flusher, 1)
    await record_frame(flusher, 2)
    async with asyncio.timeout(10):
        await eventually(lambda: saved_sequence(path) == 2)
    await asyncio.sleep(0.06)  # longer than the flush interval
    await record_frame(flusher, 3)
    assert saved_sequence(path) == 3


async def test_write_failure_is_logged_then_raised(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    flusher = create_flusher(tmp_path / "home" / "state.json", 60)
    await record_frame(flusher, 1)
    (tmp_path / "home").rename(tmp_path / "moved")
    (tmp_path / "home").write_text("a file where a directory was")
    await record_frame(flusher, 2)
    await flusher.close()
    assert "cannot save the client state" in caplog.text
    with pytest.raises(KeyStoreError, match="cannot write"):
        await record_frame(StateFlusher(flusher.trust_store, 0), 3)
