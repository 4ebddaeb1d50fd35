"""The components that all rooms of one client share: identity, verified logs, keys and connections."""

from collections import defaultdict, deque
from collections.abc import Mapping

from yarl import URL

from unibus.client._http.api import ControlApi
from unibus.client._logs.changes import LogWriter
from unibus.client._logs.follower import LogFollower, RoomListener
from unibus.client._logs.keyring import Keyring
from unibus.client._logs.naming import RoomResolver
from unibus.client._logs.replica import LogReplica
from unibus.client._logs.room_log import RoomLog
from unibus.client._nats.dialer import BrokerLocator
from unibus.client._nats.manager import ConnectionManager, RoomAccess
from unibus.client._state.flusher import StateFlusher
from unibus.client._state.trust_store import TrustStore
from unibus.crypto.identity import IdentityKeys
from unibus.model.directory import Directory


class ClientContext:
    """Creates and connects the shared components.

    `replica` must already have synced the directory. `rooms` is a live view of the open rooms.
    """

    def __init__(
        self,
        api: ControlApi,
        identity: IdentityKeys,
        trust_store: TrustStore,
        replica: LogReplica,
        rooms: Mapping[str, RoomListener],
        *,
        allow_plaintext_nats: bool,
    ) -> None:
        self.bus_id = replica.bus
        self.user = replica.user
        self.trust_store = trust_store
        api.nodes.on_demote = self._on_node_demoted
        self.identity = identity
        self.api = api
        self.finished_deliveries: deque[str] = deque(maxlen=1000)
        """Tokens of deliveries that have ended. Each new delivery asks the node to replace one of them, which would
        otherwise count against the user's limit until it expires after a minute.
        """
        self.logged_losses: defaultdict[str, set[int]] = defaultdict(set)
        """By room, the losses of the whole bus that were logged, so that further reads do not log them again."""
        self.replica = replica
        self.keyring = Keyring(api, identity, self.replica)
        self.flusher = StateFlusher(trust_store)
        self.writer = LogWriter(api, identity, self.replica, self.keyring)
        self.resolver = RoomResolver(api, self.replica, trust_store)
        self.follower = LogFollower(self.replica, self.keyring, self.writer, rooms)
        self.access = RoomAccess(api, replica)
        self._locator = BrokerLocator(api, self.follower, self.flusher, allow_plaintext=allow_plaintext_nats)
        login = identity.nats_login(replica.bus, replica.user)
        self.connections = ConnectionManager(login, self._locator, self.access, self.follower)

    @property
    def directory(self) -> Directory:
        """The verified directory."""
        return self.replica.directory

    async def recent_directory(self) -> Directory:
        """Sync the directory at the start of a call; see `LogReplica.max_age`."""
        return await self.replica.sync_directory(since=self.replica.recent)

    def connect_early(self, name: str) -> None:
        """Log in to NATS while a known room is being opened, and do not fetch the logs again afterwards.

        A removal between the fetch and the login goes unnoticed. The caller may therefore send only one message, which
        must have existed before the client was created, and so before any unnoticed removal.
        """
        store = self.trust_store
        self.access.early_rooms = {room for room in store.joined_rooms() if name in {room, store.get_room_name(room)}}
        for room in self.access.early_rooms:
            self.connections.add_room(room)
            self.connections.start()

    def room_log(self, room_id: str) -> RoomLog:
        """Return the log of a room that has been synced at least once."""
        return RoomLog(room_id, self.replica, self.keyring, self.writer)

    async def disconnect(self) -> None:
        """Close the NATS and HTTP connections, so that everything waiting on them fails."""
        await self.connections.close()
        await self.follower.close()
        await self.api.close()

    def _on_node_demoted(self, node: URL) -> None:
        if node == self._locator.node:
            self.connections.probe_connection()  # if the node's HTTP API failed, nats-server may have failed too
