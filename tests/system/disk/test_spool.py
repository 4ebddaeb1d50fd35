"""A Python program and a pipe share one spool through kills, an outage and a power cut."""

import asyncio
import sys
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.bus import run_bus
from tests.support.cli import CliUser
from tests.support.cli_devices import history
from tests.support.polling import wait_until
from tests.support.spools import write
from tests.system.disk.conftest import cut_power
from unibus.client._config.identity_file import save_identity
from unibus.client.spool.file import SpoolFile

pytestmark = pytest.mark.deadlines("long")

PROGRAM = """
import itertools, sys, time, unibus.sync
with unibus.sync.spool("ops", sys.argv[1]) as spool:
    for number in itertools.count():
        spool.send(f"program {sys.argv[2]} {number}")
        print(f"program {sys.argv[2]} {number}", flush=True)
        time.sleep(number / 5000)  # keeps the backlog within one batch
"""


def run_until_killed(user: CliUser, path: Path, turn: int, *, is_online: bool) -> list[str]:
    """Kill both senders while they work, and return messages that are known to be saved."""
    lines = [f"pipe {turn} {number}" for number in range(20)]
    pipe = user.start("send", "ops", "--spool", str(path))
    python = CliUser(user.home, user.environment["UNIBUS_URL"], program=Path(sys.executable))
    program = python.start("-c", PROGRAM, str(path), str(turn))
    assert program.stdout is not None
    printed = b""
    for line in lines:
        write(pipe, line)
        printed += program.stdout.readline()
    wait_until(lambda: lines[-1] in (history(user, "ops") if is_online else read_waiting(path)))
    write(pipe, *(f"pipe {turn} {number}" for number in range(20, 200)))  # these may or may not be saved
    for process in (pipe, program):
        assert process.poll() is None
        process.kill()
        process.wait()
    return lines + (printed + program.stdout.read()).decode().split("\n")[:-1]


def read_waiting(path: Path) -> list[str]:
    with closing(SpoolFile(path)) as spool:
        return [message.payload.decode() for message in spool.read_batch()]


async def test_every_saved_message_arrives_in_its_senders_order(disk: Path, tmp_path: Path) -> None:
    path = disk / "ops.spool"
    async with run_bus(tmp_path / "data", users=["ada"]) as bus:
        async with bus.connect_as("ada") as ada:
            await ada.create_room("ops")
        user = CliUser(tmp_path / "ada", bus.url)
        save_identity(identity("ada"), user.identity)

        saved = await asyncio.to_thread(run_until_killed, user, path, 0, is_online=True)
        await bus.stop()
        saved += await asyncio.to_thread(run_until_killed, user, path, 1, is_online=False)
        cut_power(disk)
        await bus.start()
        saved += await asyncio.to_thread(run_until_killed, user, path, 2, is_online=True)
        await asyncio.to_thread(user.run_ok, "send", "ops", "--spool", str(path), "--retry", "1m")
        stored = list(dict.fromkeys(await asyncio.to_thread(history, user, "ops")))

    assert set(saved) <= set(stored)
    for sender in ("program", "pipe"):
        numbers = [tuple(map(int, text.split()[1:])) for text in stored if text.startswith(sender)]
        assert numbers == sorted(numbers)
