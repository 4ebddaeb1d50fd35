"""A bus whose own keys the test knows: it can look on where only the daemon is, and speak in the daemon's place."""

import os
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from nats.aio.msg import Msg

from tests.integration.server.broker.stage import Logbook, Stage, TablePolicy
from unibus.crypto.nkeys import SigningKey
from unibus.nats_compat import Client
from unibus.server.broker.broker import Broker
from unibus.server.broker.keys import BusKeys, login_seed
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.tls import BusTls


class Remembering:
    """Randomness that remembers what it gave; the first six seeds are the bus's own keys."""

    def __init__(self) -> None:
        self._seeds: list[bytes] = []

    def __call__(self, size: int) -> bytes:
        drawn = os.urandom(size)
        if size == 32:
            self._seeds.append(drawn)
        return drawn

    def keys(self) -> BusKeys:
        """The bus's keys, made again."""
        seeds = iter(self._seeds)
        return BusKeys.generate(lambda _size: next(seeds))


@dataclass
class Onlooker:
    """Sees every message in one account. `seen` are the subjects, in order."""

    client: Client
    seen: list[str] = field(default_factory=list)

    async def note(self, message: Msg) -> None:
        self.seen.append(message.subject)


@dataclass
class Watched:
    """A running bus and its keys."""

    stage: Stage
    keys: BusKeys

    @asynccontextmanager
    async def inside(self, key: SigningKey) -> AsyncIterator[Client]:
        """A connection with one of the daemon's own logins."""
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
        """Everything that is sent in the account of one of the daemon's logins, from now on."""
        async with self.inside(key) as client:
            looking = Onlooker(client)
            await client.subscribe(">", cb=looking.note)
            await client.flush()
            yield looking


@asynccontextmanager
async def watched(
    data_dir: Path, tls: BusTls | None = None, trust: ssl.SSLContext | None = None
) -> AsyncIterator[Watched]:
    """A bus that enforces, and what it holds secret; with `tls`, its members `trust` it."""
    random, log, policy = Remembering(), Logbook(), TablePolicy()
    plane = Broker(BrokerOptions(data_dir, port=0, tls=tls), policy, log.logger, random=random)
    await plane.start()
    try:
        yield Watched(Stage(plane, policy, log, trust), random.keys())
    finally:
        await plane.stop()
