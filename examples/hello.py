"""Send a message, then print the room's last ten."""

import asyncio

import unibus


async def main() -> None:
    async with unibus.connect() as client:
        room = await client.room("ops")
        await room.send("good morning")
        for message in await room.history(10):
            print(message.handle, message.text)


asyncio.run(main())
