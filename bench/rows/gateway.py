"""HTTP publishing through the gateway, compared with ntfy and its disk cache."""

import asyncio
import os
import shutil
import sys
import sysconfig
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

from yarl import URL

from bench.harness import MEGABYTE, Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.http_load import encode_request, request_rate
from bench.support.processes import START_TIMEOUT, peak_memory_bytes, run_process, wait_listening
from bench.testbed import Testbed
from unibus import new_identity
from unibus.apps.gateway.tokens import Token, TokenStore
from unibus.deploy.ports import free_ports

CONCURRENCY = 32
BODY = b"x" * 128


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case, None]:
    directory, (port, ntfy_port) = testbed.directory, free_ports(2)
    identity, state = directory / "gateway.nk", directory / "gateway.state"
    await testbed.sender.add_user("gateway", new_identity(identity).card())
    room = await testbed.sender.create_room("ops")
    await room.add("gateway")
    token = TokenStore(Path(f"{state}.gateway-tokens")).add(Token(name="bench", write={"ops": room.id}))
    command = [
        *(sys.executable, str(Path(sysconfig.get_path("scripts")) / "unibus")),
        *(f"--url={testbed.url}", f"--identity={identity}", f"--state={state}", "gateway", f"--port={port}"),
        "--rate=1000000",  # ntfy is exempt from its limit too
    ]
    async with AsyncExitStack() as stack:
        pid = await stack.enter_async_context(_run_server(command, port, directory / "gateway.log"))
        variants = [
            Variant("unibus", partial(_publish, port, pid, plan.requests, {"Authorization": f"Bearer {token}"}))
        ]
        if plan.external_servers and (ntfy := shutil.which("ntfy")):
            command = [
                *(ntfy, "serve", f"--config={os.devnull}", f"--listen-http=127.0.0.1:{ntfy_port}"),
                *(f"--cache-file={directory / 'ntfy.db'}", "--visitor-request-limit-exempt-hosts=127.0.0.1"),
            ]
            pid = await stack.enter_async_context(_run_server(command, ntfy_port, directory / "ntfy.log"))
            # ntfy commits each message separately, so it gets fewer.
            variants.append(Variant("ntfy", partial(_publish, ntfy_port, pid, plan.requests // 10, {}), (">= 2",)))
        elif plan.external_servers:
            print("skipping ntfy: not installed (see docs/benchmarks.md)", file=sys.stderr)
        metrics = Metric("HTTP publish, 32 at once", "messages/s"), Metric("gateway peak memory", "MB", "<= 120")
        yield Case(metrics, tuple(variants))


@asynccontextmanager
async def _run_server(command: list[str], port: int, log_file: Path) -> AsyncIterator[int]:
    async with run_process(command, log_file) as process:
        await asyncio.wait_for(wait_listening(port), START_TIMEOUT)
        yield process.pid


async def _publish(port: int, pid: int, count: int, headers: dict[str, str]) -> Sample:
    url = URL(f"http://127.0.0.1:{port}/ops")
    request = encode_request("POST", url, {**headers, "Content-Length": str(len(BODY))}) + BODY
    return await request_rate(port, [request] * count, CONCURRENCY), peak_memory_bytes(pid) / MEGABYTE
