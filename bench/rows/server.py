"""What `unibus serve` costs when it is idle, with Caddy and its supervisor, and what its start costs.

The server has one user, without an open page. A bare nats-server with one stream is measured during the same minute.
Private memory is the anonymous memory, with each page that processes share counted once.
"""

import asyncio
import re
import shutil
import sys
import time
from collections.abc import AsyncGenerator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from tests.support.server import Server

from bench.harness import MEGABYTE, REPORTED, Case, Metric, Sample, Variant, measured
from bench.plan import Plan
from bench.support.counters import cpu_seconds
from bench.support.processes import nats_server_pid, plain_nats, run_process
from bench.testbed import Testbed

PARTS = ("node", "gateway", "interface")
SETTLE_SECONDS = 20.0  # for the first backup


class IdleCost(NamedTuple):
    """Percentages of a core, and megabytes."""

    cpu: float
    bare_cpu: float
    private: float
    total: float


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    if not shutil.which("caddy"):
        return
    server = Server(testbed.directory / "server", is_forked=False)
    await asyncio.to_thread(server.create_bus)
    async with plain_nats(testbed.directory / "bare", synced=True) as bare:
        idle = await asyncio.to_thread(_measure_idle, server, bare.pid, plan.household_window)
    command = [sys.executable, "-c", "import unibus.client.client, time; print(flush=True); time.sleep(60)"]
    async with run_process(command, testbed.directory / "python.log") as python:
        assert python.stdout is not None
        await python.stdout.readline()
        python_megabytes = _count_megabytes([python.pid], "Pss_Anon")

    cpu = measured("unibus", [idle.cpu]), measured("bare nats-server", [idle.bare_cpu], "<= 6")
    yield Case((Metric("idle whole server: CPU", "% of a core"),), cpu, rounds=1)
    memory = measured("unibus", [idle.private]), measured("Python with the client", [python_megabytes], "<= 5")
    yield Case((Metric("idle whole server: private memory", "MB"),), memory, rounds=1)
    total = Metric("idle whole server: memory, shared pages once", "MB", "<= 400")
    yield Case((total,), (measured("unibus", [idle.total]),), rounds=1)
    start = (
        Metric("whole server: start until healthy", "s", REPORTED),
        Metric("whole server: CPU of a start", "s", REPORTED),
    )
    yield Case(start, (Variant("unibus", partial(asyncio.to_thread, _restart, server)),), rounds=plan.restarts)


def _measure_idle(server: Server, bare_pid: int, seconds: float) -> IdleCost:
    with server.running():
        server.wait_healthy(*PARTS)
        time.sleep(SETTLE_SECONDS)
        pids = _list_pids(server)
        before = cpu_seconds(pids)
        bare_before = cpu_seconds([bare_pid])
        time.sleep(seconds)
        return IdleCost(
            cpu=(cpu_seconds(pids) - before) / seconds * 100,
            bare_cpu=(cpu_seconds([bare_pid]) - bare_before) / seconds * 100,
            private=_count_megabytes(pids, "Pss_Anon"),
            total=_count_megabytes(pids, "Pss"),
        )


def _restart(server: Server) -> Sample:
    started = time.perf_counter()
    with server.running():
        server.wait_healthy(*PARTS)
        return time.perf_counter() - started, cpu_seconds(_list_pids(server))


def _list_pids(server: Server) -> list[int]:
    assert server.process is not None
    return [server.process.pid, *server.pids().values(), nats_server_pid(server.layout.data_dir)]


def _count_megabytes(pids: Sequence[int], field: str) -> float:
    """Add up a field of smaps_rollup, which divides each shared page among its users."""
    texts = "".join(Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in pids)
    return sum(map(int, re.findall(rf"^{field}: +(\d+)", texts, re.MULTILINE))) * 1024 / MEGABYTE
