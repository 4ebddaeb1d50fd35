"""Connections to real nats-servers (`kv_servers`) for tests that keep blobs in them, and ones that end at any step."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import nats.errors
from nats.aio.client import Client

from tests.integration.server.store.kv_servers import Server
from unibus.errors import StorageUnavailableError

WAIT = 30.0


@dataclass
class Dial:
    """A node's way to its server: called, it gives the connection that there is, as the store wants it."""

    server: Server
    client: Client | None = field(default=None)

    def __call__(self) -> Client:
        if self.client is None or not self.client.is_connected:
            raise StorageUnavailableError("this node has no connection to its nats-server")
        return self.client

    async def connect(self) -> None:
        """Connect, within WAIT seconds, however often it is refused."""
        await self.close()
        async with asyncio.timeout(WAIT):
            while True:
                try:
                    self.client = await self.server.dial()
                except (OSError, nats.errors.Error):
                    await asyncio.sleep(0.05)  # it is starting
                else:
                    return

    async def ready(self) -> None:
        """Return once JetStream makes a stream with as many replicas as there are to be had."""
        async with asyncio.timeout(WAIT):
            while "error" in await self.api("INFO"):  # noqa: ASYNC110 - another process's doing, which sends no event
                await asyncio.sleep(0.05)

    async def api(self, call: str, body: object = None) -> dict[str, object]:
        """JetStream's answer, an error too."""
        data = b"" if body is None else json.dumps(body).encode()
        try:
            answer = json.loads((await self().request(f"$JS.API.{call}", data, timeout=5)).data)
        except nats.errors.Error as error:
            return {"error": repr(error)}
        assert isinstance(answer, dict)
        return answer

    async def close(self) -> None:
        if self.client is not None:
            await self.client.close()
            self.client = None


class DyingDial:
    """A node's connection that is gone for good after so many uses: as if the node had died at that step."""

    def __init__(self, dial: Dial, uses: int) -> None:
        self._dial = dial
        self.uses = uses

    def __call__(self) -> Client:
        self.uses -= 1
        if self.uses < 0:
            raise StorageUnavailableError("this node is dead")
        return self._dial()


@asynccontextmanager
async def dialled(server: Server) -> AsyncIterator[Dial]:
    """A connection to a server whose JetStream is ready, closed in the end."""
    dial = Dial(server)
    try:
        await dial.connect()
        await dial.ready()
        yield dial
    finally:
        await dial.close()
