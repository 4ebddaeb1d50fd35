"""A broker whose keys the test knows, so that it can observe the daemon's accounts and impersonate the daemon."""

import json
import os
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from nats.aio.msg import Msg

from tests.integration.server.broker.stage import (
    Logbook,
    Stage,
    TablePolicy,
)
from unibus.crypto.nkeys import SigningKey
from unibus.nats_compat import Client
from unibus.server.broker.broker import Broker
from unibus.server.broker.keys import BusKeys, login_seed
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.tls import BusTls


class Remembering:
    """A random source that records its seeds. The first six are the broker's keys."""

    def __init__(self) -> None:
        self._seeds: list[bytes] = []

    def __call__(self, size: int) -> bytes:
        drawn = os.urandom(size)
        if size == 32:
            self._seeds.append(drawn)
        return drawn

    def keys(self) -> BusKeys:
        """Reconstruct the broker's keys."""
        seeds = iter(self._seeds)
        return BusKeys.generate(lambda _size: next(seeds))


@dataclass
class Onlooker:
    """Records the subject of every message in one account."""

    client: Client
    seen: list[str] = field(default_factory=list)

    async def note(self, message: Msg) -> None:
        self.seen.append(message.subject)


@dataclass
class Watched:
    """A running broker and its keys."""

    stage: Stage
    keys: BusKeys

    @asynccontextmanager
    async def inside(self, key: SigningKey) -> AsyncIterator[Client]:
        """Connect with one of the daemon's logins."""
        client = Client()
        await client.connect(
            f"nats://127.0.0.1:{self.stage.plane.client_port}",
            nkeys_seed_str=login_seed(key),
            allow_reconnect=False,
            max_reconnect_attempts=1,
            tls=self.stage.tls,
        )
        try:
            yield client
        finally:
            await client.close()

    @asynccontextmanager
    async def onlooker(self, key: SigningKey) -> AsyncIterator[Onlooker]:
        """Observe all traffic in the account of one of the daemon's logins."""
        async with self.inside(key) as client:
            looking = Onlooker(client)
            await client.subscribe(">", cb=looking.note)
            await client.flush()
            yield looking


@asynccontextmanager
async def watched(
    data_dir: Path, tls: BusTls | None = None, trust: ssl.SSLContext | None = None
) -> AsyncIterator[Watched]:
    """Run a broker in enforce mode. With `tls`, clients connect with `client_tls`."""
    random, log, policy = Remembering(), Logbook(), TablePolicy()
    plane = Broker(BrokerOptions(data_dir, port=0, tls=tls), policy, log.logger, random=random)
    await plane.start()
    try:
        yield Watched(Stage(plane, policy, log, trust), random.keys())
    finally:
        await plane.stop()


async def kick(system: Client, account: str) -> None:
    """Close all connections of an account, as the server does with slow consumers."""
    of = json.dumps({"acc": account}).encode()
    found = json.loads((await system.request("$SYS.REQ.SERVER.PING.CONNZ", of)).data)
    connections = found["data"]["connections"]
    assert connections
    for one in connections:
        await system.request(f"$SYS.REQ.SERVER.{found['server']['id']}.KICK", json.dumps({"cid": one["cid"]}).encode())
