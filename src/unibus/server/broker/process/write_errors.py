"""Detects, through the system account, that JetStream has stopped storing messages after a failed write."""

import asyncio
import json
import time

from nats.aio.msg import Msg
from pydantic import BaseModel

from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import wait_for_tick
from unibus.model.subjects import STREAM
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.stream import disk
from unibus.server.broker.system_connections import SystemConnections

POLL_INTERVAL = 2.0
UNPROMPTED_INTERVAL = 30.0
"""Seconds after which a single node asks although nats-server has logged no write error."""
_BUSY_TIMEOUT = 0.5
"""Seconds. Short, because an answer that had to wait often comes between two long reads."""
_OUT_OF_STORAGE = "$JS.EVENT.ADVISORY.SERVER.OUT_OF_STORAGE"
_DISK_FULL = "the disk was full"


class _HealthError(BaseModel):
    consumer: str = ""
    error: str = ""


class _Healthz(BaseModel):
    errors: list[_HealthError] = []


async def wait_for_write_error(conns: SystemConnections, options: BrokerOptions, suspected: asyncio.Event) -> str:
    """Wait until this node's nats-server has a write error that only a restart clears.

    Args:
        conns: The daemon's connections to nats-server.
        options: The node's settings.
        suspected: Set whenever nats-server's log mentions a write error. Such a line can be forged.

    Returns:
        The cause, such as "no space left on device".
    """
    out_of_storage = asyncio.Event()

    async def on_advisory(message: Msg) -> None:
        if json.loads(message.data).get("server") == options.node:
            out_of_storage.set()

    # After this advisory JetStream is shut down, and HEALTHZ no longer says why.
    await conns.system.subscribe(_OUT_OF_STORAGE, cb=on_advisory)
    unprompted_at = 0.0
    while True:
        await wait_for_tick(POLL_INTERVAL)
        # In a cluster, HEALTHZ skips streams with one replica, so assume that a full disk has stopped them.
        if out_of_storage.is_set() or (options.cluster is not None and disk.describe_space_problem(options.store_dir)):
            return _DISK_FULL
        # A follower cannot test whether its store is busy, so a cluster's node asks only if it has a reason.
        if options.cluster is None and time.monotonic() >= unprompted_at:
            unprompted_at = time.monotonic() + UNPROMPTED_INTERVAL
            suspected.set()
        if not suspected.is_set() or (options.cluster is None and await _is_store_busy(conns)):
            continue
        if cause := await _fetch_write_error(conns, suspected):
            return cause


async def _fetch_write_error(conns: SystemConnections, suspected: asyncio.Event) -> str | None:
    """Return the cause of a write error. Leave `suspected` set unless nats-server is entirely healthy."""
    suspected.clear()
    try:
        health = await conns.query(_Healthz, f"{conns.server_id}.HEALTHZ", {"details": True})
    except BrokerUnavailableError:  # an unresponsive nats-server is the supervisor's concern
        suspected.set()
        return None
    if health.errors:
        suspected.set()  # HEALTHZ does not check the streams after some errors, such as a missing meta leader
    for entry in health.errors:
        if not entry.consumer and " write error: " in entry.error:  # members choose consumer names
            return entry.error.rpartition(": ")[2]
    return None


async def _is_store_busy(conns: SystemConnections) -> bool:
    """Return whether HEALTHZ would have to wait for the store.

    nats-server handles system requests one at a time. A KICK behind such a HEALTHZ would time out, and the daemon would
    kill nats-server. A request for the stream's info needs the same lock, but waits in another queue.
    """
    try:
        await conns.js.with_timeout(_BUSY_TIMEOUT).stream_info(STREAM)
    except BrokerUnavailableError as error:
        return isinstance(error.__cause__, TimeoutError)
    return False
