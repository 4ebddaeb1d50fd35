"""Tests for `unibus signal`, `unibus tail --signals` and `unibus request`."""

import threading

import pytest

from tests.integration.cli.conftest import UserFactory
from tests.support.cli import CliUser


@pytest.mark.changes_bus
def test_signal_is_delivered_but_not_stored(ada: CliUser, add_user: UserFactory, room: str) -> None:
    sid = add_user("signal-sid")
    ada.run_ok("room", "add", room, "signal-sid")
    reader = sid.start("tail", room, "--signals")
    received = threading.Event()

    def signal() -> None:
        # There is no way to tell when the reader has subscribed, so repeat until it receives one.
        while not received.is_set():
            assert ada.run_ok("signal", room, "ada", "is", "typing\x1b[2J") == "signal sent\n"

    sender = threading.Thread(target=signal)
    sender.start()
    try:
        assert reader.stdout is not None
        assert reader.stdout.readline()[8:] == b"  ada  ada is typing\\x1b[2J\n"
        received.set()
        # A responder with the same profile may be running, so the reader must not decline.
        assert "did not reply" in ada.run_error("request", room, "signal-sid", "hello?", "--timeout", "1")
    finally:
        received.set()
        sender.join()
        reader.kill()
        reader.communicate()
    ada.run_ok("send", room, "stored")
    (message,) = sid.run_json("tail", room, "--since", "start", "--limit", "1")
    assert message["text"] == "stored"


@pytest.mark.changes_bus
def test_ask_without_responder(ada: CliUser, add_user: UserFactory, room: str) -> None:
    add_user("signal-ann")
    ada.run_ok("room", "add", room, "signal-ann")
    assert ada.run_error("request", room, "signal-ann", "hello?") == "signal-ann is not listening in this room now"
    assert "is not in this room" in ada.run_error("request", room, "zoe", "and you?")


def test_signals_reject_since(ada: CliUser, room: str) -> None:
    assert "not stored" in ada.run_error("tail", room, "--signals", "--since", "start", status=2)
