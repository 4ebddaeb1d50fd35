"""Announcements in a cluster survive hostile members and never block a daemon forever."""

import asyncio
import os
import signal
from pathlib import Path

from tests.support.broker.cluster import three_brokers
from tests.support.broker.harness import ROOM, TIMEOUT
from tests.support.builders import DirectoryBuilder
from unibus.model import subjects
from unibus.model.records import read_record

RECORD = read_record(DirectoryBuilder().sign_admit("dan"))


async def test_carriage_return_in_subject_does_not_block_other_nodes(tmp_path: Path) -> None:
    async with three_brokers(tmp_path) as cluster:
        local, remote = cluster.nodes["one"], cluster.nodes["two"]
        mallory, bob = local.member(ROOM), local.member(ROOM)
        async with remote.connect(bob) as bob_conn, local.connect(mallory) as mallory_conn:
            await bob_conn.client.subscribe(subjects.room_signals(ROOM))
            events = await bob_conn.client.subscribe(subjects.events(bob.user))
            # Enough consumers that every server hosts some.
            lines = [f"$JS.FC.ROOMS.{(await mallory_conn.read()).token}.x\ra\rb" for _ in range(12)]
            lines.append(f"{subjects.room_signals(ROOM, mallory.user)} x\ra\rb")
            for _ in range(20):
                for line in lines:
                    await mallory_conn.client._send_command(f"PUB {line} 0\r\n\r\n".encode())  # noqa: SLF001 - publish rejects it
                    # Flush each: nats-server disconnects the sender if a read ends after a carriage return.
                    await mallory_conn.client.flush()
                await local.broker.announce({bob.user}, RECORD, {})
                assert RECORD.raw in (await events.next_msg(TIMEOUT)).data

            delivery, bodies = await bob_conn.read(), [bytes([number]) * 500_000 for number in range(24)]
            for body in bodies:
                await mallory_conn.publish(data=body)
            assert await delivery.bodies(len(bodies)) == bodies
            assert delivery.flow_responses > 0


async def test_blocked_announcement_returns_when_server_dies(tmp_path: Path) -> None:
    async with three_brokers(tmp_path) as cluster:
        server, users = cluster.pid("one"), {f"U{number:055}" for number in range(10_000)}
        os.kill(server, signal.SIGSTOP)
        announcing = asyncio.create_task(cluster.nodes["one"].broker.announce(users, RECORD, {}))
        _, pending = await asyncio.wait([announcing], timeout=0.5)
        os.kill(server, signal.SIGKILL)
        done, _ = await asyncio.wait([announcing], timeout=TIMEOUT)
        assert pending == done == {announcing}
        announcing.result()
