"""What an operator does with a large store, and how long each action delays an urgent alert in another room.

Each action starts once the node has loaded its indexes, and caches no block. The action's client is a new process
without saved state, on the fast disk. No room has an age limit. The actions that decrypt reports read at most the last
65 minutes, whose frames are real.
"""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from itertools import pairwise
from pathlib import Path
from tempfile import TemporaryDirectory

import aiohttp
from tests.support.ui import call, wait_phase

from bench.fleet.machines import run_fleet
from bench.fleet.node import BLOCK_CACHE_SECONDS, Node
from bench.fleet.probe import connect_alerts, longest, probe
from bench.fleet.store import OWNER, READER, run_aged_node
from bench.harness import MEGABYTE
from bench.support.interface import run_interface, unibus_command
from bench.support.processes import run_process
from unibus import UnibusError
from unibus.client._config.identity_file import save_identity

REAL_SECONDS = 70 * 60
ACTION_TIMEOUT = 7200.0
IDLE_SECONDS = 10.0
POLL_INTERVAL = 1.0
_ROOM_PROGRAM = """
import asyncio, sys, unibus

async def main():
    async with unibus.connect(sys.argv[1], sys.argv[2]) as client:
        room = await client.room("fleet")
        print({expression})

asyncio.run(main())
"""

Action = Callable[[Node, Path], Awaitable[str]]
"""Takes a directory with the files owner.nk and reader.nk, and returns the outcome."""


async def _idle(_node: Node, _home: Path) -> str:
    await asyncio.sleep(IDLE_SECONDS)
    return "ok"


async def _restart(node: Node, _home: Path) -> str:
    await node.stop()
    status = node.process.returncode
    await node.start(settled=False)
    return f"stopped with status {status}, and ready again"


async def _scrub(node: Node, _home: Path) -> str:
    node.start_scrubber()
    async with aiohttp.ClientSession() as session:
        while True:
            await asyncio.sleep(POLL_INTERVAL)
            async with session.get(f"{node.url}/healthz") as response:
                health = await response.json()
            for replica in health["broker"]["replicas"]:
                if replica["content"] == "messages" and (replica["state"] != "unverified" or replica["detail"]):
                    return f"{replica['state']} {replica['detail']}".strip()


async def _open_interface(node: Node, home: Path) -> str:
    """Make a page's requests for what needs attention, and then for the room's last messages."""
    async with run_interface(node.url, home / "reader.nk") as interface:
        state = await wait_phase(interface.http, "ready")
        while True:
            attention = await call(interface.http, "attention")
            if not any("still being read" in gap for gap in attention["gaps"]):
                page = await call(interface.http, f"rooms/{state['rooms'][0]['id']}/older")
                return "; ".join([f"{len(page['messages'])} messages shown", *attention["gaps"]])
            await asyncio.sleep(POLL_INTERVAL)


def _command(user: str, *arguments: str) -> Action:
    return lambda node, home: _run(unibus_command(node.url, home / f"{user}.nk", *arguments), home)


def _room_call(expression: str) -> Action:
    program = _ROOM_PROGRAM.format(expression=expression)
    return lambda node, home: _run([sys.executable, "-c", program, node.url, str(home / "reader.nk")], home)


async def _run(command: list[str], home: Path) -> str:
    """Describe a program's status, its output, and its last error or warning, such as one about rejected filler."""
    log = home / "errors"
    async with run_process(command, log, cwd=home, env={"HOME": str(home), "TMPDIR": str(home)}) as process:
        assert process.stdout is not None
        lines = 0
        start = b""
        while chunk := await process.stdout.read(2**16):
            lines += chunk.count(b"\n")
            start = start or chunk
        status = await process.wait()
    output = start[:160].decode(errors="replace").strip() if lines == 1 else f"{lines:,} lines"
    errors = [line for line in log.read_text().splitlines() if "first contact" not in line]
    return "; ".join([f"status {status}", output, *errors[-1:]])


DECRYPTING_ACTIONS: dict[str, Action] = {
    "history": _room_call("len(await room.history())"),
    "tail": _command("reader", "tail", "fleet", "--since", "1h", "--no-follow"),
    "latest": _command("reader", "tail", "fleet", "--latest"),
    "keyed-send": _room_call("await room.send('hello', idempotency_key='key')"),
    "pending": _command("reader", "pending"),
    "ui": _open_interface,
}
ACTIONS: dict[str, Action] = {
    "idle": _idle,
    **DECRYPTING_ACTIONS,
    "quiet-tail": _command("owner", "tail", "quiet", "--since", "12h", "--no-follow"),  # the middle of 3 GB
    "restart": _restart,
    "scrub": _scrub,
    "verify": _command("owner", "verify"),
    "backup": _command("owner", "backup", "bus.backup"),
}


async def run_actions(directory: Path, megabytes: int, machines: int, names: Sequence[str]) -> None:
    real_seconds = REAL_SECONDS if DECRYPTING_ACTIONS.keys() & names else 0
    async with (
        run_aged_node(directory / "node", megabytes, real_seconds=real_seconds) as node,
        run_fleet(node, machines),
    ):
        print("| Action | Duration, s | Read, MB | Longest alert, s | Outcome |")
        print("| --- " * 5 + "|")
        for previous, name in pairwise(["", *names]):
            if previous == "restart":  # which has left the unchanged daemon running
                await node.stop()
                await node.start()
                await node.wait_loaded()
            async with asyncio.timeout(ACTION_TIMEOUT):
                while (await node.fetch_metrics())["broker_connections"] < machines:  # noqa: ASYNC110 - no event
                    await asyncio.sleep(POLL_INTERVAL)
            with TemporaryDirectory(dir=directory) as home:
                await _measure(node, Path(home), name)


async def _measure(node: Node, home: Path, name: str) -> None:
    save_identity(OWNER, home / "owner.nk")
    save_identity(READER, home / "reader.nk")
    async with connect_alerts(node.url) as send:
        await asyncio.sleep(BLOCK_CACHE_SECONDS)
        before = node.disk_usage().bytes_read
        async with probe(send) as delays:
            started = time.monotonic()
            try:
                outcome = await asyncio.wait_for(ACTIONS[name](node, home), ACTION_TIMEOUT)
            except (UnibusError, OSError, aiohttp.ClientError, AssertionError) as error:  # `call` asserts success
                outcome = f"failed: {error!r}"
            seconds = time.monotonic() - started
            read = (node.disk_usage().bytes_read - before) / MEGABYTE
    print(f"| {name} | {seconds:.1f} | {read:.0f} | {longest(delays):.2f} | {outcome} |", flush=True)
