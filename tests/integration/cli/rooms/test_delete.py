"""Tests for `unibus delete`."""

import os
import pty
import subprocess

import pytest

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
    assert "the ciphertext stays on the server, because its frame also holds 1 message" in output
    assert "has no message at" in ada.run_error("delete", room, position, "--yes")
    (kept,) = ada.run_json("tail", room, "--no-follow")
    result = ada.run_json("delete", room, position, "--whole-frame", "--yes")
    assert result == [{"room": room, "deleted": [kept["id"]], "remaining": 0}]


@pytest.mark.system
def test_terminal_offers_the_whole_frame(ada: CliUser, room: str) -> None:
    (sent,) = ada.run_json("send", room, stdin=b"user\npassword\n")
    for answers, status, remaining in ((b"n\n", 1, 2), (b"y\ny\n", 0, 0)):
        keyboard, terminal = pty.openpty()
        os.write(keyboard, answers)
        command = [str(UNIBUS), "delete", room, sent["position"]]
        result = subprocess.run(
            command, stdin=terminal, env=ada.environment, capture_output=True, timeout=COMMAND_TIMEOUT, check=False
        )
        os.close(keyboard)
        os.close(terminal)
        assert result.returncode == status
        assert len(ada.run_json("tail", room, "--no-follow")) == remaining
