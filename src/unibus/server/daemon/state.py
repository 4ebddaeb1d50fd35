"""A node's stored state: its data directory, its stores, and the services that depend only on those."""

import time
from contextlib import AsyncExitStack

from structlog.typing import FilteringBoundLogger

from unibus._errors import ConfigurationError, NodeOutdatedError, StartupError, StorageUnavailableError
from unibus.crypto.nkeys import DeviceId
from unibus.server.backup.restore_log import read_replay_cutoff
from unibus.server.broker.session.supervisor import NatsSupervisor
from unibus.server.daemon.cluster_join import PeerTracker
from unibus.server.daemon.config.options import Options
from unibus.server.daemon.stores import Stores, open_stores
from unibus.server.daemon.tls.node_ca import NodeCa
from unibus.server.data_dir import DataDir
from unibus.server.services.audit import AuditLog
from unibus.server.services.authorizer import Authorizer
from unibus.server.services.blobs import BlobService
from unibus.server.services.records.follower import RevocationTracker
from unibus.server.services.state.claims import ClaimService
from unibus.server.services.state.state_cache import StateCache, check_level
from unibus.server.store.damage import DAMAGE_FILE, DamageTracker


class NodeState:
    """The open stores and the services built directly on them. Create it with `open_state`."""

    def __init__(
        self, options: Options, data_dir: DataDir, stores: Stores, damage: DamageTracker, peers: PeerTracker
    ) -> None:
        clustered = options.cluster is not None
        self.options = options
        self.data_dir = data_dir
        self.stores = stores
        self.damage = damage
        self.peers = peers
        self.reserve = reserve = peers.reserve
        self.store = stores.store
        self.node_ca = NodeCa(options.data_dir, options.named_hosts, self.store) if options.tls_optional else None
        self.cache = StateCache(self.store, damage)
        self.claims = ClaimService(self.store, self.cache, peers.check_clock, standalone=not clustered, reserve=reserve)
        self.audit = AuditLog(self.store, options.node_name, time.time, damage, reserve)
        self.follower_progress = RevocationTracker(self.store)
        self.authorizer = Authorizer(self.cache, self.store, self.follower_progress.pending)
        self.blobs = BlobService(
            self.cache,
            self.authorizer,
            stores.blobs,
            self.audit,
            time.time,
            options.blobs,
            shared=clustered,
            reserve=reserve,
        )

    @property
    def initialized(self) -> bool:
        """Whether the bus has its first admin and no migration is in progress."""
        return self.cache.directory.bus is not None and not self.cache.migrating

    @property
    def unconfirmed_ca(self) -> str | None:
        """The digest of the node's own CA, while other machines refuse the CA because no admin has confirmed it."""
        if self.node_ca is None or not self.initialized or self.node_ca.digest == self.cache.directory.node_ca:
            return None
        return self.node_ca.digest

    def bootstrap_token(self) -> str | None:
        """Return the token that authorizes creating the bus, or None once the bus exists."""
        if self.initialized:
            return None
        return self.data_dir.bootstrap_token(self.node_ca.digest if self.node_ca else "")

    async def load(self) -> None:
        """Load the state at startup and check the options against it.

        Raises:
            StartupError: An operator key belongs to a user, or the directory's protocol level is too high.
            StorageUnavailableError: The store cannot be read.
        """
        await self.reload()
        try:
            check_level(self.cache.directory)
        except NodeOutdatedError as error:
            raise ConfigurationError(error.message) from error
        for key in self.options.nats_operators:
            # An identity key must never log in to NATS, and this login would outlive the device's revocation.
            if DeviceId(key) in self.cache.directory.devices:
                raise StartupError(f"--nats-operator {key} is a user of this bus: give the operator a key of its own")

    async def reload(self) -> None:
        """Reload from the store. The cache comes last, because users can log in as soon as it is loaded."""
        self.cache.restore_cutoff = await read_replay_cutoff(self.store)
        await self.blobs.recount()
        await self.cache.load()
        if self.initialized:
            self.data_dir.delete_token()
        else:
            self.bootstrap_token()


async def open_state(
    options: Options, data_dir: DataDir, supervisor: NatsSupervisor, stack: AsyncExitStack, log: FilteringBoundLogger
) -> NodeState:
    """Open the stores until `stack` closes.

    SQLite state is loaded here. KV state needs the broker, and is loaded when the node joins its cluster.

    Raises:
        StartupError: A store cannot be used.
    """
    damage = DamageTracker(options.data_dir / DAMAGE_FILE)
    peers = PeerTracker(options, log)
    stores = await open_stores(options, supervisor, peers, damage, stack, log)
    peers.kv = stores.kv
    state = NodeState(options, data_dir, stores, damage, peers)
    stack.push_async_callback(state.audit.close)
    if stores.kv is None:
        try:
            await state.load()
        except StorageUnavailableError as error:
            raise StartupError(error.message) from error
    return state
