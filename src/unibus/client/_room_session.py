"""The running parts of one open room: its outbox, readers and signal subscriptions."""

from unibus.client._context import ClientContext
from unibus.client._http.exchange import ENDED
from unibus.client._reading.reader import Reader
from unibus.client._sending.outbox import Outbox
from unibus.client._sending.sealer import Sealer
from unibus.client._signals.signals import Signals
from unibus.errors import BrokerUnavailableError, UnibusError


class RoomSession:
    """Lives from the first use of a room until the client closes. Implements `RoomListener`."""

    def __init__(self, context: ClientContext, room_id: str) -> None:
        self.log = context.room_log(room_id)
        self.readers: set[Reader] = set()
        self.sealer = Sealer(context, self.log)
        self.outbox = Outbox(context.link, room_id, context.user, self.sealer.ready, self.sealer.abandon)
        self.signals = Signals(context, self.log)

    @property
    def in_use(self) -> bool:
        """Whether anything is being sent or read."""
        return bool(self.readers) or self.outbox.busy or self.signals.in_use

    def mark_stale(self) -> None:
        """Require a log sync before the next send."""
        self.sealer.mark_stale()
        self.signals.sealer.mark_stale()

    def end(self, error: UnibusError) -> None:
        """Fail all current sends and reads with `error`. The room can be used again if access is restored."""
        self.mark_stale()
        self.outbox.fail(error)
        self.signals.end(error)
        for reader in self.readers:
            reader.end(error)

    async def close(self) -> None:
        """Stop permanently. Queued messages that are not yet stored fail."""
        for reader in self.readers:
            reader.end(BrokerUnavailableError(ENDED))
        await self.outbox.close()
        await self.signals.close()
        self.sealer.abandon()  # releases the room key
        self.signals.sealer.abandon()
