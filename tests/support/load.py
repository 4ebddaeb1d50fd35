"""Generate steady load on a room and check what was delivered."""

from tests.support.people import Tail
from unibus import Room
from unibus.client._sending.batching import PublishFuture
from unibus.client.messages import Position

AHEAD = 64  # unacknowledged messages


async def post(room: Room, total: int) -> list[Position]:
    """Send `total` numbered messages and return their positions."""
    acknowledged: list[Position] = []
    posted: list[PublishFuture] = []
    for number in range(total):
        posted.append(room.send_nowait(str(number)))
        if len(posted) - len(acknowledged) > AHEAD:
            acknowledged.append(await posted[len(acknowledged)])
    acknowledged += [await sent for sent in posted[len(acknowledged) :]]
    return acknowledged


def each_once_and_in_order(acknowledged: list[Position], reading: Tail) -> None:
    """Assert that the reader received exactly the acknowledged messages, at the acknowledged positions."""
    assert reading.texts == [str(number) for number in range(len(acknowledged))]
    assert reading.positions == acknowledged == sorted(acknowledged)
    assert reading.refused == []
