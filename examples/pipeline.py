"""A job pipeline with a room for each stage. In production, each worker is a process of its own, on any machine."""

import asyncio
from contextlib import aclosing

import unibus
from unibus.errors import JobError, NotFoundError


async def open_room(client: unibus.Client, name: str) -> unibus.Room:
    try:
        return await client.room(name)
    except NotFoundError:
        return await client.create_room(name)


async def main() -> None:
    async with unibus.connect() as client:
        raw, clean = await open_room(client, "raw-texts"), await open_room(client, "clean-texts")

        async def normalize(job: unibus.Message) -> None:
            if not job.text.strip():
                raise JobError("the text is empty", retry=False)
            # A job can run twice, so pass its id on: later stages recognize a repeat by it.
            await clean.send({"source": job.id, "text": " ".join(job.text.lower().split())})

        async def count(job: unibus.Message) -> dict[str, object]:
            document = job.json()
            return {**document, "words": len(document["text"].split())}  # sent as the reply

        sent = [await raw.send(text) for text in ("To be  CONTINUED", " ", "Good morning")]
        results, stop = {}, asyncio.Event()
        async with asyncio.TaskGroup() as workers:
            for _ in range(2):
                workers.create_task(raw.queue("normalize").work(normalize, stop=stop))
            workers.create_task(clean.queue("count").work(count, concurrency=4, stop=stop))
            async with aclosing(clean.messages("start")) as messages:
                async for message in messages:
                    if message.reply_to:
                        results[message.json()["source"]] = message.json()
                    if sent[0].id in results and sent[2].id in results:
                        break
            stop.set()
        for receipt in (sent[0], sent[2]):
            print("{words} words in: {text}".format(**results[receipt.id]))


asyncio.run(main())
