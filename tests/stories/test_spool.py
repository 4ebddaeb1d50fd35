"""A machine reports through a spool. Reports that it makes during an outage arrive afterwards, in order."""

from pathlib import Path

from tests.stories.helpers import create_admin, create_room, invite
from tests.support.bus import run_bus_sync
from tests.support.cli_devices import history


def test_reports_survive_an_outage(tmp_path: Path) -> None:
    (tmp_path / "node").mkdir()
    with run_bus_sync(tmp_path / "node") as bus:
        alice = create_admin(bus, tmp_path)
        web = invite(alice, "web")
        create_room(alice, "fleet", "web")

    # The node is down, and the machine has never used its spool.
    report = ("send", "fleet", "--spool", "reports.spool")
    [result] = web.run_json(*report, stdin=b"09:00 9 GB free\n09:05 8 GB free\n")
    assert (result["sent"], result["waiting"]) == (0, 2)

    with run_bus_sync(tmp_path / "node") as bus:
        for user in (alice, web):
            user.environment["UNIBUS_URL"] = bus.url  # the test's node has a new port
        [result] = web.run_json(*report, "09:10 7 GB free")
        assert (result["sent"], result["waiting"]) == (3, 0)
        assert history(alice, "fleet") == ["09:00 9 GB free", "09:05 8 GB free", "09:10 7 GB free"]
    assert b"GB free" not in (web.home / "reports.spool").read_bytes()
