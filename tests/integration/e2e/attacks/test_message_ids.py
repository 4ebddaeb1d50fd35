"""JetStream deduplicates across the stream, so predictable message IDs would let a member suppress others' messages."""

import asyncio

from tests.integration.server.broker.stage import Connection, Member
from tests.support.builders import identity
from tests.support.people import WAIT, Place, tail
from unibus.crypto.encoding import b64u
from unibus.server.daemon.node import Node

TURNS = 20


async def test_who_has_seen_every_id_so_far_cannot_swallow_the_next(node: tuple[Node, Place]) -> None:
    """Mallory sees every message ID so far, and publishes her guesses for the next one first."""
    running, place = node
    bus = await place.found("mallory")
    mallory = Connection(Member(identity("mallory").signing, bus))
    async with asyncio.timeout(WAIT), place.enter("ada") as ada:
        room = await ada.create_room("ops")
        await room.add("mallory")
        await mallory.open(running.bus.client_port, None)
        try:
            frames = await mallory.read(room.id)
            seen: list[str] = []
            for turn in range(TURNS):
                for guess in [str(turn), str(len(seen)), f"{ada.user}.{turn}", b64u(bytes(24)), *seen]:
                    await mallory.publish(room.id, guess.encode(), Nats_Msg_Id=guess)
                await room.send("the same words")
                while (frame := await frames.next()).subject != f"room.{room.id}.msg.{ada.user}":
                    pass
                seen.append((frame.headers or {})["Nats-Msg-Id"])
            assert len(set(seen)) == TURNS
        finally:
            await mallory.client.close()
        async with tail(room) as reading:
            assert await reading.until(TURNS) == ["the same words"] * TURNS
