"""The data plane: keeps nats-server running, and carries out what the services ask of the bus.

It composes the rest of this package. Must never hide a failure of its own: `failed` is done once it can no longer keep
the server running.
"""

import asyncio
import contextlib
import os
import random as chance
import re
import time
from collections.abc import Callable, Collection, Mapping, Set
from pathlib import Path

from nats.aio.client import Client
from structlog.typing import FilteringBoundLogger

from unibus.bus.connected.quota import EXCEEDED
from unibus.bus.keys import BusKeys
from unibus.bus.life import Life, Surroundings
from unibus.bus.messages import importing, retention, snapshot, stream
from unibus.bus.messages.loss import Marker, describe_unreadable
from unibus.bus.messages.reserve import TAKEN
from unibus.bus.nodes import scaling
from unibus.bus.nodes.peers import Peers
from unibus.bus.options import BusOptions
from unibus.bus.scrub.scrubber import Scrubber
from unibus.bus.server.backoff import Backoff
from unibus.bus.server.embedded import Embedded
from unibus.bus.server.port import Server
from unibus.bus.server.temporary import trial_restore
from unibus.errors import BusUnavailable, RuleBroken, StartRefused, UnibusError
from unibus.model.health import (
    BrokerStatus,
)
from unibus.model.records import Record
from unibus.model.replicas import ReplicaStatus
from unibus.services.ports import BusPolicy, Decided, Scaled, StreamState, Taken, Undelivered
from unibus.tasks import end_tasks

OTHER_CONFIGURATION = "nats-server runs with another configuration than the daemon made: restart the daemon"
GIVE_UP_AFTER = 5
"""Failed attempts to start an unsuitable program, after which the daemon ends: an upgrade is finished by then."""
_LIFE_ENDS_WITHIN = 60.0  # seconds, generously: its members leave first, then its process


async def _unheard(_operator: str, _host: str, _stream: str, _replicas: int) -> None:
    """Ignores that an operator changes the number of replicas."""


class BusPlane:
    """Implements `services.ports.BusEffects`. Call `start` once, and then `stop` once."""

    def __init__(
        self,
        options: BusOptions,
        policy: BusPolicy,
        log: FilteringBoundLogger,
        *,
        clock: Callable[[], float] = time.time,
        random: Callable[[int], bytes] = os.urandom,
        decided: Decided = lambda _user, _host, _error: None,
        undelivered: Undelivered = lambda _user, _room, _error: None,
        scaled: Scaled = _unheard,
        monotonic: Callable[[], float] = time.monotonic,
        current: Callable[[], str | None] = lambda: None,
        cut_off: Callable[[str, UnibusError], None] = lambda _user, _error: None,
        peers: Peers | None = None,
    ) -> None:
        self._options = options
        self._log = log
        self._monotonic = monotonic
        self._peers = peers
        self._life: Life | None = None
        self._keeper: asyncio.Task[None] | None = None
        self._reason = "not started"
        self._restarts = 0
        external = options.external
        keys = external.keys if external else BusKeys.generate(random)
        self._server: Server
        if external:
            from unibus.bus.external.server import (
                ExternalServer,  # here: a node with a server of its own is smaller without
            )

            self._server = ExternalServer(options, external, log, clock=clock, random=random)
        else:
            self._server = Embedded(options, keys, log)
        self._marker = Marker(options.data_dir, log, shared=options.cluster is not None)
        self._around = Surroundings(
            options=options,
            server=self._server,
            keys=keys,
            marker=self._marker,
            policy=policy,
            clock=clock,
            random=random,
            log=log,
            decided=decided,
            undelivered=undelivered,
            scaled=scaled,
            monotonic=monotonic,
            current=current,
            cut_off=cut_off,
            peers=peers,
        )
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Done, with an exception, when the bus can no longer keep its server running. The daemon should end then."""

    async def start(self) -> None:
        """Start nats-server and return when it serves. Raises StartRefused, naming what to change."""
        await self._server.prepare()
        try:
            first = await self._begin()
        except BusUnavailable as error:
            raise StartRefused(f"the bus cannot start: {error.message}") from error
        version = first.posture.version if first.posture else None
        self._log.info("bus ready", version=version, port=self._server.port, auth=self._options.mode.value)
        self._keeper = asyncio.create_task(self._keep_alive(first), name="nats-server keeper")
        self._keeper.add_done_callback(self._keeper_ended)

    async def stop(self) -> None:
        """End nats-server; it is gone when this returns."""
        await end_tasks(self._keeper, again=_LIFE_ENDS_WITHIN)
        if self._life is not None:
            await self._life.end()
            self._life = None
        if not self.failed.done():
            self.failed.cancel()
        self._reason = "stopped"

    @property
    def client_port(self) -> int:
        """The port members connect to; the same through all restarts of the server."""
        return self._server.port

    @property
    def private(self) -> bool:
        """See `BusOptions.private`."""
        return self._options.private

    @property
    def websocket_port(self) -> int | None:
        """The port of the WebSocket listener, None if there is none."""
        return self._server.ws_port if self._options.ws_host is not None else None

    async def renew_certificate(self) -> None:
        """Take up a changed certificate file without dropping a connection. Raises BusUnavailable if that failed."""
        if self._life is not None and self._options.descriptors:
            await self._life.renew()

    def status(self) -> BrokerStatus:
        """The bus's part of `/healthz`: what is read back from the server, or why there is nothing to read."""
        life = self._life
        posture = life.posture if life is not None and not self._reason else None
        reason = self._reason or (life.hindrance if life is not None else "")
        configured = life is not None and life.configured
        scrubber = life.scrubber if life is not None and posture is not None else None
        return BrokerStatus(
            kind=self._server.kind,
            up=posture is not None,
            ready=posture is not None and not reason,
            reason=self._shown(reason),
            reasons=[
                *([] if configured or posture is None else [OTHER_CONFIGURATION]),
                *([refused] if reason and (refused := self._server.refused()) else []),
                *([short] if (short := self._server.shortage()) else []),
                *(scrubber.problems if scrubber and not reason else []),
                *([TAKEN] if self.closed else []),
                *([EXCEEDED] if life is not None and life.quota is not None and life.quota.exceeded else []),
            ],
            auth=self._options.mode.value if configured else "unknown",
            operator=bool(self._options.operators),
            restarts=self._restarts,
            version=posture.version if posture else None,
            listen=posture.listen if posture else None,
            jetstream=posture is not None and posture.jetstream,
            durable=posture is not None and posture.durable,
            sync_interval=posture.sync_interval if posture else None,
            stored_bytes=posture.stored if posture else None,
            max_bytes=posture.most_stored if posture else None,
            reserve=life is not None and life.reserve is not None,
            tls=posture is not None and posture.tls,
            tls_not_after=posture.tls_until if posture else None,
            websocket=posture.websocket if posture else None,
            cluster=life.cluster.view if life is not None and life.cluster is not None else None,
            connections=life.connections if life else 0,
            replicas=scrubber.replicas if scrubber else [],
            data_loss=self._shown(self._marker.loss),
            consumers=len(life.deliveries) if life and life.deliveries else 0,
        )

    def _shown(self, words: str | None) -> str | None:
        """`words`, without paths of this machine: anybody may ask for the status."""
        # Only as a path prefix: the directory may be called "bus" or ".".
        prefix = rf"(?<![\w.]){re.escape(str(self._options.data_dir))}(?=/)"
        return re.sub(prefix, "the data directory", words) if words else None

    @property
    def closed(self) -> bool:
        """Whether messages and blobs have taken all room but what is kept for records."""
        return self._life is not None and self._life.reserve is not None and self._life.reserve.closed

    async def core_dial(self) -> Client:
        """A new connection to this node's server in the account of JetStream, for the caller to close.

        It does not reconnect, and breaks when the server goes. Raises BusUnavailable.
        """
        return await self._alive().dial()

    async def announce(self, users: Set[str], record: Record, sealed: Mapping[str, bytes]) -> None:
        """Tell `users` that `record` was appended, with the keys that are `sealed` to them."""
        if self._life is not None:
            await self._life.announce(users, record, sealed)

    async def withdraw(self, user: str, room: str) -> None:
        """Take `room` from `user`; nothing of it is delivered or taken when this returns."""
        if self._life is not None:
            await self._life.cut(user, room)

    async def took_effect(self, log: str, position: int, taken: Collection[Taken]) -> None:
        """See `services.ports.BusEffects`. A node alone has nobody to ask."""
        if self._peers is not None:
            await self._peers.took_effect(log, position, taken)

    async def retain(self, room: str, seconds: int | None, size: int | None) -> None:
        """Drop what the room no longer keeps; what fails is logged, and comes round again."""
        if self._life is None:
            return
        try:
            await self._life.retain(room, seconds, size)
        except BusUnavailable as error:
            self._log.warning("a room's old messages were not dropped", room=room, reason=error.message)

    async def keep_on(self, replicas: int) -> None:
        """See `services.ports.ClusterPlace`."""
        await scaling.keep_on(self._alive().reachable(), self._options.node, replicas)

    async def give_up(self, node: str) -> None:
        """See `services.ports.ClusterPlace`."""
        for replica in self.status().replicas:
            if replica.damaged and replica.node != node:
                raise RuleBroken(f"cannot remove {node}, which may hold the only intact copy, while {replica}")
        await scaling.give_up(self._alive().reachable(), node)

    async def drop(self, room: str) -> int:
        """See `services.ports.MessageDrop`."""
        links = self._alive().serving()
        async with self._marker.dropping():
            return await retention.drop(links, room)

    async def snapshot(self, path: Path) -> StreamState:
        """See `services.ports.MessageCopies`."""
        return await snapshot.save(self._alive().reachable(), path)

    async def verify_replicas(self) -> list[ReplicaStatus]:
        """See `services.ports.VerifiableMessages`."""
        return await self._scrubber().verify()

    def verified_leaders(self, *, allow_message_loss: bool) -> contextlib.AbstractAsyncContextManager[None]:
        """See `services.ports.VerifiableMessages`."""
        return self._scrubber().verified_leaders(allow_message_loss=allow_message_loss)

    async def check_snapshot(self, path: Path, state: StreamState) -> str | None:
        """See `services.ports.VerifiableMessages`."""
        links = self._alive().reachable()
        current = await stream.state(links)
        await self._marker.note(links)
        restored = await trial_restore(path, state, self._options.binary)
        return self._shown(self._marker.loss) or describe_unreadable(state, current, restored)

    async def holds(self, state: StreamState) -> bool:
        """See `services.ports.MessagesPlace`."""
        return await importing.holds(self._alive().serving(), state)

    async def take_in(self, path: Path, state: StreamState) -> None:
        """See `services.ports.MessagesPlace`."""
        await self._alive().take_in(path, state)

    async def cut(self, user: str) -> None:
        """Cut `user` off; none of its connections and deliveries is alive when this returns."""
        if self._life is not None:
            await self._life.cut(user)

    def _scrubber(self) -> Scrubber:
        if (scrubber := self._alive().scrubber) is None:
            raise BusUnavailable("nats-server is not ready: try again")
        return scrubber

    def _alive(self) -> Life:
        """The `Life` of the running server. Raises BusUnavailable without one."""
        if self._life is None:
            raise BusUnavailable(f"nats-server is not there: {self._reason}")
        return self._life

    async def _begin(self) -> Life:
        self._life = life = Life(self._around)
        try:
            await life.begin()
        except BaseException:
            self._life = None
            await life.end()
            raise
        self._reason = ""
        return life

    async def _keep_alive(self, life: Life | None) -> None:
        """Start the server again whenever it ends, with growing pauses if it does not run for long."""
        backoff = Backoff()
        began = time.monotonic()
        while True:
            if life is not None:
                self._reason = await asyncio.shield(life.over)
                self._log.error("nats-server is down", reason=self._reason)
                await life.end()
                if life.refusal is not None:
                    raise life.refusal
            backoff = backoff.after(time.monotonic() - began)
            await asyncio.sleep(backoff.wait(chance.random()))  # noqa: S311 - no secret
            began = time.monotonic()
            self._restarts += 1
            try:
                life = await self._begin()
                self._log.info("nats-server is back", restarts=self._restarts)
            except (BusUnavailable, StartRefused) as error:
                if isinstance(error, StartRefused) and backoff.failures >= GIVE_UP_AFTER:
                    raise
                life = None
                self._reason = error.message
                self._log.error("nats-server does not come back", reason=error.message)

    def _keeper_ended(self, keeper: asyncio.Task[None]) -> None:
        with contextlib.suppress(asyncio.InvalidStateError):
            if not keeper.cancelled() and (error := keeper.exception()) is not None:
                self._reason = "the bus itself failed: restart the daemon"
                self.failed.set_exception(error)
