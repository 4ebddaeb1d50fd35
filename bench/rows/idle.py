"""What a cluster without clients costs each node, compared with three nats-servers that hold as many streams.

The figures are the kernel's counters. Disk writes exclude the file system's journal, which grows with the number of
syncs. Traffic includes packet headers. The bare servers' routes have no TLS.

A node costs more than a bare server because it proves every second that it is current, with a request to each node and
to the leader. Doing that less often would let a node that is cut off authorize for longer, or stop serving after one
lost reply.
"""

import asyncio
import io
import shutil
import time
from collections.abc import AsyncGenerator, Callable, Sequence
from functools import partial

from bench.harness import MEGABYTE, REPORTED, Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.clusters import NODES, PlainCluster, connect_owner, plain_cluster, unibus_cluster
from bench.support.counters import count_syncs, cpu_seconds, sent_bytes, written_bytes
from bench.support.processes import daemon_pid, make_directory, nats_client, nats_server_pid
from bench.testbed import Testbed
from unibus.deploy.local import data_dir

STREAMS = ("messages", "records", "blobs")
BARE = "bare nats-server"


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    base, plain = make_directory(testbed.directory / "idle"), make_directory(testbed.directory / "plain-idle")
    async with unibus_cluster(base) as nodes, plain_cluster(plain) as bare:
        async with connect_owner(base, nodes) as bus:
            room = await bus.create_room("idle")
            await room.put_blob(io.BytesIO(b"x"), "x")  # the first blob creates the third stream
        await _create_streams(bare)
        await asyncio.sleep(plan.idle_seconds)
        directories = [data_dir(base, node) for node in nodes.nodes]
        servers = [nats_server_pid(data) for data in directories]
        processes = [*servers, *map(daemon_pid, directories)]
        bare_servers = [server.pid for server in bare.servers.values()]
        seconds = plan.idle_window

        def case(metrics: tuple[Metric, ...], *variants: Variant) -> Case:
            return Case(metrics, variants, rounds=plan.idle_rounds, timeout=2 * seconds)

        async def disk() -> Sample:
            return await _per_node_and_minute(seconds, lambda: [written_bytes(processes) / MEGABYTE])

        async def syncs() -> Sample:
            return (await count_syncs(processes, seconds) / NODES / seconds,)

        yield case((Metric("idle node: disk writes", "MB/min", "<= 0.4"),), Variant("unibus", disk))
        yield case(
            (Metric("idle node: CPU", "ms/min"), Metric("idle node: sent to other nodes", "kB/min")),
            Variant("unibus", partial(_cpu_and_traffic, processes, servers, seconds)),
            Variant(BARE, partial(_cpu_and_traffic, bare_servers, bare_servers, seconds), (REPORTED, REPORTED)),
        )
        if shutil.which("strace"):
            yield case((Metric("idle node: syncs", "per second"),), Variant("unibus", syncs))


async def _create_streams(cluster: PlainCluster) -> None:
    async with nats_client(cluster.servers["n1"].url) as client, asyncio.timeout(30):
        for name in STREAMS:
            await client.jetstream().add_stream(name=name, subjects=[name], num_replicas=NODES)
            while not (await client.jetstream().stream_info(name)).state.messages:
                await client.publish(name, b"x")  # it is lost until the leader's subscription has reached this server
                await asyncio.sleep(0.5)


async def _cpu_and_traffic(processes: Sequence[int], servers: Sequence[int], seconds: float) -> Sample:
    return await _per_node_and_minute(seconds, lambda: [cpu_seconds(processes) * 1000, sent_bytes(servers) / 1000])


async def _per_node_and_minute(seconds: float, read_counters: Callable[[], Sequence[float]]) -> Sample:
    started, before = time.monotonic(), read_counters()
    await asyncio.sleep(seconds)
    minutes, after = (time.monotonic() - started) / 60, read_counters()
    return tuple((new - old) / NODES / minutes for old, new in zip(before, after, strict=True))
