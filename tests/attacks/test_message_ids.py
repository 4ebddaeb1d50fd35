"""JetStream deduplicates across the stream, so predictable message IDs would let a member suppress others' messages."""

import asyncio

from tests.support.broker.harness import Member, MemberConnection
from tests.support.clients import TIMEOUT, BusEndpoint, tail
from unibus.crypto.encoding import b64u
from unibus.server.daemon.node import Node

ROUNDS = 20


async def test_guessed_ids_cannot_suppress_messages(server: Node, endpoint: BusEndpoint) -> None:
    """Mallory sees every message ID so far, and publishes her guesses for the next one first."""
    bus_id = await endpoint.bootstrap("mallory")
    mallory = MemberConnection(Member.named("mallory", bus_id))
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        await room.add("mallory")
        await mallory.open(server.broker.client_port, None)
        try:
            frames = await mallory.read(room.id)
            message_ids: list[str] = []
            for index in range(ROUNDS):
                for guess in [
                    str(index),
                    str(len(message_ids)),
                    f"{ada.user_id}.{index}",
                    b64u(bytes(24)),
                    *message_ids,
                ]:
                    await mallory.publish(room.id, guess.encode(), Nats_Msg_Id=guess)
                await room.send("the same words")
                while (frame := await frames.next()).subject != f"room.{room.id}.msg.{ada.user_id}":
                    pass
                message_ids.append((frame.headers or {})["Nats-Msg-Id"])
            assert len(set(message_ids)) == ROUNDS
        finally:
            await mallory.client.close()
        async with tail(room) as reader:
            assert await reader.wait_for(ROUNDS) == ["the same words"] * ROUNDS
