"""The connection to the node's own nats-server that is used for blobs. It is replaced whenever the server comes back.

It is separate from the daemon's other connections, so that a large blob never delays a revocation. Must never hand out
a closed connection.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

import nats.errors
from nats.aio.client import Client

from unibus import nats_compat
from unibus.errors import StorageUnavailableError, UnibusError

_LOOK_EVERY = 0.1  # seconds


class CoreLink:
    """Run `run` for as long as it is needed. `dial` makes a connection that does not reconnect by itself."""

    def __init__(self, dial: Callable[[], Awaitable[Client]]) -> None:
        self._dial = dial
        self._client: Client | None = None

    def client(self) -> Client:
        """The connection. Raises StorageUnavailableError while there is none."""
        if self._client is None or not self._client.is_connected:
            raise StorageUnavailableError("this node's nats-server does not answer: try again")
        return self._client

    async def run(self) -> None:
        """Keep the connection up, until this is cancelled."""
        try:
            while True:
                if self._client is None or self._client.is_closed:
                    with contextlib.suppress(UnibusError, OSError, nats.errors.Error):
                        self._client = await self._dial()
                await asyncio.sleep(_LOOK_EVERY)
        finally:
            if self._client is not None:
                await nats_compat.close(self._client)
