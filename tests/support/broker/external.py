"""Helpers that configure an external nats-server and run a broker on it."""

import json
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from tests.support.broker.harness import BrokerHarness, LogRecorder, TablePolicy, build_broker
from tests.support.nats_server import NatsServer, nats_server
from unibus.server.broker.broker import Broker
from unibus.server.broker.external.config import build_settings, render
from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.broker.settings.options import BrokerOptions, BusAuth, ExternalOptions

MAX_PAYLOAD = 1 << 20
ConfigBlock = dict[str, Any]


def jetstream_config(home: Path, sync: str = "always") -> str:
    """Return the part of the configuration that the operator writes."""
    return f'jetstream {{ store_dir: "{home}/js", sync_interval: {sync} }}\n'


def valid_config(home: Path, keys: BrokerKeys, sync: str = "always") -> str:
    """Return a complete configuration for `keys`."""
    return jetstream_config(home, sync) + render(keys, MAX_PAYLOAD)


def modified_config(home: Path, keys: BrokerKeys, modify: Callable[[ConfigBlock], object]) -> str:
    """Return a complete configuration after `modify` has changed its settings."""
    block: ConfigBlock = json.loads(json.dumps(build_settings(keys, MAX_PAYLOAD)))
    modify(block)
    return jetstream_config(home) + "".join(f"{name}: {json.dumps(value)}\n" for name, value in block.items())


def create_broker(
    tmp_path: Path,
    server: NatsServer,
    keys: BrokerKeys,
    policy: TablePolicy,
    log: LogRecorder,
    mode: BusAuth = BusAuth.ENFORCE,
    **options: Any,
) -> Broker:
    """Create a broker for `server` without starting it."""
    external = ExternalOptions("127.0.0.1", server.port, keys, **options)
    return build_broker(BrokerOptions(tmp_path, mode=mode, external=external), policy, log.logger)


@asynccontextmanager
async def external_harness(
    tmp_path: Path, keys: BrokerKeys | None = None, sync: str = "always", **options: Any
) -> AsyncIterator[tuple[BrokerHarness, NatsServer]]:
    """Run an external server and a broker on it."""
    keys, policy, log = keys or BrokerKeys.generate(os.urandom), TablePolicy(), LogRecorder()
    home = tmp_path / "operator"
    async with nats_server(home, valid_config(home, keys, sync)) as server:
        broker = create_broker(tmp_path, server, keys, policy, log, **options)
        await broker.start()
        try:
            yield BrokerHarness(broker, policy, log), server
        finally:
            await broker.stop()
