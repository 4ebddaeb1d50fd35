"""A complete node: the only place where store, services, bus and HTTP are connected. The end-to-end tests run it too.

The inner parts are started first and stopped last, so that no part is used before it is ready.
"""

import asyncio
import time
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Self

import structlog

from unibus import __version__
from unibus.bus.nodes.peers import Peers
from unibus.bus.plane import BusPlane
from unibus.daemon.bus_side import BusTrail, bus_options, nats_place
from unibus.daemon.config.options import Options
from unibus.daemon.data_dir import BACKUP, MOVING, DataDir
from unibus.daemon.engines import open_engine
from unibus.daemon.joining import Joining
from unibus.daemon.serving import Parts, serve
from unibus.daemon.tls.certificates import NodeCertificates
from unibus.errors import BusUnavailable, JustRestored, StartRefused, StorageUnavailable
from unibus.http.auth import check_open
from unibus.http.metrics import Metrics
from unibus.http.routes.health import health, unready
from unibus.model.health import (
    Health,
    StoreStatus,
)
from unibus.model.records import DIRECTORY
from unibus.services.abandoned import Abandoned
from unibus.services.audit import Audit
from unibus.services.backups import Backups
from unibus.services.blobs import Blobs
from unibus.services.books import Books
from unibus.services.claims import Claims
from unibus.services.following import Followed, Following
from unibus.services.gate import Gate
from unibus.services.membership import Membership
from unibus.services.moving import Moving
from unibus.services.nodes import Nodes
from unibus.services.reading import Reading
from unibus.services.restores import floor
from unibus.services.upkeep import (
    drop_old_messages,
    measure,
    repeat,
    sweep,
    sweep_parts,
    watch_loop,
)
from unibus.store.damage import DAMAGE_FILE, DamageTracker
from unibus.store.port import Store
from unibus.tasks import end_tasks

if TYPE_CHECKING:
    from nats.aio.client import Client

    from unibus.store.kv.engine import KvStore

log = structlog.get_logger("unibus.node")

DRAINING = 1.5
"""Seconds that a node of a cluster serves on after it was told to end: each second it gives the others a sign."""


class Node:
    """A running node while entered. Raises StartRefused when it cannot start."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._stack = AsyncExitStack()
        self._tasks: list[asyncio.Task[None]] = []
        self._joining = Joining(options, log)
        self._started = time.monotonic()
        self._bus_begun = asyncio.Event()
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Done with an exception when a part that must not end has ended; the process should then end too."""

    async def __aenter__(self) -> Self:
        options = self._options
        for warning in options.cluster.warnings if options.cluster is not None else ():
            log.warning(warning)
        async with AsyncExitStack() as stack:
            self._certificates = NodeCertificates(
                options.tls, options.cluster.tls if options.cluster else None, stack, log
            )
            self.data_dir = stack.enter_context(DataDir(options.data_dir))
            self._damage = DamageTracker(options.data_dir / DAMAGE_FILE)
            self._engine = await open_engine(
                options,
                stack,
                log,
                dial=self._dial,
                beat=self._joining.beat,
                durable=self._bus_is_durable,
                full=lambda: self.bus.closed,
                damage=self._damage,
            )
            self._joining.kv = self._engine.kv
            self.store: Store = self._engine.store
            self.books = Books(self.store, self._damage)
            self._claims = Claims(self.store, self.books, self._joining.check_clock, alone=options.cluster is None)
            self.audit = Audit(self.store, options.node_name, time.time, self._damage)
            stack.push_async_callback(self.audit.close)
            gate = Gate(self.books, self.store)
            self.metrics = Metrics()
            self._followed = Followed(self.store)
            self.blobs = Blobs(
                *(self.books, gate, self._engine.blobs, self.audit, time.time, options.blobs),
                shared=options.cluster is not None,
            )
            if self._engine.kv is None:
                try:
                    await self._take_up_first()
                except StorageUnavailable as error:
                    raise StartRefused(error.message) from error
            trail = BusTrail(self.audit, self.metrics, self.books, options.bus_auth)
            self.bus = BusPlane(
                bus_options(options, self._certificates),
                gate,
                log,
                decided=trail.decided,
                undelivered=trail.undelivered,
                scaled=trail.scaled,
                current=self.store.current,
                cut_off=trail.cut_off,
                peers=self._peers(),
            )
            self.abandoned = Abandoned(
                *(self.books, gate, self.store, self.blobs, self.bus, self.audit, time.time),
                grace=options.abandoned_seconds,
            )
            self.metrics.track(self.books.directory, self.bus.status)
            self._bus_begun.set()
            await self.bus.start()
            stack.push_async_callback(self.bus.stop)
            self.bus.failed.add_done_callback(self._part_failed)
            membership = Membership(
                self.books,
                self.store,
                self.bus,
                time.time,
                audit=self.audit,
                bootstrap=self._bootstrap,
                founded=self.data_dir.spend_token,
            )
            stack.push_async_callback(membership.close)
            backups = Backups(
                damage=self._damage,
                books=self.books,
                gate=gate,
                store=self.store,
                blobs=self._engine.blobs,
                messages=self.bus,
                audit=self.audit,
                clock=time.time,
                node=options.node_name,
                work=options.data_dir / BACKUP,
            )
            moving = Moving(
                books=self.books,
                store=self.store,
                blobs=self._engine.blobs,
                messages=self.bus,
                audit=self.audit,
                bootstrap=self._bootstrap,
                clock=time.time,
                work=options.data_dir / MOVING,
                shared=self._engine.kv is not None,
            )
            stack.push_async_callback(lambda: end_tasks(*self._tasks))  # also of those that are still to come
            parts = Parts(
                options=options,
                books=self.books,
                claims=self._claims,
                gate=gate,
                reading=Reading(self.books, self.store, gate),
                membership=membership,
                blobs=self.blobs,
                abandoned=self.abandoned,
                backups=backups,
                moving=moving,
                cluster=self._nodes(gate),
                audit=self.audit,
                metrics=self.metrics,
                look=self.health,
                hindrances=self.hindrances,
                nats=lambda: nats_place(options, self.bus),
                nodes=self._joining.urls,
                draining=lambda: self._joining.draining,
                certificates=self._certificates.served,
                log=log,
            )
            self.http_port = await serve(parts, stack)
            await self._certificates.look(self._options.http_host, self.http_port)
            self._begin_upkeep()
            if self._engine.kv is not None:
                self._begin_joining(self._engine.kv)
            self._stack = stack.pop_all()
        return self

    async def _dial(self) -> "Client":
        await self._bus_begun.wait()  # the store is opened first, and asks at once
        try:
            return await self.bus.core_dial()
        except BusUnavailable as error:
            raise StorageUnavailable(error.message) from error

    async def _bus_is_durable(self) -> bool:
        return self.bus.status().durable

    async def _take_up_first(self) -> None:
        await self._take_up()
        for key in filter(self.books.directory.active, self._options.nats_operators):
            # An identity key must never log in to NATS, and this login would outlive the user's revocation.
            raise StartRefused(f"--nats-operator {key} is a user of this bus: give the operator a key of its own")

    async def _take_up(self) -> None:
        """Read what the store has. Users are let in as soon as the books are loaded, so those come last."""
        self.books.restored = await floor(self.store)
        await self.blobs.recount()
        await self.books.load()
        if self.founded:
            self.data_dir.spend_token()
        else:
            self.data_dir.bootstrap_token()

    def _nodes(self, gate: Gate) -> Nodes:
        kv = self._engine.kv

        def known() -> dict[str, bool]:
            return {heard.name: heard.alive for heard in self._joining.heard()}

        async def forget(name: str) -> None:
            if kv is not None:
                await kv.forget_node(name)

        return Nodes(gate, self.audit, self.bus if self._options.cluster is not None else None, known, forget)

    def _peers(self) -> Peers | None:
        if self._engine.kv is None:
            return None
        return Peers(self._options.node_name, self._joining.alive, self._followed.until, log)

    def _begin_joining(self, kv: "KvStore") -> None:
        following = Following(self.books, self.bus, self._take_up, self._followed)
        kv.heard(following.heard)
        kv.heard(self._heard)
        self.own(following.run(), "following")
        # What other nodes store and delete counts, too: quotas are the bus's.
        self.own(repeat(self.blobs.recount, "blobs not counted"), "blobs count")
        parts = sweep_parts(self._claims, kv.sweep_parts, time.time, self.books.check_current)
        self.own(parts, "parts upkeep")
        if self._engine.link is not None:
            self.own(self._engine.link.run(), "blob link")
        joining = asyncio.create_task(self._joining.join(kv, self._take_up_first), name="joining")
        self._tasks.append(joining)
        joining.add_done_callback(self._joining_ended)

    def _joining_ended(self, joining: "asyncio.Task[None]") -> None:
        if joining.cancelled() or joining.exception() is not None:
            self._part_failed(joining)
        elif not self.founded:
            log.info("this bus has no users yet", token=str(self.data_dir.token_path))

    def _heard(self, name: str, _position: int, _value: bytes) -> None:
        """Another node may found the bus; this one's token is then good for nothing, and goes."""
        if name == DIRECTORY and not self.books.moving:
            self.data_dir.spend_token()

    def _begin_upkeep(self) -> None:
        held, ready = self.metrics.totals, self.books.check_current
        for name, work in {
            "data directory watch": self.data_dir.watch(),
            "loop watch": watch_loop(self.metrics.loop_lag.set),
            "measure": measure(self.store, self.blobs, lambda name, value: held[name].set(value)),
            "claims upkeep": repeat(lambda: self.store.forget_claims(int(time.time())), "expired nonces not dropped"),
            "audit upkeep": repeat(self._end_trail, "the audit trail still ends when the clock was ahead"),
            "blobs upkeep": sweep(self._claims, "blobs", self.blobs.sweep, time.time, ready),
            "abandoned upkeep": sweep(self._claims, "abandoned", self.abandoned.sweep, time.time, ready),
            "retention upkeep": drop_old_messages(self.store, self._claims, self.bus, time.time, ready),
        }.items():
            self.own(work, name)

    async def _end_trail(self) -> None:
        """See `Audit.end_now`. A node alone has no clock to compare its own with, and notes each backup itself."""
        if self._options.cluster is not None and self._joining.clock_right():
            await self.audit.end_now()

    async def __aexit__(self, *_: object) -> None:
        try:
            await self._drain()
        finally:
            await self._stack.aclose()
        if not self.failed.done():
            self.failed.cancel()

    @property
    def founded(self) -> bool:
        """Whether the bus has its first admin, and is all here."""
        return self.books.directory.bus is not None and not self.books.moving

    def _bootstrap(self) -> str | None:
        return None if self.founded else self.data_dir.bootstrap_token()

    def own(self, work: Coroutine[object, object, None], name: str) -> None:
        """Do `work` for as long as this node runs. That it ends by itself is a failure of the node."""
        task = asyncio.create_task(work, name=name)
        self._tasks.append(task)
        task.add_done_callback(self._part_failed)

    async def renew_certificate(self) -> None:
        """Take up certificates that were renewed on disk; connections and routes stay. What fails is logged."""
        await self._certificates.renew(self._options.http_host, self.http_port, self.bus.renew_certificate)

    async def _drain(self) -> None:
        """Tell everybody that this node is about to end, and serve on until they have heard it.

        `/healthz` says so, the other nodes name it no more, and answers end the connections that they come on.
        """
        if self._options.cluster is not None and not self.failed.done():
            self._joining.draining = True
            await asyncio.sleep(DRAINING)

    async def health(self) -> Health:
        """What `/healthz` shows."""
        try:
            store = await self.store.posture()
        except StorageUnavailable as error:
            store = StoreStatus(engine=self._options.store, reasons=[error.message])
        return health(
            node=self._options.node_name,
            version=__version__,
            uptime=time.monotonic() - self._started,
            founded=self.founded,
            store=store,
            bus=self.bus.status(),
            tls=self._certificates.status(),
            nodes=self._joining.status(),
            route_trouble=self._certificates.route_trouble,
            damage=self._damage.summary,
            closed=_refusal(self.books.check_moved) or _refusal(self._check_open),
            now=time.time(),
        )

    def hindrances(self) -> list[str]:
        """What `/readyz` shows: why no client should be sent here now."""
        return unready(
            records=_refusal(self.books.check_current),
            bus=self.bus.status(),
            joined=self._engine.kv is None or self._joining.joined,
            draining=self._joining.draining,
            clock=_refusal(self._joining.check_clock),
            closed=_refusal(self._check_open),
        )

    def _check_open(self) -> None:
        check_open(self.books.floor, time.time())

    def _part_failed(self, part: "asyncio.Future[None]") -> None:
        if part.cancelled() or self.failed.done():
            return
        error = part.exception()
        self.failed.set_exception(error if error is not None else RuntimeError("a part of the node ended"))


def _refusal(check: Callable[[], None]) -> str | None:
    """Why `check` refuses, None if it does not."""
    try:
        check()
    except (StorageUnavailable, JustRestored) as error:
        return error.message
    return None
