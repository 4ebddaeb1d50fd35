"""A worker process for `test_queue`. It prints the id of each job that it starts, and its own warnings."""

import asyncio
import logging
import sys

import unibus

CONCURRENCY = 4


async def run_job(job: unibus.Message) -> str:
    sys.stdout.write(f"start {job.id}\n")
    sys.stdout.flush()
    await asyncio.sleep(0.02)
    return job.text


async def work() -> None:
    async with unibus.connect() as client:
        await (await client.room("jobs")).queue("q").work(run_job, concurrency=CONCURRENCY, lease=5)


if __name__ == "__main__":
    logging.basicConfig(stream=sys.stdout, format="%(message)s")
    asyncio.run(unibus.retry_outages(work))
