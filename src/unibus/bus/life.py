"""One run of nats-server, from its start to its end, and everything that depends on it.

A server that no longer obeys its daemon must not serve on, because removed members could still be connected. It is
killed if it is our own process; `bus.server.port.Server` hides whose it is.
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Mapping, Set
from dataclasses import dataclass
from pathlib import Path

import nats.errors
from nats.aio.client import Client
from structlog.typing import FilteringBoundLogger

from unibus.bus.cluster import Seat
from unibus.bus.connected.announcements import announcements
from unibus.bus.connected.members import Members
from unibus.bus.connected.pace import watch_pace
from unibus.bus.connected.quota import Quota
from unibus.bus.connected.staleness import watch_staleness
from unibus.bus.delivering.deliveries import Deliveries
from unibus.bus.ingest.connections import IngestConnections
from unibus.bus.ingest.flow_control import forward_flow_control
from unibus.bus.ingest.service import IngestService
from unibus.bus.keys import BusKeys
from unibus.bus.links import Links, dial_core
from unibus.bus.login.authorizer import LoginAuthorizer
from unibus.bus.login.callout import Callout, CalloutCodec
from unibus.bus.login.login_log import LoginLog
from unibus.bus.login.operators import OperatorTools
from unibus.bus.login.warn_mode import watch_subscriptions
from unibus.bus.messages import importing, stream
from unibus.bus.messages.loss import Marker
from unibus.bus.messages.reserve import Reserve
from unibus.bus.messages.retention import Retention
from unibus.bus.nodes import cluster_watch
from unibus.bus.nodes.cluster_watch import ClusterWatch
from unibus.bus.nodes.peers import Peers
from unibus.bus.nodes.unique_name import ensure_unique_name
from unibus.bus.options import BusAuth, BusOptions
from unibus.bus.scrub.scrubber import Scrubber
from unibus.bus.server.port import Reached, Server
from unibus.bus.server.posture import Posture, read_posture
from unibus.errors import BusUnavailable, StartRefused, UnibusError
from unibus.model.records import Record
from unibus.model.subjects import events
from unibus.services.ports import BusPolicy, Decided, Scaled, StreamState, Undelivered
from unibus.tasks import end_tasks, settle

READY_WITHIN = 120.0
STOP_GRACE = 5.0
DRAIN_WITHIN = 2.0
CHECK_EVERY = 5.0
SILENT_FOR = 60.0
"""Seconds for which a server may be too busy to describe itself, for example while thousands log in. If it hangs, its
connections to the daemon break long before."""
_LAST_WORDS = 0.2
_LOADED = 0.05
_NOTE_WITHIN = 1.0


@dataclass(frozen=True, slots=True)
class Surroundings:
    """What all runs of the server have in common: options, keys, policy, clock (Unix seconds), and so on.

    `current` gives the reason why this node may not know the latest decisions, None if it does. `cut_off` is called
    with each user who is disconnected for asking too much, and the reason.
    """

    options: BusOptions
    server: Server
    keys: BusKeys
    marker: Marker
    policy: BusPolicy
    clock: Callable[[], float]
    random: Callable[[int], bytes]
    log: FilteringBoundLogger
    decided: Decided
    undelivered: Undelivered
    scaled: Scaled
    monotonic: Callable[[], float]
    current: Callable[[], str | None]
    cut_off: Callable[[str, UnibusError], None]
    peers: Peers | None


class Life:
    """`begin` starts it. `over` is done, with the reason, once it cannot continue; then call `end`."""

    def __init__(self, around: Surroundings) -> None:
        self._around = around
        self._server = around.server
        self._closing = contextlib.AsyncExitStack()
        self._links: Links | None = None
        self._ingest_connections: IngestConnections | None = None
        self.deliveries: Deliveries | None = None
        self._members: Members | None = None
        self._retention: Retention | None = None
        self.refusal: StartRefused | None = None
        self._name = ""
        self._reached: Reached | None = None
        self.posture: Posture | None = None
        self._digest: str | None = None
        self.cluster: ClusterWatch | None = None
        self.reserve: Reserve | None = None
        self.quota: Quota | None = None
        self.scrubber: Scrubber | None = None
        self._checking = asyncio.Lock()  # JetStream does not answer while the server takes its configuration in again
        self.over: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    async def begin(self) -> None:
        """Start the server and return when it serves. Raises BusUnavailable."""
        self._closing.push_async_callback(self._stop)
        await self._server.start(self._fail)
        await self._unless_over(self._serve())

    async def end(self) -> None:
        """Close everything. Our own server's process is gone when this returns.

        If the run is ended on purpose, members get a few seconds to move to another node first.
        """
        try:
            if self._links is not None and not self.over.done():
                if not self.hindrance:
                    await self._note_last(self._links)
                if self._members is not None and self.connections and await self._server.drain():
                    await self._members.wait_gone(DRAIN_WITHIN)
        finally:
            await self._closing.aclose()

    async def cut(self, user: str, room: str | None = None) -> None:
        """End all connections and deliveries of `user`, or those that have to do with `room`.

        They are gone when this returns, or the server did not obey and has been stopped.
        """
        if self._members is not None:  # else nobody was let in yet
            await self._members.cut(user, room)

    async def retain(self, room: str, seconds: int | None, size: int | None) -> None:
        """Drop what the room no longer keeps. Raises BusUnavailable."""
        self.serving()
        if self._retention is not None:
            await self._retention.retain(room, seconds, size, self._around.clock())

    async def take_in(self, path: Path, state: StreamState) -> None:
        """See `services.ports.MessagesPlace`."""
        async with self._checking:  # a stream that is just being made would pass for one that is lost
            await importing.take_in(self.serving(), self._around.options, path, state)

    def reachable(self) -> Links:
        """The links to the server, which may still lack a quorum. Raises BusUnavailable if there are none yet."""
        if self._links is None:
            raise BusUnavailable("nats-server is not ready: try again")
        return self._links

    def serving(self) -> Links:
        """The links to a server that can store messages and delete some. Raises BusUnavailable."""
        if self.hindrance:
            raise BusUnavailable(self.hindrance)
        return self.reachable()

    async def renew(self) -> None:
        """Make the server load its renewed certificate, and return when it shows it. Raises BusUnavailable."""
        if self._links is None:
            return  # the server that comes next reads the new one
        async with self._checking:
            await self._renew(self._links)

    async def _renew(self, links: Links) -> None:
        before = await read_posture(links, self._name)
        await self._unless_over(self._server.renew())
        self._reached = await self._server.reach()
        links.expect(self._reached.tls)
        if self._ingest_connections is not None:
            self._ingest_connections.set_tls(self._reached.tls)
        if self.cluster is not None:  # nobody but a peer is shown a route's certificate
            await self._unless_over(self._taken_in(links, before.loaded))
        self.posture = await read_posture(links, self._name)

    async def _taken_in(self, links: Links, before: str) -> None:
        while (await read_posture(links, self._name)).loaded == before:  # noqa: ASYNC110 - the server tells nobody
            await asyncio.sleep(_LOADED)

    @property
    def hindrance(self) -> str:
        """Why the bus cannot serve although its server runs; empty if it can."""
        return self.cluster.reason if self.cluster is not None else ""

    @property
    def connections(self) -> int:
        """How many connections members have."""
        return len(self._members.registry) if self._members is not None else 0

    @property
    def configured(self) -> bool:
        """Whether the server confirms that it runs with the configuration that the daemon made."""
        return self.posture is not None and self._digest in {None, self.posture.digest}

    async def dial(self) -> Client:
        """A new connection to the account CORE, for the caller to close. Raises BusUnavailable."""
        around, reached = self._around, self._reached
        if reached is None or self.over.done():
            raise BusUnavailable("nats-server is not ready: try again")
        return await dial_core(reached.address, around.keys, around.log, reached.tls)

    async def announce(self, users: Set[str], record: Record, sealed: Mapping[str, bytes]) -> None:
        """Announce `record` on the event subjects of `users`, if the server runs."""
        if self._links is None or self._members is None or self.over.done():
            return
        # Nobody is on a server of our own alone without having been asked about, and who comes later looks for news.
        options = self._around.options
        if options.private and options.cluster is None:
            users = self._members.registry.connected(users)
        with contextlib.suppress(nats.errors.Error):  # a broken link ends this life, and that is what is told
            for user, body in announcements(users, record, sealed, private=options.private):
                await self._links.core.publish(events(user), body)

    async def _serve(self) -> None:
        around = self._around
        options = around.options
        reached = await self._server.reach()
        self._name, self._reached = reached.name, reached
        links = await Links.connect(reached.address, around.keys, around.log, reached.tls, reached.advice)
        self._closing.push_async_callback(links.close)
        links.lost.add_done_callback(self._link_lost)
        self.posture = await read_posture(links, self._name)
        await self._server.vet(links)
        self._digest = await self._server.digest()
        seat = Seat(options.node, self.posture.server) if options.cluster is not None else None
        if seat is None:
            bounded = options.records or options.external is not None
            await stream.ensure(links, options.max_payload, bounded=bounded)
            await around.marker.begin(links)
            self._run(around.marker.follow(links), "high-water mark")
        self.scrubber = Scrubber(
            links, options, self._name, lambda: self.cluster.peers if self.cluster else (), around.log
        )
        self._run(self.scrubber.run(), "scrubber")
        self.deliveries = Deliveries(
            links, around.policy, options.mode, around.log, seat, around.undelivered, self.scrubber.check_readable
        )
        server, monotonic = self.posture.server, around.monotonic
        members = Members(links, server, self.deliveries, monotonic, self._lose_control, around.cut_off, around.log)
        self._ingest_connections = connections = IngestConnections(reached, around.keys, around.log)
        self._closing.push_async_callback(connections.close)
        connection = await connections.connect()
        await members.watch(around.keys.ingest.public)
        self._links, self._members = links, members
        self._retention = Retention(links, around.marker.dropping)
        self._closing.push_async_callback(self.deliveries.close)
        if options.cluster is not None:
            self.cluster = ClusterWatch(
                links, options, options.cluster, around.marker, around.log, self.deliveries.gone
            )
            self._closing.push_async_callback(self.cluster.close)
            self._run(ensure_unique_name(links, server, options.node), "node name check")
        await self.deliveries.start()
        if options.records:
            self.reserve = Reserve(links, self._name, lambda: self.cluster.peers if self.cluster else (), around.log)
            self._run(self.reserve.run(), "room for records")
        if options.operators:
            await OperatorTools(links, seat.node if seat else None, around.scaled, around.log).open()
        if options.mode is BusAuth.WARN:
            watching = watch_subscriptions(links, server, members.registry, around.policy, around.log)
            self._run(watching, "subscriptions watch")
        if options.mode is BusAuth.ENFORCE:
            self._run(
                watch_pace(links, server, members.registry, members.pace, members.keep_out, monotonic, self._memory),
                "pace",
            )
            most = self.posture.most_stored
            self.quota = Quota(links, most, around.policy, members, around.cut_off, around.clock, around.log)
            self._run(self.quota.run(), "quota")
            self._run(watch_staleness(members, around.current, monotonic, around.log), "standing")
        ingest = IngestService(
            connections,
            connection,
            links.core,
            options,
            around.policy,
            members,
            self.deliveries,
            self.quota,
            around.marker,
            around.log,
        )
        self._closing.push_async_callback(ingest.close)
        self._run(forward_flow_control(connection, links.core, options.cluster_node), "flow control")
        await ingest.start()
        if around.peers is not None:
            self._closing.push_async_callback(await around.peers.listen(links))
        await self._start_callout(links, server, members, self.deliveries, ingest)
        self._run(self._keep_checking(links), "nats-server check")

    async def _start_callout(
        self, links: Links, server: str, members: Members, deliveries: Deliveries, ingest: IngestService
    ) -> None:
        around = self._around
        options, monotonic = around.options, around.monotonic
        logins = LoginLog(around.log, around.decided, monotonic)
        authorizer = LoginAuthorizer(
            options,
            around.policy,
            members.registry,
            members.pace,
            logins,
            deliveries.lingers,
            ingest.prepare,
            monotonic,
        )
        codec = CalloutCodec(around.keys, server, self._server.lease, around.clock, around.random)
        callout = Callout(codec, authorizer, logins, monotonic)
        self._closing.push_async_callback(callout.close)
        await callout.start(links.auth, links.curve if options.cluster else None)

    def _memory(self) -> int:
        """The bytes that the server takes; 0 for an external one, which may have other work."""
        return self.posture.memory if self.posture is not None and self._around.options.external is None else 0

    def _run(self, check: Coroutine[object, object, None], name: str) -> None:
        """Run `check` until this run of the server is over. If it fails, the run is over."""
        task = asyncio.create_task(check, name=name)
        task.add_done_callback(self._check_ended)
        self._closing.push_async_callback(end_tasks, task)

    async def _unless_over(self, work: Coroutine[object, object, None]) -> None:
        """Wait for `work`, but give up when the run is over or after READY_WITHIN seconds."""
        task = asyncio.create_task(work, name="nats-server start")
        try:
            racing: list[asyncio.Future[None] | asyncio.Future[str]] = [task, self.over]
            await asyncio.wait(racing, timeout=READY_WITHIN, return_when=asyncio.FIRST_COMPLETED)
            if self.over.done():
                raise BusUnavailable(self.over.result())
            if not task.done():
                raise BusUnavailable(f"nats-server was not ready within {READY_WITHIN:.0f} s")
            task.result()
        except (nats.errors.Error, OSError) as error:  # its links have broken, of which `over` tells a moment later
            raise BusUnavailable(f"nats-server broke off while it started: {error}") from error
        finally:
            await end_tasks(task)

    async def _keep_checking(self, links: Links) -> None:
        """Check the server regularly. Raises when it has not answered for long: then it is as good as gone."""
        silent: float | None = None
        while True:
            if self.cluster is None:
                await asyncio.sleep(CHECK_EVERY)
            try:
                async with self._checking:
                    await self._look(links)
            except BusUnavailable as error:
                now = self._around.monotonic()
                silent = now if silent is None else silent  # not since the last look: an import may have put that off
                if not isinstance(error.__cause__, TimeoutError) or now - silent > SILENT_FOR:
                    raise
            else:
                silent = None
            if self._server.stuck():
                raise BusUnavailable("a write had failed, and it would store nothing more")
            if self.cluster is not None:
                await asyncio.sleep(cluster_watch.EVERY)

    async def _look(self, links: Links) -> None:
        self.posture = await read_posture(links, self._name)
        if self.cluster is None:
            await self._around.marker.note(links)
        else:
            await self.cluster.look(self.posture)

    def _check_ended(self, check: asyncio.Task[None]) -> None:
        if not check.cancelled() and (error := check.exception()) is not None:
            self.refusal = error if isinstance(error, StartRefused) else None
            self._fail(f"the check of nats-server failed: {error}")

    async def _lose_control(self, error: BusUnavailable) -> None:
        """Stop a server that does not obey: it may still serve somebody who was removed."""
        self._fail(f"a revocation did not get through: {error.message}")
        await self._server.subdue()

    def _link_lost(self, lost: asyncio.Future[str]) -> None:
        """When a server dies, its connections break first. Its exit, a moment later, is the better reason to report."""
        if not lost.cancelled():
            asyncio.get_running_loop().call_later(_LAST_WORDS, self._fail, lost.result())

    async def _note_last(self, links: Links) -> None:
        """Record how many messages there are at the end, if the server still answers."""
        with contextlib.suppress(BusUnavailable, TimeoutError):
            async with asyncio.timeout(_NOTE_WITHIN):
                await self._around.marker.note(links)

    async def _stop(self) -> None:
        """One that failed its daemon gets no time to serve on."""
        await self._server.stop(0.0 if self.over.done() else STOP_GRACE)

    def _fail(self, reason: str) -> None:
        settle(self.over, reason)
