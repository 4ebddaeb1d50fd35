"""A node's background tasks: periodic maintenance and, on the KV store, replication."""

import asyncio
import time
from collections.abc import Coroutine
from typing import TYPE_CHECKING

import structlog

from unibus.model.records import DIRECTORY
from unibus.server.broker.broker import Broker
from unibus.server.daemon.state import NodeState
from unibus.server.http.metrics import Metrics
from unibus.server.services.abandoned import Abandoned
from unibus.server.services.follower import Following
from unibus.server.services.maintenance import drop_old_messages, measure, repeat, sweep, sweep_parts, watch_loop
from unibus.tasks import end_tasks

if TYPE_CHECKING:
    from unibus.server.store.kv.engine import KvStore

log = structlog.get_logger("unibus.node")


class BackgroundTasks:
    """Tasks that last as long as the node. `failed` gets the first exception; the process should then exit."""

    def __init__(self) -> None:
        self._tasks: list[asyncio.Task[None]] = []
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def spawn(self, work: Coroutine[object, object, None], name: str, *, may_finish: bool = False) -> None:
        """Start a task. Unless it `may_finish`, returning counts as a failure too."""
        task = asyncio.create_task(work, name=name)
        self._tasks.append(task)
        self.watch(task, name, may_finish=may_finish)

    def watch(self, future: asyncio.Future[None], name: str, *, may_finish: bool = False) -> None:
        """Report the outcome of `future` as for `spawn`, without taking ownership of it."""

        def on_done(_: object) -> None:
            if future.cancelled() or self.failed.done():
                return
            if (error := future.exception()) is not None:
                self.failed.set_exception(error)
            elif not may_finish:
                self.failed.set_exception(RuntimeError(f"background task {name!r} exited unexpectedly"))

        future.add_done_callback(on_done)

    async def close(self) -> None:
        """Cancel all tasks and wait for them."""
        await end_tasks(*self._tasks)
        self.failed.cancel()


def start_maintenance(
    tasks: BackgroundTasks, state: NodeState, bus: Broker, abandoned: Abandoned, metrics: Metrics
) -> None:
    """Start the periodic jobs that every node runs."""

    async def end_audit_log() -> None:
        # A single node has no other clock to compare its own with, and records each backup itself.
        if state.options.cluster is not None and state.joining.clock_right():
            await state.audit.end_now()

    held, ready = metrics.totals, state.books.check_current
    for name, work in {
        "data directory watch": state.data_dir.watch(),
        "event loop monitor": watch_loop(metrics.loop_lag.set),
        "storage metrics": measure(state.store, state.blobs, lambda name, value: held[name].set(value)),
        "claim pruning": repeat(lambda: state.store.forget_claims(int(time.time())), "cannot prune expired nonces"),
        "audit time repair": repeat(end_audit_log, "cannot correct the audit log's future timestamp"),
        "blob sweep": sweep(state.claims, "blobs", state.blobs.sweep, time.time, ready),
        "abandoned room sweep": sweep(state.claims, "abandoned", abandoned.sweep, time.time, ready),
        "message retention": drop_old_messages(state.store, state.claims, bus, time.time, ready),
    }.items():
        tasks.spawn(work, name)


def start_replication(tasks: BackgroundTasks, state: NodeState, bus: Broker, kv: "KvStore") -> None:
    """Join the cluster and keep applying what other nodes write."""

    def discard_bootstrap_token(log_name: str, _position: int, _value: bytes) -> None:
        if log_name == DIRECTORY and not state.books.moving:  # another node may have created the bus
            state.data_dir.spend_token()

    async def join() -> None:
        await state.joining.join(kv, state.load)
        if not state.founded:
            log.info("this bus has no users yet", token=str(state.data_dir.token_path))

    following = Following(state.books, bus, state.reload, state.followed)
    kv.heard(following.heard)
    kv.heard(discard_bootstrap_token)
    tasks.spawn(following.run(), "follower")
    # Quotas are cluster-wide, so include what other nodes store and delete.
    tasks.spawn(repeat(state.blobs.recount, "cannot recount blobs"), "blob recount")
    parts = sweep_parts(state.claims, kv.sweep_parts, time.time, state.books.check_current)
    tasks.spawn(parts, "record part sweep")
    if state.engine.link is not None:
        tasks.spawn(state.engine.link.run(), "blob connection")
    tasks.spawn(join(), "cluster join", may_finish=True)
