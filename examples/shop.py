"""A FastAPI application that queues orders and reports their state, and the worker that packs them.

Run the application with `uvicorn shop:app --workers 2`, and the worker with `python shop.py`. Both start while the bus
is down, and recover by themselves. During an outage, the application answers 503.
"""

import asyncio
import logging
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from uuid import UUID

from fastapi import FastAPI, HTTPException, Request
from pydantic import BaseModel

import unibus
from unibus.errors import NotFoundError, UnavailableError
from unibus.queues import Queue

BUS_TIMEOUT = 3.0  # seconds; without a limit, a send waits out an outage for a minute

log = logging.getLogger("shop")


class Order(BaseModel):
    """An order. The caller chooses its id, and uses the same id in each retry."""

    id: UUID
    item: str


async def stay_connected(opened: asyncio.Future[Queue]) -> None:
    async def connect() -> None:
        async with unibus.connect() as client:
            room = await client.room("ops")
            opened.set_result(room.queue("orders"))
            await asyncio.Event().wait()  # from here on, the client reconnects by itself

    try:
        await unibus.retry_outages(connect)
    except unibus.UnibusError as error:  # such as a missing profile or room, which no retry can fix
        log.exception("cannot open the room")
        opened.set_exception(error)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    app.state.queue = asyncio.Future[Queue]()
    connection = asyncio.create_task(stay_connected(app.state.queue))  # each process has its own client
    yield
    connection.cancel()
    await asyncio.wait([connection])


app = FastAPI(lifespan=lifespan)


@asynccontextmanager
async def use_queue(request: Request) -> AsyncIterator[Queue]:
    try:
        async with asyncio.timeout(BUS_TIMEOUT):
            yield await asyncio.shield(request.app.state.queue)
    except (TimeoutError, UnavailableError) as error:
        raise HTTPException(503, "The bus is unavailable. Repeat the request.", {"Retry-After": "5"}) from error


@app.post("/orders")
async def place_order(order: Order, request: Request) -> dict[str, str]:
    async with use_queue(request) as queue:
        # Any process recognizes a stored order. Two that get the same order at the same moment may both store it.
        job_id = await queue.enqueue(order, idempotency_key=f"order-{order.id}")
    return {"url": f"/orders/{job_id}"}


@app.get("/orders/{job_id}")
async def show_order(job_id: str, request: Request) -> dict[str, str | None]:
    async with use_queue(request) as queue:
        try:
            job = await queue.job(job_id)
        except NotFoundError as error:
            raise HTTPException(404, "There is no such order.") from error
    return {"state": job.state, "result": job.reply.text if job.reply else None}


async def pack(job: unibus.Message) -> str:
    order = Order.model_validate(job.json())
    await asyncio.sleep(1)  # the real work goes here
    return f"packed {order.item}"


async def run_worker() -> None:
    stop = asyncio.Event()

    async def work() -> None:
        async with unibus.connect() as client:
            room = await client.room("ops")
            await room.queue("orders").work(pack, concurrency=4, since="start", stop=stop, on_ready=finish_on_sigterm)

    def finish_on_sigterm() -> None:  # until the worker is ready, SIGTERM ends the process at once
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)

    await unibus.retry_outages(work)


if __name__ == "__main__":
    asyncio.run(run_worker())
