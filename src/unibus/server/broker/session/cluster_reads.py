"""Tells a cluster's daemons that a node is reading its store, so that they wait instead of starting the read again.

A request without a response is either slow or lost, and a lost request needs a quick retry. Only a failed node, a
broken route or an election loses requests. A node therefore announces its reads only while the cluster is stable, and
all timeouts are short during a failover.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

import nats.errors
from nats.aio.msg import Msg

from unibus._errors import BrokerUnavailableError
from unibus.server.broker.cluster.monitor import ClusterMonitor
from unibus.server.broker.session.monitor import NatsMonitor
from unibus.server.broker.session.stall import SCAN_TIMEOUT
from unibus.server.broker.system_connections import JETSTREAM_TIMEOUT

READING_SUBJECT = "unibus.reading"
"""The subject of the announcements, in the account CORE, which only daemons can use."""


async def share_reads(
    monitor: NatsMonitor, cluster: ClusterMonitor, send_busy_notices: Callable[[], Awaitable[None]]
) -> None:
    """Announce this node's reads, and keep its requests and readers waiting for any node's reads, until cancelled."""
    conns = monitor.conns

    async def on_announcement(_message: Msg) -> None:
        if cluster.is_stable:
            conns.scan_deadlines.postpone(JETSTREAM_TIMEOUT, max_age=SCAN_TIMEOUT)
            await send_busy_notices()

    async def announce() -> None:
        try:
            # A frozen node keeps its routes for a while. STATSZ is answered even by a stalled node.
            await asyncio.gather(*(conns.request_system(f"{peer}.STATSZ") for peer in cluster.peers.values()))
        except BrokerUnavailableError:
            cluster.record_disruption()
        if cluster.is_stable:
            with contextlib.suppress(nats.errors.Error):  # the supervisor reports a broken connection
                await conns.core.publish(READING_SUBJECT)

    await conns.core.subscribe(READING_SUBJECT, cb=on_announcement)
    await monitor.watch_reads(announce)
