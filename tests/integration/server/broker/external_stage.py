"""Helpers that configure an external nats-server and run a broker on it."""

import json
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from tests.integration.server.broker.stage import Logbook, Stage, TablePolicy
from tests.support.nats_server import NatsServer, nats_server
from unibus.server.broker.broker import Broker
from unibus.server.broker.external.config import members, render
from unibus.server.broker.keys import BusKeys
from unibus.server.broker.options import BrokerOptions, BusAuth, External

MAX_PAYLOAD = 1 << 20
Block = dict[str, Any]


def jetstream(home: Path, sync: str = "always") -> str:
    """Return the part of the configuration that the operator writes."""
    return f'jetstream {{ store_dir: "{home}/js", sync_interval: {sync} }}\n'


def printed(home: Path, keys: BusKeys, sync: str = "always") -> str:
    """Return a complete configuration for `keys`."""
    return jetstream(home, sync) + render(keys, MAX_PAYLOAD)


def spoilt(home: Path, keys: BusKeys, spoil: Callable[[Block], object]) -> str:
    """Return a complete configuration after `modify` has changed its settings."""
    block: Block = json.loads(json.dumps(members(keys, MAX_PAYLOAD)))
    spoil(block)
    return jetstream(home) + "".join(f"{name}: {json.dumps(value)}\n" for name, value in block.items())


def make_plane(
    tmp_path: Path,
    server: NatsServer,
    keys: BusKeys,
    policy: TablePolicy,
    log: Logbook,
    mode: BusAuth = BusAuth.ENFORCE,
    **more: Any,
) -> Broker:
    """Create a broker for `server` without starting it."""
    external = External("127.0.0.1", server.port, keys, **more)
    return Broker(BrokerOptions(tmp_path, mode=mode, external=external), policy, log.logger)


@asynccontextmanager
async def external_stage(
    tmp_path: Path, keys: BusKeys | None = None, sync: str = "always", **more: Any
) -> AsyncIterator[tuple[Stage, NatsServer]]:
    """Run an external server and a broker on it."""
    keys, policy, log = keys or BusKeys.generate(os.urandom), TablePolicy(), Logbook()
    home = tmp_path / "operator"
    async with nats_server(home, printed(home, keys, sync)) as server:
        plane = make_plane(tmp_path, server, keys, policy, log, **more)
        await plane.start()
        try:
            yield Stage(plane, policy, log), server
        finally:
            await plane.stop()
