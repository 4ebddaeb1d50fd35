"""With `--tls auto`, a node creates its own certificate authority (CA). Invites bring the CA to other machines."""

import json
import shlex
import socket
from pathlib import Path

import pytest

from tests.stories.helpers import create_room, invite
from tests.support.bus import run_bus_sync
from tests.support.cli import COMMAND_TIMEOUT, CliUser
from tests.support.cli_devices import fail, history
from tests.support.server import send_request


def test_members_talk_over_tls_and_nothing_connects_without_it(tmp_path: Path) -> None:
    alice = CliUser(tmp_path / "alice")
    with run_bus_sync(alice.home, "--tls", "auto") as bus:
        http_port, nats_port = bus.ports

        # The node runs on alice's machine. It prints the command for its first admin, which names the CA's file.
        [command] = [line for line in bus.banner if "YOUR-HANDLE" in line]
        _, *arguments = shlex.split(command.replace("YOUR-HANDLE", "alice"))
        alice.run_ok(*arguments)

        bob = invite(alice, "bob")
        create_room(alice, "ops", "bob")
        bob.run_ok("send", "ops", "hello over TLS")
        assert history(alice, "ops") == ["hello over TLS"]

        # Without the CA, a client cannot tell the node from an impostor, and refuses to continue.
        stranger = CliUser(tmp_path / "stranger", f"https://127.0.0.1:{http_port}")
        assert "is not trusted" in fail(stranger, "health")

        # Neither port serves a client that does not use TLS.
        with pytest.raises(ConnectionError):
            send_request(http_port, "GET", "/healthz")
        assert read_nats_greeting(nats_port)["tls_required"]


def read_nats_greeting(port: int) -> dict[str, object]:
    with socket.create_connection(("127.0.0.1", port), COMMAND_TIMEOUT) as connection, connection.makefile() as lines:
        return dict(json.loads(lines.readline().removeprefix("INFO ")))
