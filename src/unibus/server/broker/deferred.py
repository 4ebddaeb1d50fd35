"""A placeholder for a broker that does not exist yet."""

import asyncio

from nats.aio.client import Client

from unibus._errors import BrokerUnavailableError, StorageUnavailableError
from unibus.server.broker.broker import Broker


class DeferredBroker:
    """Gives the JetStream stores access to a broker that is created after them.

    The dependency is circular: the broker authorizes logins from the stored records, which in a cluster it also holds.
    """

    def __init__(self) -> None:
        self._broker: asyncio.Future[Broker] = asyncio.get_running_loop().create_future()

    def bind(self, broker: Broker) -> None:
        """Provide the broker. Call once."""
        self._broker.set_result(broker)

    async def dial(self) -> Client:
        """Wait for `bind`, then open a connection to the JetStream account.

        Raises:
            StorageUnavailableError: The broker is down.
        """
        broker = await asyncio.shield(self._broker)
        try:
            return await broker.connect_core()
        except BrokerUnavailableError as error:
            raise StorageUnavailableError(error.message) from error

    async def is_durable(self) -> bool:
        """Return whether the broker is known to sync writes before it acknowledges them."""
        return self._broker.done() and self._broker.result().status().durable

    def has_damaged_records(self) -> bool:
        """Return whether the broker's replica of the records is known to be damaged."""
        return self._broker.done() and self._broker.result().records_damaged

    def is_full(self) -> bool:
        """Return whether blobs have used their share of the store."""
        return self._broker.done() and self._broker.result().blobs_full
