"""A FastAPI application that queues orders and reports their state, and the worker that packs them.

The application runs as the user `web`, and the worker as the user `packer`. Both are members of the room `shop`:

    uvicorn shop:app --workers 2
    python shop.py

Both start while the bus is down, and recover by themselves. During an outage, the application answers 503.
"""

import asyncio
from uuid import UUID

from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel

import unibus
from unibus.errors import NotFoundError, UnavailableError, UnlistedWorkersError
from unibus.queues import Queue

app = FastAPI()
bus = unibus.connect_lazily(profile="web", timeout=3, send_timeout=3)  # by default, calls wait 30 to 60 s


class Order(BaseModel):
    """An order. The caller chooses its id, and uses the same id in each retry."""

    id: UUID
    item: str


async def open_queue() -> Queue:
    room = await bus.room("shop")
    return room.queue("orders", workers=["packer"])


@app.exception_handler(UnavailableError)
async def report_outage(_request: Request, _error: UnavailableError) -> JSONResponse:
    return JSONResponse({"detail": "The bus is unavailable. Repeat the request."}, 503, {"Retry-After": "5"})


@app.post("/orders")
async def place_order(order: Order) -> dict[str, str]:
    queue = await open_queue()
    # Any process recognizes a stored order. Two that get the same order at the same moment may both store it.
    job_id = await queue.enqueue(order, idempotency_key=f"order-{order.id}")
    return {"url": f"/orders/{job_id}"}


@app.get("/orders/{job_id}")
async def show_order(job_id: str) -> dict[str, str | None]:
    queue = await open_queue()
    try:
        job = await queue.job(job_id)
    except UnlistedWorkersError:
        raise  # a wrong setting, which must not pass for a missing order
    except NotFoundError as error:
        raise HTTPException(404, "There is no such order.") from error
    return {"state": job.state, "result": job.reply.text if job.reply else None}


async def pack(job: unibus.Message) -> str:
    order = job.json(Order)
    await asyncio.sleep(1)  # the real work goes here
    return f"packed {order.item}"


if __name__ == "__main__":
    unibus.run_worker("shop", "orders", pack, profile="packer", concurrency=4, since="start", backoff=30)
