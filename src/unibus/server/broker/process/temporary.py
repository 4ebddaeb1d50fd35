"""A temporary nats-server that restores a backup's messages or reads those of a stopped daemon.

It listens on loopback, with keys that only this process has.
"""

import asyncio
import logging
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import structlog
from nats.aio.client import Client

from unibus.errors import BackupInvalidError, BrokerUnavailableError
from unibus.files import write_new
from unibus.server.broker.keys import BusKeys
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.process import binary
from unibus.server.broker.process.config import dump_config
from unibus.server.broker.process.listeners import reserve_port
from unibus.server.broker.process.nats_process import NatsProcess
from unibus.server.broker.stream import snapshot
from unibus.server.broker.system_connections import SystemConnections, dial_core
from unibus.server.services.interfaces import StreamState

# Failures are raised. Log lines would only clutter the command's output.
SILENT = structlog.wrap_logger(None, wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
READY_WITHIN = 30.0
STOP_GRACE = 60.0
"""Long enough to flush imported messages to disk."""


class Private:
    """A running temporary server."""

    def __init__(self, links: SystemConnections, address: str, keys: BusKeys) -> None:
        self._address = address
        self._keys = keys
        self.links = links

    async def dial(self) -> Client:
        """Open a connection to the JetStream account. The caller closes it.

        Raises:
            BrokerUnavailableError: The connection failed.
        """
        return await dial_core(self._address, self._keys, SILENT, None)

    async def snapshot(self, path: Path) -> StreamState:
        """Export the stream to the new file `path`.

        Raises:
            BackupInvalidError: There is no stream.
            BrokerUnavailableError: The request to nats-server failed.
            OSError: The file cannot be written.
        """
        if await snapshot.held(self.links) is None:
            raise BackupInvalidError("the data directory has no message stream")
        return await snapshot.save(self.links, path)


@asynccontextmanager
async def private_server(options: BrokerOptions, run_dir: Path) -> AsyncIterator[Private]:
    """Run a server on `options.store_dir`, without syncing to disk. `run_dir` is created for its configuration.

    Raises:
        StartupError: There is no suitable nats-server executable.
        BrokerUnavailableError: The server did not start.
        OSError: The configuration cannot be written.
    """
    program = binary.find(options.binary)
    await binary.check(program)
    keys = BusKeys.generate(os.urandom)
    await asyncio.to_thread(run_dir.mkdir, mode=0o700)
    config = run_dir / "private.conf"
    async with AsyncExitStack() as stack:
        port = stack.enter_context(reserve_port("127.0.0.1"))
        write_new(config, _render(options, keys, port).encode())
        child = await NatsProcess.start(program, config, SILENT)
        stack.push_async_callback(child.stop, STOP_GRACE)
        try:
            async with asyncio.timeout(READY_WITHIN):
                await child.wait_listening("127.0.0.1", port)
                address = f"nats://127.0.0.1:{port}"
                links = await SystemConnections.connect(address, keys, SILENT)
        except TimeoutError as error:
            raise BrokerUnavailableError(f"nats-server was not ready within {READY_WITHIN:.0f} s") from error
        stack.push_async_callback(links.close)
        yield Private(links, address, keys)


async def restore_stream(options: BrokerOptions, path: Path, state: StreamState) -> StreamState:
    """Restore the snapshot at `path` into a new store and return the stream's state.

    The caller syncs the result to disk. Errors are those of `temporary_server` and `snapshot.load`.
    """
    options.store_dir.mkdir(mode=0o700)
    async with private_server(options, options.run_dir) as server:
        return await snapshot.load(server.links, path, state, options.max_payload)


async def trial_restore(path: Path, state: StreamState, program: Path | None) -> StreamState:
    """Run `restore_stream` in a temporary directory beside the snapshot at `path`, and discard the result."""
    directory = path.with_name("trial")
    directory.mkdir(mode=0o700)
    try:
        return await restore_stream(BrokerOptions(directory, port=0, binary=program), path, state)
    finally:
        await asyncio.to_thread(shutil.rmtree, directory, ignore_errors=True)


def _render(options: BrokerOptions, keys: BusKeys, port: int) -> str:
    return dump_config(
        {
            "server_name": options.node,
            "host": "127.0.0.1",
            "port": port,
            "logtime": False,
            "max_payload": options.max_payload,
            "jetstream": {"store_dir": options.store_dir},
            "system_account": "SYS",
            "accounts": {
                "SYS": {"users": [{"nkey": keys.system.public}]},
                "AUTH": {"users": [{"nkey": keys.auth.public}]},
                "CORE": {"jetstream": "enabled", "users": [{"nkey": keys.core.public}]},
            },
        }
    )
