"""Send a thousand JSON messages in batches."""

import asyncio

import unibus


async def main() -> None:
    async with unibus.connect() as client:
        room = await client.room("ops")
        for number in range(1000):
            await room.wait_writable()
            room.send_nowait({"reading": number})
        await room.flush()
        print("all stored")


asyncio.run(main())
