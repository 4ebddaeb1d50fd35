"""Someone whose laptop is stolen locks the thief out, and keeps their name, their rooms and their history."""

from pathlib import Path

from tests.stories.helpers import create_room, in_background
from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from tests.support.cli_devices import fail, history, succeed


def test_recovery_code_replaces_a_stolen_laptop(bus: RunningBus, alice: CliUser, tmp_path: Path) -> None:
    create_room(alice, "diary")
    alice.run_ok("send", "diary", "before the theft")
    alice.run_ok("recovery", "new", "--file", str(tmp_path / "code"))

    thief = alice  # the thief has the laptop, with its key
    new_laptop = CliUser(tmp_path / "new-laptop")

    with in_background(thief, "tail", "diary", "--since", "start") as tail:
        tail.wait_for_output("before the theft")
        recovered = succeed(new_laptop, "recovery", "use", "--url", bus.url, "--recovery-file", str(tmp_path / "code"))
        assert "you are alice again" in recovered.out
        new_laptop.run_ok("send", "diary", "after the theft")
        overheard = tail.finish()

    assert "after the theft" not in overheard.out
    assert overheard.status == 1
    assert "revoked" in fail(thief, "send", "diary", "it is me, alice")
    assert history(new_laptop, "diary") == ["before the theft", "after the theft"]
    [room] = new_laptop.run_json("room", "show", "diary")
    assert room["epoch"] == 2  # the room has a new key, which the thief lacks
