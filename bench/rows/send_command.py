"""A whole `unibus send` process, compared with importing its dependencies, and its round trips on a slow link."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial

import aiohttp
from yarl import URL

from bench.harness import Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.commands import CommandLine, time_python
from bench.testbed import Testbed

ROUND_TRIP = 0.05  # seconds
IMPORTS = "import aiohttp, click, cryptography.hazmat.primitives.hpke, nats; from pydantic import BaseModel"


async def cases(testbed: Testbed, _plan: Plan) -> AsyncGenerator[Case, None]:
    def sender(name: str, url: str) -> Variant:
        cli = CommandLine(testbed.directory / name, url, testbed.sender.identity)
        return Variant("unibus", partial(cli.time, "send", "ops", "hello", lines=1))

    await testbed.create_room("ops")
    near = sender("near", testbed.url)
    imports = Variant("importing its dependencies", partial(time_python, testbed.directory, "-c", IMPORTS), ("<= 1.6",))
    yield Case((Metric("unibus send, whole process", "ms"),), (near, imports))

    async with aiohttp.ClientSession() as session, session.get(f"{testbed.url}/v1/bus") as response:
        nats_port = (await response.json())["nats_port"]
    field = b'"nats_port":%d'  # ephemeral ports have five digits, so the response keeps its length
    async with (
        _slow_link(nats_port) as slow_nats,
        _slow_link(URL(testbed.url).port, lambda data: data.replace(field % nats_port, field % slow_nats)) as port,
    ):
        far = sender("far", f"http://127.0.0.1:{port}")

        async def count_round_trips() -> Sample:
            (slow,), (fast,) = await far.measure(), await near.measure()
            return ((slow - fast) / 1000 / ROUND_TRIP,)

        metric = Metric("unibus send, extra time on a 50 ms link", "round trips", "<= 8")
        yield Case((metric,), (Variant("unibus", count_round_trips),))


@asynccontextmanager
async def _slow_link(target: int | None, rewrite: Callable[[bytes], bytes] = bytes) -> AsyncIterator[int]:
    """Yield a port that forwards to `target` with a delay, including that of the TCP handshake."""

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay: float) -> None:
        loop, queue = asyncio.get_running_loop(), asyncio.Queue[bytes]()

        def release() -> None:  # timers with equal deadlines may fire in any order
            data = queue.get_nowait()
            if not writer.is_closing():
                writer.write(data)

        with suppress(OSError):
            while data := await reader.read(2**16):
                queue.put_nowait(rewrite(data))
                loop.call_later(delay, release)
        await asyncio.sleep(ROUND_TRIP)
        writer.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await asyncio.sleep(ROUND_TRIP)
        node_reader, node_writer = await asyncio.open_connection("127.0.0.1", target)
        await asyncio.gather(forward(reader, node_writer, 0), forward(node_reader, writer, ROUND_TRIP))

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1]
