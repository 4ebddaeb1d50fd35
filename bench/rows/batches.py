"""The CPU time for a backlog in batches: with the blocking client, and with `unibus tail --exec`."""

import asyncio
import secrets
import subprocess
import time
from collections.abc import AsyncGenerator, Callable, Iterable
from functools import partial
from itertools import chain

from tests.support.internals import context_of

import unibus.sync
from bench.harness import Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.counters import children_cpu_seconds
from bench.support.interface import unibus_command
from bench.testbed import Testbed
from unibus._util.files import write_new


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    count = plan.read_messages
    room, _ = await testbed.create_room("backlog")
    for _ in range(count):
        await room.wait_writable()
        room.send_nowait("x" * 128)
    await room.flush()
    identity = testbed.directory / "backlog.nk"
    write_new(identity, f"{context_of(testbed.receiver).identity.seed}\n".encode())

    def read(select: Callable[[unibus.sync.Room], Iterable[unibus.Message]]) -> Sample:
        with unibus.sync.connect(testbed.url, identity, state=testbed.directory / "backlog.state") as client:
            backlog = client.room(room.id)
            before = time.process_time()
            assert sum(1 for _ in select(backlog)) == count
            return (1e6 * (time.process_time() - before) / count,)

    def select_batches(backlog: unibus.sync.Room) -> Iterable[unibus.Message]:
        return chain.from_iterable(backlog.batches("start", follow=False, durable=secrets.token_hex(4)))

    def select_messages(backlog: unibus.sync.Room) -> Iterable[unibus.Message]:
        return backlog.messages("start", follow=False)

    yield Case(
        (Metric("a backlog through the blocking batches(): CPU for a message", "µs"),),
        (
            Variant("unibus", partial(asyncio.to_thread, read, select_batches)),
            Variant("messages()", partial(asyncio.to_thread, read, select_messages), ("<= 1.2",)),
        ),
    )

    def tail(*program: str) -> Sample:
        options = ("--durable", secrets.token_hex(4), "--exec", "--", *program) if program else ()
        command = unibus_command(testbed.url, identity, "tail", room.id, "--since", "start", "--no-follow", *options)
        before = children_cpu_seconds()
        with (testbed.directory / "backlog.txt").open("w+b") as output:
            subprocess.run(command, stdout=output, check=True)
            output.seek(0)
            assert sum(1 for _ in output) >= count  # and a line for each new day
        return (1e6 * (children_cpu_seconds() - before) / count,)

    yield Case(
        (Metric("a backlog through tail --durable --exec: CPU for a message", "µs"),),
        (
            Variant("unibus", partial(asyncio.to_thread, tail, "cat")),
            Variant("tail to a file", partial(asyncio.to_thread, tail), ("<= 2",)),
        ),
    )
