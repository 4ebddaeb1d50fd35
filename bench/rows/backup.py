"""The extra disk and the CPU time of a backup beside the fleet's reports. The fleet does not send meanwhile.

The store is on the real disk. The nightly backup gets a directory that is too small for the reports. That directory is
a tmpfs, so this row needs root.

The files and the CPU time of the command and the node are counted together. The nightly backup keeps a room that has a
message in every block.
"""

import asyncio
import os
import time
from collections.abc import AsyncGenerator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from tests.support.cli import CliUser
from tests.system.chaos.network import mounted

from bench.fleet.node import Node
from bench.fleet.store import OWNER, build_store
from bench.harness import MEGABYTE, REPORTED, Case, Metric, measured
from bench.plan import Plan
from bench.support.counters import children_cpu_seconds
from bench.support.processes import daemon_pid, nats_server_pid, run_process
from bench.testbed import Testbed
from unibus import connect
from unibus._machine.backup_status import BackupStatus
from unibus._machine.omitted_rooms import OmittedRooms
from unibus._machine.server_layout import ServerLayout
from unibus.client._config.identity_file import save_identity
from unibus.errors import UnibusError
from unibus.server.broker.stream.disk import disk_usage

POLL_INTERVAL = 0.05
EXPIRES_IN = 86_400  # seconds until the oldest reports expire


class Cost(NamedTuple):
    megabytes: float
    cpu_seconds: float


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    store = plan.backup_store_megabytes
    directory = testbed.directory / "backup"
    node = Node(directory)
    await build_store(node, store, due_in=EXPIRES_IN)
    command, night = await _measure_backups(node, store // 2)

    label = f"beside {store:,} MB"
    yield Case(
        (
            Metric(f"`unibus backup`, {label}: extra disk", "x the store", "<= 1.9"),
            Metric(f"`unibus backup`, {label}: CPU", "s", REPORTED),
        ),
        (measured("unibus", (command.megabytes / store, command.cpu_seconds)),),
        rounds=1,
    )
    label = f"a night without the reports, {label}"
    yield Case(
        (Metric(f"{label}: extra disk", "MB", "<= 100"), Metric(f"{label}: CPU", "s", "<= 7.3")),
        (measured("unibus", night),),
        rounds=1,
    )


async def _measure_backups(node: Node, backup_megabytes: int) -> tuple[Cost, Cost]:
    """Measure `unibus backup` and a night. `backup_megabytes` limits the night's directory."""
    directory = node.directory
    owner = CliUser(directory / "home", node.url)
    owner.environment |= {"UNIBUS_DATA_DIR": str(node.data), "TMPDIR": str(directory)}
    root = ServerLayout.load(owner.environment).root
    await node.start(slow=False)
    try:
        await node.wait_loaded()
        if not owner.identity.exists():
            owner.identity.parent.mkdir(parents=True)
            save_identity(OWNER, owner.identity)
            await asyncio.to_thread(owner.run_ok, "profile", "save", "owner")
            await asyncio.to_thread(owner.run, "recovery", "new", "--file=recovery-code")
        with TemporaryDirectory(dir=directory) as output:
            command = await _measure(node, owner, "backup", f"{output}/bus.backup")
        with TemporaryDirectory(dir=directory) as output:
            async with connect(node.url, OWNER) as client:
                root.mkdir(parents=True, exist_ok=True)
                BackupStatus(client.id, "owner", output, since=time.time()).save(root)
            with mounted("-t", "tmpfs", "-o", f"size={backup_megabytes}m", "tmpfs", target=Path(output)):
                night = await _measure(node, owner, "service", "nightly")
    finally:
        await node.stop()
    if list(OmittedRooms.load(root).names.values()) != ["fleet"]:
        raise UnibusError("the night did not leave out exactly the fleet's room")
    return command, night


async def _measure(node: Node, owner: CliUser, *arguments: str) -> Cost:
    """Run a command, and return what it, the node and their children have used."""
    log = node.directory / "command.log"
    disk_before = disk_usage(node.directory)
    cpu_before = _count_cpu_seconds(node)
    peak = disk_before
    async with run_process([str(owner.program), *arguments], log, owner.home, owner.environment) as process:
        while process.returncode is None:
            peak = max(peak, disk_usage(node.directory))
            await asyncio.sleep(POLL_INTERVAL)
    if process.returncode:
        raise UnibusError(f"unibus {arguments[0]} failed: {log.read_text()}")
    return Cost((peak - disk_before) / MEGABYTE, _count_cpu_seconds(node) - cpu_before)


def _count_cpu_seconds(node: Node) -> float:
    """Return the CPU time of the ended commands, the daemon and nats-server, including all their ended children."""
    ticks = 0
    for pid in (daemon_pid(node.data), nats_server_pid(node.data)):
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        ticks += sum(map(int, fields[11:15]))  # utime, stime, cutime and cstime
    return ticks / os.sysconf("SC_CLK_TCK") + children_cpu_seconds()
