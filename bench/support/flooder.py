"""A member who floods their own room and ignores every rejection, in a separate process.

Run as `python -m bench.support.flooder HTTP-URL SEED-FILE ATTACK`. It prints `flooding` once it has started.
"""

import asyncio
import contextlib
import os
import sys
from pathlib import Path

import uvloop
from nats.errors import Error as NatsError

from bench.support.processes import nats_port
from unibus import connect
from unibus.client._nats.connection import BrokerConnection, open_connection
from unibus.crypto.identity import IdentityKeys
from unibus.model.subjects import room_messages

WILDCARD_REPLIES = "wildcard replies"
ATTACKS = {WILDCARD_REPLIES: 1_000, "excess frames": 10_000}
"""Frames per second."""
BURST_INTERVAL = 0.01  # seconds
FRAME_BYTES = 400


async def flood(url: str, identity: IdentityKeys, attack: str) -> None:
    """Flood until the process is terminated, and reconnect whenever the server disconnects."""
    async with connect(url, identity) as client:
        room = await client.create_room("flood")
        login = identity.nats_login(client.id, identity.device.nkey)
    address, rooms = f"nats://127.0.0.1:{await nats_port(url)}", frozenset({room.id})
    while True:
        with contextlib.suppress(NatsError, OSError):
            connection = await open_connection(
                login, address, None, rooms=rooms, writable_rooms=rooms, on_event=lambda _: None
            )
            try:
                await _publish(connection, room_messages(room.id, identity.device.nkey), attack)
            finally:
                await connection.close()
        await asyncio.sleep(BURST_INTERVAL)


async def _publish(connection: BrokerConnection, subject: str, attack: str) -> None:
    await connection.request(subject, os.urandom(FRAME_BYTES), 5)  # proves that the frames reach the server
    print("flooding", flush=True)
    reply = ">" if attack == WILDCARD_REPLIES else connection.inbox
    loop = asyncio.get_running_loop()
    next_burst = loop.time()
    while True:
        for _ in range(round(ATTACKS[attack] * BURST_INTERVAL)):
            await connection.nats.publish(subject, os.urandom(FRAME_BYTES), reply)
        await connection.wait_writable(5)
        next_burst += BURST_INTERVAL
        await asyncio.sleep(max(0, next_burst - loop.time()))


if __name__ == "__main__":
    uvloop.run(flood(sys.argv[1], IdentityKeys.from_seed(Path(sys.argv[2]).read_text()), sys.argv[3]))
