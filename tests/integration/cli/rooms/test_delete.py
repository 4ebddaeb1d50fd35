"""Tests for `unibus delete`."""

import os
import pty
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.bus import run_bus_sync
from tests.support.cli import COMMAND_TIMEOUT, UNIBUS, CliUser, interrupt


def test_delete_and_erase_later(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, stdin=b"user\npassword\n")
    tail = ada.start("tail", room, "--since", "start", "--positions")
    assert tail.stdout is not None
    assert tail.stderr is not None
    try:
        _, position = (tail.stdout.readline().decode().split()[0] for _ in range(2))
        assert "pass --yes" in ada.run_error("delete", room, position)
        output = ada.run_ok("delete", room, position, "--yes")
        assert tail.stderr.readline().decode() == f"message {position} was deleted\n"
    finally:
        interrupt(tail)
        ada.finish(tail)
    assert "ada  password\n" in output
    assert "the ciphertext stays on the node, because its frame also holds 1 message" in output
    assert "has no message at" in ada.run_error("delete", room, position, "--yes")
    (kept,) = ada.run_json("tail", room, "--no-follow")
    result = ada.run_json("delete", room, position, "--whole-frame", "--yes")
    assert result == [{"room": room, "deleted": [kept["id"]], "remaining": 0}]


def read_positions(user: CliUser, room: str) -> list[str]:
    return [message["position"] for message in user.run_json("tail", room, "--no-follow")]


@pytest.mark.changes_bus
def test_all_positions_are_checked_first(ada: CliUser, room: str, add_user: Callable[[str], CliUser]) -> None:
    bob = add_user("delete-bob")
    ada.run_ok("room", "add", room, "delete-bob")
    bob.run_ok("send", room, stdin=b"one\ntwo\n")
    ada.run_ok("send", room, "three")
    one, two, three = read_positions(ada, room)
    for wrong, reason in (("x", "invalid position"), ("9999.0", "no message at 9999.0"), (three, "is from ada")):
        assert reason in bob.run_error("delete", room, one, wrong, "--yes")
    assert read_positions(ada, room) == [one, two, three]
    (result,) = ada.run_json("delete", room, three, one, three, "--yes")
    assert (len(result["deleted"]), result["remaining"]) == (2, 1)
    assert read_positions(ada, room) == [two]


def test_failure_says_what_was_deleted(tmp_path: Path) -> None:
    with run_bus_sync(tmp_path, "--record-quota-count=5") as daemon:
        ada = CliUser(tmp_path / "ada", daemon.url)
        ada.run_ok("init", "ada", "--token-file", str(daemon.data_dir / "bootstrap-token"))
        ada.run_ok("room", "create", "ops")
        ada.run_ok("send", "ops", stdin=b"secret\n" * 9)
        positions = read_positions(ada, "ops")
        result = ada.run("delete", "ops", *positions, "--yes")
        kept = read_positions(ada, "ops")
    assert result.status == 1
    assert f"deleted: {' '.join(positions[: -len(kept)])}; still to delete: {' '.join(kept)}\n" in result.err


@pytest.mark.slow
def test_terminal_offers_the_whole_frame(ada: CliUser, room: str) -> None:
    (sent,) = ada.run_json("send", room, stdin=b"user\npassword\n")
    keyboard, terminal = pty.openpty()
    command = [str(UNIBUS), "delete", room, sent["position"]]
    with subprocess.Popen(command, stdin=terminal, stderr=subprocess.PIPE, env=ada.environment) as process:
        assert process.stderr is not None
        assert process.stderr.read(16) == b"Delete 1 message"
        interrupt(process)  # the prompt blocks the event loop, whose own handler would wait for an answer
        try:
            assert process.wait(COMMAND_TIMEOUT) == -signal.SIGINT
        finally:
            os.close(keyboard)
            os.close(terminal)
    for answers, status, remaining in ((b"n\n", 1, 2), (b"y\ny\n", 0, 0)):
        keyboard, terminal = pty.openpty()
        os.write(keyboard, answers)
        result = subprocess.run(
            command, stdin=terminal, env=ada.environment, capture_output=True, timeout=COMMAND_TIMEOUT, check=False
        )
        os.close(keyboard)
        os.close(terminal)
        assert result.returncode == status
        assert len(ada.run_json("tail", room, "--no-follow")) == remaining
