"""An admin backs up a running bus, and restores it after the node has lost its disk."""

import shutil
from pathlib import Path

from tests.stories.helpers import assert_notes_survived, create_admin, get_health, wait_healthy, write_notes
from tests.support.bus import run_bus
from tests.support.cli_devices import fail, succeed
from tests.support.restore import restore_backdated


async def test_backup_brings_a_lost_bus_back(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", process=True) as bus:
        alice = create_admin(bus, tmp_path)
        write_notes(alice)
        alice.run_ok("backup", "bus.backup")
        alice.run_ok("verify", "bus.backup")
        alice.run_ok("user", "invite")  # a change that the backup lacks

        await bus.kill()
        shutil.rmtree(bus.data_dir)
        alice.run_ok("restore", "bus.backup", "--data-dir", str(bus.data_dir))
        await bus.start()
        _, health = get_health(bus)
        assert health["initialized"]

        # A restored node refuses requests for a minute. To skip the wait, restore again as if a minute ago.
        await bus.kill()
        shutil.rmtree(bus.data_dir)
        await restore_backdated(alice.home / "bus.backup", bus.data_dir)
        await bus.start()
        wait_healthy(bus)

        # A client cannot tell a restore from a node that hides changes, so a person must confirm it.
        assert "unibus rollback accept" in fail(alice, "user", "list")
        succeed(alice, "rollback", "accept", "--yes")
        assert_notes_survived(alice)
