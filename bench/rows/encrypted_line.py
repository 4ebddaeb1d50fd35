"""The CPU time that the encrypted line costs a remote client and its node, compared with cleartext on the NATS port.

The node is on loopback, behind an address that counts as another machine's.
"""

import os
import secrets
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AsyncExitStack, aclosing
from functools import partial

from tests.support.impostor import NODE_HOST, REMOTE_HOST

from bench.harness import Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.counters import cpu_seconds
from bench.support.processes import daemon, daemon_pid, make_directory, nats_server_pid
from bench.testbed import Testbed
from unibus import Room, connect
from unibus.client.setup.bootstrap import create_bus
from unibus.crypto.identity import IdentityKeys
from unibus.deploy.ports import free_ports
from unibus.server.data_dir import TOKEN_FILE

TARGET = "<= 1.5"
MESSAGE_BYTES = 1000


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    (port,) = free_ports(1)
    plain_url = f"http://127.0.0.1:{port}"
    identity = IdentityKeys.from_secret(secrets.token_bytes(32))
    async with AsyncExitStack() as stack:
        node = daemon(make_directory(testbed.directory / "line"), "--http-bind", f"{NODE_HOST}:{port}")
        _, data = await stack.enter_async_context(node)
        await create_bus(plain_url, identity, (data / TOKEN_FILE).read_text(), "sender")
        rooms = []
        for name, url in (("encrypted", f"http://{REMOTE_HOST}:{port}"), ("plain", plain_url)):
            client = await stack.enter_async_context(connect(url, identity))
            rooms.append(await client.create_room(name))
        pids = [os.getpid(), daemon_pid(data), nats_server_pid(data)]

        async def measure(work: Callable[[Room, int], Awaitable[None]], room: Room, count: int) -> Sample:
            before = cpu_seconds(pids)
            await work(room, count)
            return ((cpu_seconds(pids) - before) / count * 1e6,)

        bulk = plan.read_messages // 2
        for action, work, count in (
            ("bulk send", _send_in_bulk, bulk),
            ("read", _read, bulk),
            ("single send", _send_singly, plan.latency_messages),
        ):
            encrypted, plain = (partial(measure, work, room, count) for room in rooms)
            yield Case(
                (Metric(f"encrypted line, {action} of 1 kB: CPU of all processes", "µs"),),
                (Variant("unibus", encrypted), Variant("cleartext", plain, (TARGET,))),
            )


async def _send_in_bulk(room: Room, count: int) -> None:
    body = os.urandom(MESSAGE_BYTES)
    for _ in range(count):
        await room.wait_writable()
        room.send_nowait(body)
    await room.flush()


async def _send_singly(room: Room, count: int) -> None:
    body = os.urandom(MESSAGE_BYTES)
    for _ in range(count):
        await room.send(body)


async def _read(room: Room, count: int) -> None:
    async with aclosing(room.messages("start")) as messages:
        for _ in range(count):
            await anext(messages)
