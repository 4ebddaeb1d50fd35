"""A temporary nats-server that restores a backup's messages or reads a stopped node's messages.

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

from unibus._errors import BackupInvalidError, BrokerUnavailableError, StorageUnavailableError
from unibus._util.files import write_new
from unibus.model.sizes import format_size
from unibus.server.broker.filestore.stale_index import remove_stale_indexes
from unibus.server.broker.process import binary
from unibus.server.broker.process.config import UNLIMITED_BYTES, dump_config
from unibus.server.broker.process.listeners import reserve_port
from unibus.server.broker.process.nats_process import NatsProcess
from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.snapshots import snapshot
from unibus.server.broker.system_connections import SystemConnections, connect_core
from unibus.server.services.interfaces import ByteProgress, StreamState

# Failures are raised. Log lines would only clutter the command's output.
NULL_LOGGER = structlog.wrap_logger(None, wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
START_TIMEOUT = 30.0
STOP_TIMEOUT = 60.0
"""Seconds that nats-server has to stop: long enough to flush imported messages to disk."""


class TemporaryNats:
    """A running temporary nats-server. It is also a `StorageNats`."""

    durable = False
    records_damaged = False  # nothing scrubs it

    def __init__(self, conns: SystemConnections, address: str, keys: BrokerKeys) -> None:
        self._address = address
        self._keys = keys
        self.conns = conns

    async def connect(self) -> Client:
        """Open a connection to the JetStream account. The caller closes it.

        Raises:
            BrokerUnavailableError: The connection failed.
        """
        return await connect_core(self._address, self._keys, NULL_LOGGER, None)

    async def snapshot(self, path: Path) -> StreamState:
        """Export the stream to the new file `path`.

        Raises:
            BackupInvalidError: There is no stream.
            OSError: The file cannot be written.
        """
        if await snapshot.current_state(self.conns) is None:
            raise BackupInvalidError("the data directory has no message stream")
        return await snapshot.save(self.conns, path)


@asynccontextmanager
async def temporary_nats(options: BrokerOptions, run_dir: Path) -> AsyncIterator[TemporaryNats]:
    """Run a nats-server on `options.store_dir`, without syncing to disk. `run_dir` is created for its configuration.

    Raises:
        StartupError: There is no suitable nats-server executable.
        BrokerUnavailableError: nats-server did not start.
        OSError: The configuration cannot be written.
    """
    executable = binary.find(options.binary)
    await binary.check_version(executable)
    await asyncio.to_thread(remove_stale_indexes, options.store_dir)
    keys = BrokerKeys.generate(os.urandom)
    await asyncio.to_thread(run_dir.mkdir, mode=0o700)
    config = run_dir / "private.conf"
    async with AsyncExitStack() as stack:
        port = stack.enter_context(reserve_port("127.0.0.1"))
        write_new(config, _render(options, keys, port).encode())
        process = await NatsProcess.start(executable, config, NULL_LOGGER)
        stack.push_async_callback(process.stop, STOP_TIMEOUT)
        await process.wait_listening("127.0.0.1", port)
        try:
            async with asyncio.timeout(START_TIMEOUT):
                address = f"nats://127.0.0.1:{port}"
                conns = await SystemConnections.connect(address, keys, NULL_LOGGER)
        except TimeoutError as error:
            raise BrokerUnavailableError(
                f"nats-server was not ready within {START_TIMEOUT:.0f} s: "
                "check this machine's load and disk, and try again"
            ) from error
        stack.push_async_callback(conns.close)
        yield TemporaryNats(conns, address, keys)


async def restore_stream(
    options: BrokerOptions,
    path: Path,
    state: StreamState,
    progress: ByteProgress = lambda *_: None,
    *,
    is_trial: bool = False,
) -> StreamState:
    """Restore the snapshot at `path` into a new store and return the stream's state.

    The caller syncs the result to disk. Errors are those of `temporary_nats` and `snapshot.load`.
    """
    options.store_dir.mkdir(mode=0o700)
    async with temporary_nats(options, options.run_dir) as temporary:
        return await snapshot.load(temporary.conns, path, state, options, is_trial=is_trial, progress=progress)


async def trial_restore(
    path: Path, state: StreamState, executable: Path | None, progress: ByteProgress = lambda *_: None
) -> StreamState:
    """Run `restore_stream` in a temporary directory beside the snapshot at `path`, and discard the result."""
    free = shutil.disk_usage(path.parent).free
    if state.bytes > free:  # a small file can declare any size
        raise StorageUnavailableError(
            f"checking the messages takes {format_size(state.bytes)} of disk space, but {format_size(free)} is free"
        )
    directory = path.with_name("test-restore")
    directory.mkdir(mode=0o700)
    try:
        options = BrokerOptions(directory, port=0, binary=executable)
        return await restore_stream(options, path, state, progress, is_trial=True)
    finally:
        await asyncio.to_thread(shutil.rmtree, directory, ignore_errors=True)


def _render(options: BrokerOptions, keys: BrokerKeys, port: int) -> str:
    return dump_config(
        {
            "server_name": options.node,
            "host": "127.0.0.1",
            "port": port,
            "logtime": False,
            "max_payload": options.max_payload,
            # The callers check the space. By default, nats-server would use only three quarters of what is free.
            "jetstream": {"store_dir": options.store_dir, "max_file_store": UNLIMITED_BYTES},
            "system_account": "SYS",
            "accounts": {
                "SYS": {"users": [{"nkey": keys.system.public}]},
                "AUTH": {"users": [{"nkey": keys.auth.public}]},
                "CORE": {"jetstream": "enabled", "users": [{"nkey": keys.core.public}]},
            },
        }
    )
