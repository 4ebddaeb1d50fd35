"""Commands report an outage and continue when it is over."""

import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.cli.commands import Person, Town, interrupt
from tests.support.processes import kill_nats_server, nats_servers


@pytest.fixture
def town(tmp_path: Path) -> Iterator[Town]:
    """A dedicated daemon, because these tests pause it."""
    town = Town(tmp_path, "--data-dir", str(tmp_path / "local_files"))
    try:
        yield town
    finally:
        assert town.end() == 0


def test_who_waits_for_the_bus_hears_why(town: Town, tmp_path: Path) -> None:
    ada = Person(tmp_path / "ada", town.url)
    ada.does("init", "ada", "--token-file", str(town.data_dir / "bootstrap-token"))
    ada.does("room", "create", "ops")
    (server,) = nats_servers(town.data_dir)
    os.kill(server, signal.SIGSTOP)
    patient, hasty = ada.start("send", "ops", "hello"), ada.start("--json", "send", "ops", "now or never")
    assert patient.stderr is not None
    assert hasty.stderr is not None
    assert patient.stderr.readline().startswith(b"not stored yet, retrying: ")
    assert json.loads(hasty.stderr.readline())["note"].startswith("not stored yet, retrying: ")
    interrupt(hasty)
    ran = ada.end(hasty)
    *_, last = filter(None, ran.err.splitlines())
    assert json.loads(last)["note"].endswith("may not have been stored: the connection to the bus is closed")
    assert (ran.status, ran.out) == (130, "")
    kill_nats_server(town.data_dir)
    assert ada.end(patient).out.startswith("sent ")


def test_who_follows_the_audit_trail_goes_on_when_the_node_is_back(town: Town, tmp_path: Path) -> None:
    ada = Person(tmp_path / "ada", town.url)
    ada.does("init", "ada", "--token-file", str(town.data_dir / "bootstrap-token"))
    following = ada.start("audit", "--follow")
    assert following.stdout is not None
    assert following.stderr is not None
    assert "bus.create" in following.stdout.readline().decode()
    os.kill(town.pid, signal.SIGSTOP)
    try:
        assert following.stderr.readline().startswith(b"retrying: ")
    finally:
        os.kill(town.pid, signal.SIGCONT)
    ada.does("room", "create", "ops")
    assert "room.create" in following.stdout.readline().decode()
    interrupt(following)
    assert ada.end(following).status == 130
