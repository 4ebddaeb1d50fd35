"""Runs the nodes of a local cluster as child processes.

The kernel kills each node and its nats-server when this process exits. Nodes are never restarted automatically, so that
users can observe the effect of losing one.
"""

import asyncio
import contextlib
import os
import signal
import sys
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from unibus.client._http.health import fetch_health
from unibus.client._http.tls import make_context
from unibus.deploy.local import LocalNode, authority, data_dir, environment, prepare
from unibus.errors import StartupError, UnibusError
from unibus.model.health import Health
from unibus.server.broker.process import launch

WELL_WITHIN = 60.0
END_WITHIN = 15.0
_ASK_WITHIN = 3.0
_LOOK = 0.1


class LocalNodes:
    """The processes of a local cluster. `processes` maps the name of each started node to its process."""

    def __init__(self, base: Path, nodes: Sequence[LocalNode]) -> None:
        self.base, self.nodes = base, tuple(nodes)
        self.running: dict[str, asyncio.subprocess.Process] = {}
        self.tls = make_context(authority(base))

    @property
    def url(self) -> str:
        """The comma-separated URLs of all nodes."""
        return ",".join(node.url for node in self.nodes)

    @property
    def ended(self) -> dict[str, int]:
        """The exit status of each node that has exited, by name."""
        return {name: one.returncode for name, one in self.running.items() if one.returncode is not None}

    def log_of(self, node: LocalNode) -> Path:
        """Return the path of a node's log file."""
        return self.base / f"{node.name}.log"

    async def start(self, node: LocalNode) -> None:
        """Start a node without waiting for it to become healthy."""
        with self.log_of(node).open("ab") as log:
            self.running[node.name] = await asyncio.create_subprocess_exec(
                *launch.command_prefix(),
                sys.executable,
                "-m",
                "unibus.server.daemon",
                stdin=asyncio.subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment(self.base, self.nodes, node),  # do not inherit another daemon's settings
                start_new_session=True,  # Ctrl-C must reach only this process, which then stops the nodes
            )

    async def health(self, node: LocalNode) -> Health | None:
        """Fetch a node's health, or return None if it is unreachable."""
        with contextlib.suppress(UnibusError):
            return await fetch_health(node.url, _ASK_WITHIN, self.tls)
        return None

    async def well(self) -> None:
        """Wait until all nodes are healthy.

        Raises:
            StartupError: A node exited or did not become healthy in time.
        """
        waiting = list(self.nodes)
        until = time.monotonic() + WELL_WITHIN
        while waiting:
            for name, status in self.ended.items():
                (node,) = (node for node in self.nodes if node.name == name)
                raise StartupError(f"{name} exited with status {status}: {self._last_words(node)}")
            if time.monotonic() > until:
                raise StartupError(
                    f"{waiting[0].name} is not healthy after {WELL_WITHIN:.0f} s: see {self.log_of(waiting[0])}"
                )
            told = await self.health(waiting[0])
            if told is not None and told.status == "ok":
                del waiting[0]
            else:
                await asyncio.sleep(_LOOK)

    async def kill(self, node: LocalNode) -> None:
        """Kill a node with SIGKILL, which also kills its nats-server."""
        process = self.running[node.name]
        process.kill()
        await process.wait()

    async def end(self) -> None:
        """Stop all nodes with SIGTERM, then SIGKILL, and wait for them to exit."""
        left = [one for one in self.running.values() if one.returncode is None]
        for process in left:
            with contextlib.suppress(ProcessLookupError):
                process.send_signal(signal.SIGTERM)
        ends = [asyncio.ensure_future(process.wait()) for process in left]
        if ends:
            await asyncio.wait(ends, timeout=END_WITHIN)
        for process in left:
            if process.returncode is None:
                process.kill()
        await asyncio.gather(*ends)

    def _last_words(self, node: LocalNode) -> str:
        lines = self.log_of(node).read_text(errors="replace").splitlines()
        return (lines or ["no output"])[-1].removeprefix("unibus-membershipd: ")


@asynccontextmanager
async def local_nodes(base: Path, nodes: Sequence[LocalNode]) -> AsyncIterator[LocalNodes]:
    """Prepare a cluster in `base` without starting it, and stop all its nodes on exit.

    Raises:
        InvalidInputError: `base` contains a different cluster.
        KeyStoreError: A secret has unsafe permissions.
    """
    prepare(base, nodes, now=time.time(), random=os.urandom)
    made = LocalNodes(base, nodes)
    try:
        yield made
    finally:
        await made.end()


def token_of(made: LocalNodes) -> Path | None:
    """Return the path of the first node's bootstrap token, or None if the bus is already initialized."""
    path = data_dir(made.base, made.nodes[0]) / "bootstrap-token"
    return path if path.exists() else None
