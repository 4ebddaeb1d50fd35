"""`unibus room cursors` shows how far behind the durable readers are, without disturbing them."""

import json
import re
import time
from pathlib import Path

from tests.integration.cli.conftest import UserFactory
from tests.support.cli import CliUser, interrupt
from tests.support.polling import wait_until

HOUR = 3600


def find_cursor(user: CliUser, name: str) -> Path:
    (path,) = user.identity.parent.glob(f"*.cursors/*.{name}.json")
    return path


def test_stopped_reader_is_marked_beside_a_running_one(ada: CliUser, room: str) -> None:
    assert ada.run_json("room", "cursors") == []
    ada.run_ok("room", "retention", room, "--age", "12h")
    ada.run_ok("tail", room, "--durable", "night.ly", "--since", "start", "--no-follow")
    path = find_cursor(ada, "night.ly")
    members = json.loads(path.read_text())
    members["checkpoint"][1] = 0  # when the reader's last frame was stored
    path.write_text(json.dumps(members | {"caught_up_at": time.time() - 13 * HOUR}))
    follower = ada.start("tail", room, "--durable", "live", "--at-most-once")
    wait_until(lambda: len(list(path.parent.glob("*.json"))) == 2, "the follower's cursor")

    assert [re.split("  +", line) for line in ada.run_quiet("room", "cursors").splitlines()] == [
        ["room", "cursor", "lag", "age limit"],
        [room, "live", "none", "12 hours"],
        [room, "night.ly", "none", "12 hours", "behind: unread messages can expire"],
    ]
    interrupt(follower)
    ada.finish(follower)

    before_send = time.time()
    ada.run_ok("send", room, "unread")
    after_send = time.time()
    ada.run_ok("send", room, "newer")
    files = {file: file.read_bytes() for file in [*path.parent.iterdir(), *ada.identity.parent.glob("*.state")]}
    asked_at = time.time()
    live, nightly = ada.run_json("room", "cursors")
    assert {file: file.read_bytes() for file in files} == files
    assert (live["name"], live["cursor"], live["behind"]) == (room, "live", False)
    assert asked_at - after_send <= live["lag_seconds"] <= time.time() - before_send + 1
    assert (nightly["age_limit_seconds"], nightly["behind"]) == (12 * HOUR, True)


def test_damaged_file_and_former_room_hide_no_other_cursor(ada: CliUser, room: str, add_user: UserFactory) -> None:
    bob = add_user("bob")
    ada.run_ok("room", "add", room, "bob")
    for name in ("damaged", "intact"):
        bob.run_ok("tail", room, "--durable", name, "--no-follow")
    ada.run_ok("room", "remove", room, "bob")
    find_cursor(bob, "damaged").write_text("{")
    intact = find_cursor(bob, "intact")
    intact.with_name(f".new-{intact.name}").write_text("{")

    result = bob.run("room", "cursors")
    assert result.status == 1
    assert re.search("intact .* not one of your rooms", result.out)
    (note,) = result.err.splitlines()
    assert "damaged.json is damaged" in note
