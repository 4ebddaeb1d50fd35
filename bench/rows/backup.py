"""The extra disk and the CPU time of a backup beside the fleet's reports. The fleet does not send meanwhile.

The store is on the real disk. The nightly backup gets a directory that is too small for the reports. That directory is
a tmpfs, so this row needs root.

The files and the CPU time of the command and the node are counted together. The nightly backup keeps a room that has a
message in every block. The node's own CPU time is compared with a plain snapshot of a copy of its store, which a bare
nats-server sends to a client that only writes the file.
"""

import asyncio
import os
import shutil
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
from bench.support.counters import children_cpu_seconds, total_cpu_seconds
from bench.support.processes import daemon_pid, nats_client, nats_server_pid, run_nats, run_process
from bench.testbed import Testbed
from unibus import connect
from unibus._machine.backup_status import BackupStatus
from unibus._machine.omitted_rooms import OmittedRooms
from unibus._machine.server_layout import ServerLayout
from unibus.client._config.identity_file import save_identity
from unibus.crypto.encoding import dump_json
from unibus.errors import UnibusError
from unibus.model.subjects import STREAM
from unibus.server.broker.filestore.block_files import locate_blocks
from unibus.server.broker.stream.disk import disk_usage

POLL_INTERVAL = 0.05
EXPIRES_IN = 86_400  # seconds until the oldest reports expire


class Cost(NamedTuple):
    megabytes: float
    cpu_seconds: float
    node_cpu_seconds: float


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    store = plan.backup_store_megabytes
    directory = testbed.directory / "backup"
    node = Node(directory)
    await build_store(node, store, due_in=EXPIRES_IN)
    snapshot_seconds = await _measure_snapshot(node.data, testbed.directory / "plain")
    command, night, later_night = await _measure_backups(node, store // 2)

    label = f"`unibus backup`, beside {store:,} MB"
    metrics = Metric(f"{label}: extra disk", "x the store", "<= 1.9"), Metric(f"{label}: CPU", "s", REPORTED)
    yield Case(metrics, (measured("unibus", (command.megabytes / store, command.cpu_seconds)),), rounds=1)
    variants = measured("unibus", [command.node_cpu_seconds]), measured("plain snapshot", [snapshot_seconds], "<= 4.5")
    yield Case((Metric(f"{label}: CPU of the node", "s"),), variants, rounds=1)

    label = f"a night without the reports, beside {store:,} MB"
    yield Case((Metric(f"{label}: extra disk", "MB", "<= 100"),), (measured("unibus", [night.megabytes]),), rounds=1)
    variants = measured("unibus", [later_night.cpu_seconds]), measured("first night", [night.cpu_seconds], "<= 0.3")
    yield Case((Metric(f"{label}: CPU of a later night", "s"),), variants, rounds=1)


async def _measure_snapshot(data: Path, directory: Path) -> float:
    """Return the CPU time of a bare nats-server and its client for a snapshot of the stream in `data`."""
    shutil.copytree(locate_blocks(data / "nats").parent, directory / "jetstream/$G/streams" / STREAM)
    settings = {"jetstream": {"store_dir": str(directory), "max_file_store": 2**40}}
    async with run_nats(directory, settings) as server, nats_client(server.url) as client:
        await client.jetstream(timeout=60).stream_info(STREAM)
        chunks = await client.subscribe(client.new_inbox())
        request = dump_json({"deliver_subject": chunks.subject, "no_consumers": True})
        before = total_cpu_seconds([server.pid])
        await client.request(f"$JS.API.STREAM.SNAPSHOT.{STREAM}", request, timeout=60)
        with (directory / "snapshot").open("wb") as file:
            while (chunk := await chunks.next_msg(timeout=60)).data:
                file.write(chunk.data)
                if chunk.reply:
                    await client.publish(chunk.reply)
        seconds = total_cpu_seconds([server.pid]) - before
    shutil.rmtree(directory)
    return seconds


async def _measure_backups(node: Node, backup_megabytes: int) -> tuple[Cost, Cost, Cost]:
    """Measure `unibus backup` and two nights. `backup_megabytes` limits the nights' directory."""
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
                later_night = await _measure(node, owner, "service", "nightly")
    finally:
        await node.stop()
    if list(OmittedRooms.load(root).names.values()) != ["fleet"]:
        raise UnibusError("the night did not leave out exactly the fleet's room")
    return command, night, later_night


async def _measure(node: Node, owner: CliUser, *arguments: str) -> Cost:
    """Run a command, and return what it, the node and their children have used."""
    log = node.directory / "command.log"
    disk_before = disk_usage(node.directory)
    node_before = _count_cpu_seconds(node)
    command_before = children_cpu_seconds()
    peak = disk_before
    async with run_process([str(owner.program), *arguments], log, owner.home, owner.environment) as process:
        while process.returncode is None:
            peak = max(peak, disk_usage(node.directory))
            await asyncio.sleep(POLL_INTERVAL)
    if process.returncode:
        raise UnibusError(f"unibus {arguments[0]} failed: {log.read_text()}")
    node_seconds = _count_cpu_seconds(node) - node_before
    return Cost((peak - disk_before) / MEGABYTE, node_seconds + children_cpu_seconds() - command_before, node_seconds)


def _count_cpu_seconds(node: Node) -> float:
    """Return the CPU time of the daemon and nats-server, including all their ended children."""
    ticks = 0
    for pid in (daemon_pid(node.data), nats_server_pid(node.data)):
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        ticks += sum(map(int, fields[11:15]))  # utime, stime, cutime and cstime
    return ticks / os.sysconf("SC_CLK_TCK")
