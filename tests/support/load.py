"""Generate steady load on a room and check what was delivered."""

from tests.support.clients import Tail
from unibus import Room
from unibus.client._sending.batching import PublishFuture
from unibus.client.messages import Position

MAX_IN_FLIGHT = 64  # unacknowledged messages


async def send_numbered(room: Room, total: int) -> list[Position]:
    """Send `total` numbered messages and return their positions."""
    acknowledged: list[Position] = []
    futures: list[PublishFuture] = []
    for number in range(total):
        futures.append(room.send_nowait(str(number)))
        if len(futures) - len(acknowledged) > MAX_IN_FLIGHT:
            acknowledged.append(await futures[len(acknowledged)])
    acknowledged += [await future for future in futures[len(acknowledged) :]]
    return acknowledged


def assert_delivered_once_in_order(acknowledged: list[Position], reader: Tail) -> None:
    """Assert that the reader received exactly the acknowledged messages, at the acknowledged positions."""
    assert reader.texts == [str(number) for number in range(len(acknowledged))]
    assert reader.positions == acknowledged == sorted(acknowledged)
    assert reader.rejected == []
