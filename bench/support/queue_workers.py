"""A worker process for a unibus queue group, or for a JetStream work queue with confirmed acknowledgements."""

import asyncio
import sys
from contextlib import suppress

import nats

import unibus

QUEUE = "bench"
STREAM, SUBJECT = "JOBS", "jobs"


async def work(url: str, identity: str, room: str, concurrency: str, seconds: str, order: str = "unordered") -> None:
    async def run_job(job: unibus.Message) -> str | None:
        if float(seconds):
            await asyncio.sleep(float(seconds))
        return "done" if job.data else None  # only the last jobs of a round have a payload

    async with unibus.connect(url, identity) as client:
        queue = (await client.room(room)).queue(QUEUE)
        await queue.work(
            run_job,
            concurrency=int(concurrency),
            ordered=order == "ordered",
            on_ready=lambda: print("ready", flush=True),
        )


async def consume(url: str, concurrency: str) -> None:
    client = await nats.connect(url)
    subscription = await client.jetstream().pull_subscribe(SUBJECT, QUEUE, STREAM)
    print("ready", flush=True)
    while True:
        with suppress(TimeoutError):
            jobs = await subscription.fetch(int(concurrency), timeout=60)
            await asyncio.gather(*(job.ack_sync(timeout=60) for job in jobs))
            for job in jobs:
                if job.data:
                    await client.publish("done")


if __name__ == "__main__":
    asyncio.run(work(*sys.argv[2:]) if sys.argv[1] == "unibus" else consume(*sys.argv[2:]))
