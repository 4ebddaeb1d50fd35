"""`unibus serve` on a fleet's store, on the real disk."""

import asyncio
import os
import shutil
import signal
from pathlib import Path

from tests.support.push_service import PushService
from tests.support.server import Server

from bench.fleet.node import READY_POLL_INTERVAL, Node
from bench.fleet.store import OWNER
from bench.support.processes import daemon_pid, make_directory, run_process, wait_healthy
from unibus._errors import StartupError
from unibus._util.tasks import wait_first
from unibus.client._config.identity_file import save_identity

_LOG_TO_STDERR = 'exec "$0" "$@" >&2'


class WholeServer(Node):
    """`start` runs the node alone, and `serve` runs the whole server.

    Unless the server `takes_backups`, `age` is not on its PATH, so that no backup disturbs a measurement.
    """

    def __init__(
        self, directory: Path, push_service: PushService, cgroup: Path | None, *, takes_backups: bool = False
    ) -> None:
        self.server = Server(make_directory(directory) / "home", is_forked=False)
        super().__init__(directory, ports=(self.server.ports.node, self.server.ports.nats))
        self.server.shell.environment["UNIBUS_DATA_DIR"] = str(self.data)
        self.cgroup = cgroup
        self._environment = self.server.shell.environment | {
            "PATH": os.environ["PATH"] if takes_backups else str(_link_caddy(directory / "bin")),
            "UNIBUS_UI_FLAGS": f"--push-service={push_service.url}",
            "SSL_CERT_FILE": str(push_service.ca),
        }

    async def set_up(self, room: str) -> str:
        """Give the owner a profile, a recovery code and a gateway. Return a token that may publish to `room`."""
        shell = self.server.shell
        shell.identity.parent.mkdir(parents=True)
        save_identity(OWNER, shell.identity)
        await self.start(slow=False)
        try:
            await asyncio.to_thread(shell.run_ok, "--url", self.url, "profile", "save", "owner")
            await asyncio.to_thread(shell.run, "recovery", "new", "--file", "recovery-code")
            (source,) = await asyncio.to_thread(shell.run_json, "gateway", "init", f"--room={room}")
        finally:
            await self.stop()
        return str(source["token"])

    async def serve(self) -> None:
        """Start the whole server, and wait until its node is ready."""
        shell = self.server.shell
        self._starts += 1
        log = self.directory / f"serve-{self._starts}.log"
        command = [*self.prefix, "/bin/sh", "-c", _LOG_TO_STDERR, str(shell.program), "serve"]
        self.process = await self._stack.enter_async_context(run_process(command, log, shell.home, self._environment))
        await wait_first(self._wait_ready(), self.process.wait())
        if self.process.returncode is not None:
            raise StartupError(f"the server did not start: {log.read_text()[-500:]}")

    async def restart(self) -> None:
        self.process.terminate()
        await self.process.wait()  # `stop` would kill a server that stops slowly
        await self.stop()
        await self.serve()

    async def crash_node(self) -> None:
        """Send SIGKILL to the node, and wait until the server has started a new node that is ready."""
        os.kill(daemon_pid(self.data), signal.SIGKILL)
        await asyncio.sleep(READY_POLL_INTERVAL)
        await self._wait_ready()

    async def _wait_ready(self) -> None:
        await wait_healthy(f"{self.url}/readyz", READY_POLL_INTERVAL)


def _link_caddy(directory: Path) -> Path:
    if (caddy := shutil.which("caddy")) is None:
        raise StartupError("caddy is not on the PATH")
    (make_directory(directory) / "caddy").symlink_to(caddy)
    return directory
