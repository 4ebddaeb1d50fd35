"""A node keeps its records and files in SQLite and a directory, or in the key-value store of NATS."""

from pathlib import Path

import pytest

from tests.stories.helpers import assert_notes_survived, create_admin, get_health, wait_healthy, write_notes
from tests.support.bus import run_bus


@pytest.mark.parametrize("store", ["sqlite", "kv"])
async def test_data_survives_a_crash(store: str, tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", "--store", store, process=True) as bus:
        alice = create_admin(bus, tmp_path)
        write_notes(alice)

        await bus.kill()
        await bus.start()
        wait_healthy(bus)

        assert_notes_survived(alice)
        _, health = get_health(bus)
        assert health["store"]["engine"] == store
