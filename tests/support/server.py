"""Runs `unibus serve` with its real parts, on free ports and in a home directory of its own."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import asdict, dataclass, fields
from http.client import HTTPConnection, HTTPException, HTTPMessage
from pathlib import Path
from subprocess import DEVNULL
from typing import Any

from tests.support.cli import DAEMON, CliUser
from tests.support.forkserver import ForkedCommand
from tests.support.polling import wait_until
from unibus._machine.server_layout import PORTS_VARIABLE, ServerLayout, ServerPorts
from unibus.deploy.ports import free_ports

TIMEOUT = 100.0  # seconds
# Words in each part's command line: as a forked process, and after a restart.
_COMMAND_MARKS = {
    "node": (b"unibus node\0", b"\0unibus.server.daemon\0"),
    "gateway": (b"unibus gateway\0", b"\0gateway\0"),
    "interface": (b"unibus interface\0", b"\0ui\0"),
    "caddy": (b"\0caddyfile\0",),
}


@dataclass(frozen=True)
class Reply:
    status: int
    headers: HTTPMessage
    body: bytes


def send_request(port: int, method: str, target: str, body: str | None = None, **headers: str) -> Reply:
    """Send `target` as it is, without normalizing it. An underscore in a header's name stands for a dash."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
        connection.request(method, target, body, {name.replace("_", "-"): value for name, value in headers.items()})
        response = connection.getresponse()
        return Reply(response.status, response.headers, response.read())


def free_server_ports() -> ServerPorts:
    return ServerPorts(*free_ports(len(fields(ServerPorts))))


class Server:
    """A server that can be started several times. `shell` runs commands as the user who owns it.

    Clear `is_forked` if the server's start, exit or memory is the subject.
    """

    def __init__(self, home: Path, *, is_forked: bool = True) -> None:
        self._is_forked = is_forked
        self.ports = free_server_ports()
        self.shell = CliUser(home)
        self.shell.environment[PORTS_VARIABLE] = ",".join(f"{name}={port}" for name, port in asdict(self.ports).items())
        self.layout = ServerLayout.load(self.shell.environment)
        self.origin = f"http://localhost:{self.ports.proxy}"
        self.process: subprocess.Popen[bytes] | None = None
        self._log_path = home / "serve.log"

    @property
    def log(self) -> str:
        """The output since the last start."""
        return self._log_path.read_text()

    def create_bus(self) -> str:
        """Set up `ada`, the room `ops` and the gateway with commands and a node alone. Return the gateway's token."""
        binds = [f"--http-bind=127.0.0.1:{self.ports.node}", f"--nats-bind=127.0.0.1:{self.ports.nats}"]
        command = [DAEMON, f"--data-dir={self.layout.data_dir}", *binds]
        log_path = self.shell.home / "node.log"
        with log_path.open("wb") as log:
            daemon = ForkedCommand(command, cwd=self.shell.home, env={}, stdin=DEVNULL, stdout=log, stderr=log)
        try:
            wait_until(lambda: "\n  http " in log_path.read_text(), log_path.read_text)
            self.shell.run_ok("--url", self.layout.node_url, "init", "ada", "--token-file", str(self.layout.token_path))
            return self.prepare_owner()
        finally:
            daemon.terminate()
            daemon.wait(TIMEOUT)

    def prepare_owner(self) -> str:
        """Give the owner a recovery code, the room `ops` and a gateway. Return the gateway's token."""
        result = self.shell.run("recovery", "new", "--file", "recovery-code")
        assert result.status == 0, result
        return str(self.shell.run_json("gateway", "init", "--room", "ops")[0]["token"])

    @contextmanager
    def running(self, *arguments: str, **variables: str) -> Iterator[subprocess.Popen[bytes]]:
        """Run `unibus serve` for the duration of the block, which starts once its parts have."""
        needs_interpreter = not self._is_forked or self.shell.needs_interpreter or "PYTHONPATH" in variables
        start = subprocess.Popen if needs_interpreter else ForkedCommand
        with self._log_path.open("wb") as log:
            process = start(
                [self.shell.program, "serve", *arguments],
                cwd=self.shell.home,
                env=self.shell.environment | variables,
                stdin=DEVNULL,
                stdout=log,
                stderr=log,
            )
        self.process = process
        try:
            wait_until(lambda: " at http" in self.log or process.poll() is not None, lambda: self.log)
            assert process.poll() is None, self.log
            yield process
        finally:
            process.terminate()
            process.wait(TIMEOUT)

    def request(self, method: str, target: str, body: str | None = None, **headers: str) -> Reply:
        return send_request(self.ports.proxy, method, target, body, **headers)

    def health(self) -> tuple[int, dict[str, Any]]:
        """Return the status of `/healthz` and the state of each part. The status is 0 if Caddy is down."""
        with suppress(OSError, HTTPException):
            reply = self.request("GET", "/healthz")
            return reply.status, json.loads(reply.body).get("parts", {})
        return 0, {}

    def wait_healthy(self, *parts: str) -> None:
        """Wait until `/healthz` is green, and reports at least these parts."""

        def is_healthy() -> bool:
            status, states = self.health()
            return status == 200 and states.keys() >= set(parts)

        wait_until(is_healthy, lambda: (self.health(), self.log))

    def pids(self) -> dict[str, int]:
        """Return the process id of each part that is running."""
        assert self.process is not None
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        pids = {}
        for child in children:
            with suppress(OSError):
                command = Path(f"/proc/{child}/cmdline").read_bytes()
                for name, marks in _COMMAND_MARKS.items():
                    if any(mark in command for mark in marks):
                        pids[name] = int(child)
        return pids

    def signal(self, part: str, number: int) -> None:
        os.kill(self.pids()[part], number)
