"""Where `unibus tail` begins, and sending whole inputs and files."""

import os
import pty

import click
import pytest

from tests.support.cli import CliUser

LINES = [f"line-{number:02}" for number in range(15)]


def read_texts(user: CliUser, room: str, *options: str) -> list[str]:
    return [message["text"] for message in user.run_json("tail", room, "--no-follow", *options)]


def test_starting_points(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, stdin="\n".join(LINES).encode())
    assert read_texts(ada, room) == LINES[-10:]
    assert read_texts(ada, room, "-n", "3") == LINES[-3:]
    assert read_texts(ada, room, "--since", "start", "--limit", "3") == LINES[:3]
    assert "use -n 3 for the last" in ada.run_error("tail", room, "--no-follow", "--limit", "3", status=2)
    assert read_texts(ada, room, "--since", "1h") == LINES
    assert read_texts(ada, room, "--since", "2200-01-31") == []


def test_terminal_shows_last_ten_and_follows(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, stdin="\n".join(LINES).encode())
    controller, terminal = pty.openpty()
    process = ada.start("tail", room, stdout=terminal)
    os.close(terminal)
    with os.fdopen(controller) as screen:
        try:
            texts = (line.split()[-1] for line in map(click.unstyle, screen) if " ada " in line)
            assert [next(texts) for _ in range(10)] == LINES[-10:]
            ada.run_ok("send", room, "live")
            assert next(texts) == "live"
        finally:
            process.kill()
            ada.finish(process)


@pytest.mark.system
def test_durable_tail_survives_sigkill(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, stdin=b"one\ntwo\n")
    assert read_texts(ada, room, "--durable", "job", "--since", "start", "--limit", "1") == ["one"]
    process = ada.start("--json", "tail", room, "--durable", "job")
    try:
        assert process.stdout is not None
        assert b'"two"' in process.stdout.readline()
        assert "'job' is in use by another reader" in ada.run_error("tail", room, "--durable", "job")
    finally:
        process.kill()
        ada.finish(process)
    ada.run_ok("send", room, "three")
    assert read_texts(ada, room, "--durable", "job") in (["three"], ["two", "three"])


@pytest.mark.system
def test_send_whole_input_and_file(ada: CliUser, room: str) -> None:
    ada.write("attached.txt", "content")
    ada.run_ok("send", room, "--whole", stdin=b"one\ntwo\n")
    ada.run_ok("send", room, "--file", "attached.txt", "see this")
    assert "--file" in ada.run_error("send", room, "--whole", stdin=bytes(2**21))
    assert "missing.txt" in ada.run_error("send", room, "--file", "missing.txt")
    whole, attached = ada.run_json("tail", room, "--no-follow")
    assert whole["text"] == "one\ntwo\n"
    assert ada.run_ok("tail", room, "--no-follow").endswith("  ada  see this [file: attached.txt, 7 bytes]\n")
    ada.run_ok("blob", "get", room, attached["attachment"]["id"], "attached-copy.txt")
    assert (ada.home / "attached-copy.txt").read_text() == "content"
