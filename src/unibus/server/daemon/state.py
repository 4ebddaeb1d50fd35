"""A node's stored state: its data directory, its stores, and the services that depend only on those."""

import time
from contextlib import AsyncExitStack

from structlog.typing import FilteringBoundLogger

from unibus.errors import StartupError, StorageUnavailableError
from unibus.server.backup.restore_log import floor
from unibus.server.broker.deferred import DeferredBroker
from unibus.server.daemon.cluster_join import Joining
from unibus.server.daemon.config.options import Options
from unibus.server.daemon.engines import Engine, open_engine
from unibus.server.data_dir import DataDir
from unibus.server.services.audit import Audit
from unibus.server.services.authorizer import Authorizer
from unibus.server.services.blobs import Blobs
from unibus.server.services.claims import Claims
from unibus.server.services.follower import Followed
from unibus.server.services.state_cache import StateCache
from unibus.server.store.damage import DAMAGE_FILE, DamageTracker


class NodeState:
    """The open stores and the services built directly on them. Create it with `open_state`."""

    def __init__(
        self, options: Options, data_dir: DataDir, engine: Engine, damage: DamageTracker, joining: Joining
    ) -> None:
        clustered = options.cluster is not None
        self.options = options
        self.data_dir = data_dir
        self.engine = engine
        self.damage = damage
        self.joining = joining
        self.store = engine.store
        self.books = StateCache(self.store, damage)
        self.claims = Claims(self.store, self.books, joining.check_clock, alone=not clustered)
        self.audit = Audit(self.store, options.node_name, time.time, damage)
        self.gate = Authorizer(self.books, self.store)
        self.followed = Followed(self.store)
        self.blobs = Blobs(self.books, self.gate, engine.blobs, self.audit, time.time, options.blobs, shared=clustered)

    @property
    def founded(self) -> bool:
        """Whether the bus has its first admin and no migration is in progress."""
        return self.books.directory.bus is not None and not self.books.moving

    def bootstrap_token(self) -> str | None:
        """Return the token that authorizes creating the bus, or None once the bus exists."""
        return None if self.founded else self.data_dir.bootstrap_token()

    async def load(self) -> None:
        """Load the state at startup and check the options against it.

        Raises:
            StartupError: An operator key belongs to a user.
            StorageUnavailableError: The store cannot be read.
        """
        await self.reload()
        for key in filter(self.books.directory.active, self.options.nats_operators):
            # An identity key must never log in to NATS, and this login would outlive the user's revocation.
            raise StartupError(f"--nats-operator {key} is a user of this bus: give the operator a key of its own")

    async def reload(self) -> None:
        """Reload from the store. The cache comes last, because users can log in as soon as it is loaded."""
        self.books.restored = await floor(self.store)
        await self.blobs.recount()
        await self.books.load()
        if self.founded:
            self.data_dir.spend_token()
        else:
            self.data_dir.bootstrap_token()


async def open_state(
    options: Options, broker: DeferredBroker, stack: AsyncExitStack, log: FilteringBoundLogger
) -> NodeState:
    """Lock the data directory and open the stores, until `stack` closes.

    SQLite state is loaded here. KV state needs the broker, and is loaded when the node joins its cluster.

    Raises:
        StartupError: The data directory or a store cannot be used.
    """
    data_dir = stack.enter_context(DataDir(options.data_dir))
    damage = DamageTracker(options.data_dir / DAMAGE_FILE)
    joining = Joining(options, log)
    engine = await open_engine(
        options,
        stack,
        log,
        dial=broker.dial,
        beat=joining.beat,
        durable=broker.is_durable,
        full=broker.is_full,
        damage=damage,
    )
    joining.kv = engine.kv
    state = NodeState(options, data_dir, engine, damage, joining)
    stack.push_async_callback(state.audit.close)
    if engine.kv is None:
        try:
            await state.load()
        except StorageUnavailableError as error:
            raise StartupError(error.message) from error
    return state
