"""Announcements in a cluster survive hostile members and never block a daemon forever."""

import asyncio
import os
import signal
from pathlib import Path

from tests.integration.server.broker.cluster_stage import trio
from tests.integration.server.broker.stage import ROOM, WAIT
from tests.support.builders import Story
from unibus.model import subjects
from unibus.model.records import read_record

RECORD = read_record(Story().admission("dan"))


async def test_a_carriage_return_in_a_subject_keeps_nothing_from_the_users_of_other_nodes(tmp_path: Path) -> None:
    async with trio(tmp_path) as cluster:
        here, there = cluster.stages["one"], cluster.stages["two"]
        mallory, bob = here.member(ROOM), here.member(ROOM)
        async with there.connect(bob) as b, here.connect(mallory) as m:
            await b.client.subscribe(subjects.room_signals(ROOM))
            heard = await b.client.subscribe(subjects.events(bob.user))
            # Enough consumers that every server hosts some.
            lines = [f"$JS.FC.ROOMS.{(await m.read()).token}.x\ra\rb" for _ in range(12)]
            lines.append(f"{subjects.room_signals(ROOM, mallory.user)} x\ra\rb")
            for _ in range(20):
                for line in lines:
                    await m.client._send_command(f"PUB {line} 0\r\n\r\n".encode())  # noqa: SLF001 - publish rejects it
                    # Flush each: nats-server disconnects the sender if a read ends after a carriage return.
                    await m.client.flush()
                await here.plane.announce({bob.user}, RECORD, {})
                assert RECORD.raw in (await heard.next_msg(WAIT)).data

            reading, sent = await b.read(), [bytes([number]) * 500_000 for number in range(24)]
            for body in sent:
                await m.publish(data=body)
            assert await reading.bodies(len(sent)) == sent
            assert reading.flow_answers > 0


async def test_megabytes_of_announcements_end_with_the_server_that_does_not_take_them(tmp_path: Path) -> None:
    async with trio(tmp_path) as cluster:
        server, users = cluster.pid("one"), {f"U{number:055}" for number in range(10_000)}
        os.kill(server, signal.SIGSTOP)
        announcing = asyncio.create_task(cluster.stages["one"].plane.announce(users, RECORD, {}))
        _, waited = await asyncio.wait([announcing], timeout=0.5)
        os.kill(server, signal.SIGKILL)
        ended, _ = await asyncio.wait([announcing], timeout=WAIT)
        assert waited == ended == {announcing}
        announcing.result()
