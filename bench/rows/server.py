"""What `unibus serve` costs when it is idle, with Caddy and its supervisor, and how soon it is healthy again.

The server has one user, without an open page.
"""

import asyncio
import re
import shutil
import time
from collections.abc import AsyncGenerator
from functools import partial
from pathlib import Path

from tests.support.server import Server

from bench.harness import MEGABYTE, REPORTED, Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.counters import cpu_seconds
from bench.support.processes import nats_server_pid, resident_bytes
from bench.testbed import Testbed

PARTS = ("node", "gateway", "interface")
SETTLE_SECONDS = 20.0  # for the first backup


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    if not shutil.which("caddy"):
        return
    server = Server(testbed.directory / "server")
    await asyncio.to_thread(server.create_bus)
    idle = (
        Metric("idle whole server: CPU", "% of a core", REPORTED),
        Metric("idle whole server: memory", "MB", REPORTED),
        Metric("idle whole server: memory, shared pages once", "MB", "<= 400"),
    )
    measure_idle = partial(asyncio.to_thread, _measure_idle, server, plan.household_window)
    yield Case(idle, (Variant("unibus", measure_idle),), rounds=1, timeout=plan.household_window + 120)
    restart = Metric("whole server: start until healthy", "s", REPORTED)
    yield Case((restart,), (Variant("unibus", partial(asyncio.to_thread, _restart, server)),), rounds=plan.restarts)


def _measure_idle(server: Server, seconds: float) -> Sample:
    with server.running() as process:
        server.wait_healthy(*PARTS)
        time.sleep(SETTLE_SECONDS)
        pids = [process.pid, *server.pids().values(), nats_server_pid(server.layout.data_dir)]
        before = cpu_seconds(pids)
        time.sleep(seconds)
        cpu_percent = (cpu_seconds(pids) - before) / seconds * 100
        return cpu_percent, sum(map(resident_bytes, pids)) / MEGABYTE, sum(map(_proportional_bytes, pids)) / MEGABYTE


def _restart(server: Server) -> Sample:
    started = time.perf_counter()
    with server.running():
        server.wait_healthy(*PARTS)
        return (time.perf_counter() - started,)


def _proportional_bytes(pid: int) -> int:
    """Return the memory of a process, with each shared page divided among its users."""
    (kibibytes,) = re.findall(r"^Pss: +(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text(), re.MULTILINE)
    return int(kibibytes) * 1024
