"""A bot that raises an alert when a heartbeat stops. Send one with `unibus send heartbeats backup`."""

import asyncio
from contextlib import aclosing

import unibus

MAX_SILENCE = {"backup": 25 * 3600.0, "web1": 180.0}  # seconds, by the heartbeat's text


async def watch(heartbeats: unibus.Room, alerts: unibus.Room, name: str, max_silence: float) -> None:
    beat = asyncio.Event()

    async def listen() -> None:
        async with aclosing(heartbeats.messages()) as messages:
            async for message in messages:
                if message.text == name:
                    beat.set()

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(listen())
        while True:
            try:
                await asyncio.wait_for(beat.wait(), max_silence)
            except TimeoutError:
                await alerts.send(unibus.Alert(f"no heartbeat from {name} for {max_silence:g} s", priority=5))
                await beat.wait()
                await alerts.send(f"{name} is back")
            beat.clear()


async def main() -> None:
    async with unibus.connect(bot=True) as client:
        heartbeats, alerts = await client.room("heartbeats"), await client.room("ops")
        async with asyncio.TaskGroup() as tasks:
            for name, max_silence in MAX_SILENCE.items():
                tasks.create_task(watch(heartbeats, alerts, name, max_silence))


if __name__ == "__main__":
    asyncio.run(unibus.retry_outages(main))
