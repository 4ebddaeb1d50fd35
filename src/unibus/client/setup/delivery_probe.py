"""Checks, for `unibus doctor`, that this client can parse what nats-server delivers."""

import asyncio
import contextlib
import secrets
from collections.abc import Sequence

from nats.aio.msg import Msg
from nats.errors import Error as NatsError

from unibus.client._nats.connection import BrokerConnection
from unibus.client._reading.cursor import ReadCursor, RewindRange
from unibus.client._reading.delivery import DeliveryState
from unibus.client._reading.reader import parse_delivery_reply
from unibus.crypto.encoding import b64u, dump_json
from unibus.errors import UnibusError
from unibus.model.subjects import control, delivery

MAX_ROOMS = 5
TIMEOUT = 5.0  # seconds for all rooms together


async def probe_delivery(connection: BrokerConnection, user: str, rooms: Sequence[str]) -> None:
    """Parse the last frame of the first room that has a frame. A node that is too busy to deliver passes.

    Raises:
        UpgradeRequiredError: The delivery has an unknown format.
    """
    message = None
    with contextlib.suppress(NatsError, OSError, UnibusError):
        async with asyncio.timeout(TIMEOUT):
            for room in rooms[:MAX_ROOMS]:
                message = message or await _fetch_last_frame(connection, user, room)
    if message is not None:
        DeliveryState(0).step(message.subject, message.reply, message.headers, message.data)


async def _fetch_last_frame(connection: BrokerConnection, user: str, room: str) -> Msg | None:
    token = b64u(secrets.token_bytes(16))
    messages = asyncio.Queue[Msg]()
    await connection.nats.listen(delivery(user, token), messages.put_nowait)  # ends with the connection
    last_frame = ReadCursor(RewindRange(after=None, frames=1, size=1, through=None), follow=False)
    request = dump_json({"room": room, "token": token, **last_frame.request()})
    reply = parse_delivery_reply(await connection.request(control(user, "deliver"), request, TIMEOUT))
    return await messages.get() if reply.last else None
