"""Clients recover from a daemon outage that is longer than the request timeout."""

import asyncio
import contextlib
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.node_options import StartDaemon
from tests.support.people import WAIT, Place, tail
from unibus import Room, connect
from unibus.client._signals.signals import SEND_SECONDS
from unibus.errors import ReplyTimeoutError

PATIENCE = 1.0  # seconds for a call to the control plane


async def test_what_is_sent_while_the_daemon_is_away_arrives(start_daemon: StartDaemon, data_dir: Path) -> None:
    daemon = await start_daemon()
    binds = "--http-bind", f"127.0.0.1:{daemon.http_port}", "--nats-bind", f"127.0.0.1:{daemon.nats_port}"
    place = Place(daemon.url, data_dir)
    await place.found()
    async with (
        asyncio.timeout(WAIT),
        connect(place.url, identity("ada"), timeout=PATIENCE) as sender,
        connect(place.url, identity("ada"), timeout=PATIENCE) as reader,
    ):
        room = await sender.create_room("ops")
        async with tail(await reader.room("ops")) as reading:
            await room.send("before")
            assert await reading.until(1) == ["before"]
            await daemon.kill()
            posted = [room.send_nowait(f"meanwhile {number}") for number in range(3)]
            await asyncio.sleep(1.5 * PATIENCE)  # outlast the request timeout
            posted.append(room.send_nowait("and then"))
            await start_daemon(*binds)
            for sent in posted:
                await sent
            assert await reading.until(5) == ["before", *(f"meanwhile {number}" for number in range(3)), "and then"]


async def test_who_answers_questions_outlasts_a_daemon_that_dies_in_between(
    start_daemon: StartDaemon, data_dir: Path
) -> None:
    daemon = await start_daemon()
    binds = "--http-bind", f"127.0.0.1:{daemon.http_port}", "--nats-bind", f"127.0.0.1:{daemon.nats_port}"
    place = Place(daemon.url, data_dir)
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")

        async def answer(theirs: Room) -> None:
            async for question in theirs.requests():
                if question.text == "first":
                    await daemon.kill()
                await question.respond(question.data)

        answering = asyncio.create_task(answer(await bob.room("ops")))
        await asyncio.sleep(0)
        await (await bob.room("ops")).listen()
        with pytest.raises(ReplyTimeoutError):
            await room.request("bob", "first", timeout=SEND_SECONDS + 1)
        await start_daemon(*binds)
        while True:
            with contextlib.suppress(ReplyTimeoutError):
                assert await room.request("bob", "second") == b"second"
                break
            assert not answering.done()
        answering.cancel()
