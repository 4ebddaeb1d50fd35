"""A placeholder for a broker that does not exist yet."""

import asyncio

from nats.aio.client import Client

from unibus.errors import BrokerUnavailableError, StorageUnavailableError
from unibus.server.broker.broker import Broker


class DeferredBroker:
    """Gives the JetStream stores access to a broker that is created after them.

    The dependency is circular: the broker authorizes logins from the stored records, which in a cluster it also holds.
    """

    def __init__(self) -> None:
        self._bus: asyncio.Future[Broker] = asyncio.get_running_loop().create_future()

    def bind(self, bus: Broker) -> None:
        """Provide the broker. Call once."""
        self._bus.set_result(bus)

    async def dial(self) -> Client:
        """Wait for `bind`, then open a connection to the JetStream account.

        Raises:
            StorageUnavailableError: The broker is down.
        """
        bus = await asyncio.shield(self._bus)
        try:
            return await bus.core_dial()
        except BrokerUnavailableError as error:
            raise StorageUnavailableError(error.message) from error

    async def is_durable(self) -> bool:
        """Return whether the broker is known to sync writes before it acknowledges them."""
        return self._bus.done() and self._bus.result().status().durable

    def is_full(self) -> bool:
        """Return whether only the space reserved for records is left."""
        return self._bus.done() and self._bus.result().closed
