"""The components that all rooms of one client share: identity, verified logs, keys and connections."""

import ssl
from collections.abc import Mapping

from yarl import URL

from unibus.client._http.api import ControlApi
from unibus.client._http.tls import make_context
from unibus.client._logs.changes import LogWriter
from unibus.client._logs.follower import Following, RoomListener
from unibus.client._logs.keyring import Keyring
from unibus.client._logs.naming import RoomResolver
from unibus.client._logs.replica import Replica
from unibus.client._logs.room_log import RoomLog
from unibus.client._nats.manager import ConnectionManager
from unibus.client._state.flusher import StateFlusher
from unibus.client._state.trust_store import TrustStore
from unibus.crypto.identity import Identity
from unibus.errors import TlsDowngradedError
from unibus.model.addresses import host_port
from unibus.model.directory import Directory
from unibus.model.records import DIRECTORY


class ClientContext:
    """Creates and connects the shared components. `rooms` is a live view of the open rooms, by id."""

    def __init__(
        self,
        api: ControlApi,
        identity: Identity,
        memory: TrustStore,
        bus: str,
        rooms: Mapping[str, RoomListener],
        *,
        allow_plaintext_nats: bool,
    ) -> None:
        self.bus_id = bus
        self.user = identity.user
        self._allow_plaintext_nats = allow_plaintext_nats
        self._linked_by = api.nodes.current
        api.nodes.on_leave = self._left
        self.identity = identity
        self.api = api
        self.replica = Replica(api, memory, bus, identity.user)
        self.keyring = Keyring(api, identity, self.replica)
        self.keeper = StateFlusher(memory)
        self.writer = LogWriter(api, identity, self.replica, self.keyring)
        self.resolver = RoomResolver(api, self.replica, memory)
        self.following = Following(self.replica, self.keyring, rooms)
        self.link = ConnectionManager(
            identity.nats_login(bus),
            locate=self._locate,
            allowed=self._still_allowed,
            may_hear=self.may_hear,
            may_write=self._may_write,
            on_event=self.following.announced,
            on_up=self.following.catch_up,
            leave=self._leave,
        )

    @property
    def directory(self) -> Directory:
        """The verified directory."""
        return self.replica.directory

    def room_log(self, room_id: str) -> RoomLog:
        """Return the log of a room that has been synced at least once."""
        return RoomLog(room_id, self.replica, self.keyring, self.writer)

    async def disconnect(self) -> None:
        """Close the NATS and HTTP connections, so that everything waiting on them fails."""
        await self.link.close()
        await self.following.close()
        await self.api.close()

    async def _locate(self) -> tuple[str, ssl.SSLContext | None]:
        node, view = await self.api.locate()
        self._linked_by = node
        self.following.takes_records = view.nats_private and (view.nats_tls or node.scheme == "http")
        host = view.nats_host or node.host or ""
        place = host_port(host, view.nats_port)
        if view.nats_tls:
            return f"tls://{place}", self.api.tls or make_context()
        if node.scheme == "https" and not self._allow_plaintext_nats:
            raise TlsDowngradedError(f"the node uses https but offers NATS at {place} without TLS")
        return f"nats://{place}", None

    def _left(self, node: URL) -> None:
        if node == self._linked_by:
            self.link.doubt()  # if the node's HTTP API failed, its broker may have failed too

    def _leave(self) -> int:
        self.api.nodes.leave(self._linked_by)
        return len(self.api.nodes)

    def may_hear(self, room: str) -> bool:
        """Return whether the local logs have this identity in `room`, and the room is not archived."""
        state = self.replica.rooms.get(room)
        return state is not None and not state.archived and state.role(self.user, self.directory) is not None

    def _may_write(self, room: str) -> bool:
        state = self.replica.rooms.get(room)
        return state is not None and state.may_write(self.user, self.directory)

    async def _still_allowed(self) -> None:
        await self.api.records(DIRECTORY, self.directory.head.sequence)
