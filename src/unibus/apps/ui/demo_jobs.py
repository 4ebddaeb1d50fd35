"""The room `orders` of `unibus ui --demo`: a worker, and a few jobs, of which one has failed."""

import asyncio
import logging
from functools import partial

from unibus import Message, Profile, connect, retry_outages
from unibus._util.tasks import BackgroundTasks
from unibus.apps.ui.demo import BOT, sample_profile

_ROOM = "orders"
_PACKING_TIME = 240.0  # seconds for a piano; long enough to be seen, but not late


async def start_sample_jobs(admin: Profile, tasks: BackgroundTasks) -> None:
    """Create the room and its jobs, and run the worker in `tasks`."""
    async with connect(profile=admin) as client:
        room = await client.create_room(_ROOM)
        await room.add(BOT)
        queue = room.queue("packing", workers=[BOT])
        await queue.enqueue({"item": "tea", "postcode": "10115"})
        await queue.enqueue({"item": "coffee"})
        await queue.enqueue({"item": "piano", "postcode": "75001"})
        await queue.enqueue({"item": "cocoa", "postcode": "1012"})
    # In the terminal, the sample's failure would look like a fault of the demo.
    logging.getLogger("unibus.client").addFilter(lambda record: f" in {_ROOM} failed: " not in record.getMessage())
    tasks.spawn(retry_outages(partial(_work, sample_profile(admin, BOT))), "the sample worker")


async def _work(worker: Profile) -> None:
    async with connect(profile=worker, bot=True) as client:
        room = await client.room(_ROOM)
        await room.queue("packing").work(_pack, attempts=1)


async def _pack(job: Message) -> str:
    order = job.json()
    if order["item"] == "piano":
        await asyncio.sleep(_PACKING_TIME)
    return f"Packed the {order['item']} for {order['postcode']}."
