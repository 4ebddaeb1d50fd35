"""Closes the sockets that nats-server keeps after it has disconnected their clients.

nats-server keeps reading from a disconnected client until it has written that client's backlog. A client that reads
slowly could therefore go on publishing for an hour, also after its revocation. nats-server has no request that ends
such a socket, so the daemon shuts the socket down itself.
"""

import asyncio
import contextlib
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence

from unibus._errors import BrokerUnavailableError, describe_os_error
from unibus._util.addresses import is_loopback, try_parse_ip
from unibus._util.platforms import MACOS
from unibus.server.broker.connections.members import MemberConnections
from unibus.server.broker.context import SessionContext
from unibus.server.broker.process.config import MEMBER_ACCOUNT
from unibus.server.broker.process.connz import ConnzEntry, fetch_all_connections
from unibus.server.broker.process.sockets import Peer, TcpSocket, check_access, list_sockets, shut_down
from unibus.server.broker.system_connections import SystemConnections

CONFIRMATION_DELAY = 1.0
"""Seconds between the two listings in which a leftover socket must have output.

nats-server greets a new client just before it lists the client. A disconnected client also gets to read its error.
"""
POLL_INTERVAL = 5.0
"""Seconds between searches while nobody disconnects, because one search can miss a socket."""
MAX_EMPTY_SEARCHES = 3
"""After this many searches in a row have found no socket with output, the next search waits for a disconnect."""
_ADVICE = (
    "under systemd, run `unibus service upgrade`; elsewhere, allow the system call pidfd_getfd, "
    "or block the NATS port so that clients use the HTTP port"
)


class SocketOwners:
    """Matches sockets with live connections. No I/O.

    nats-server reports only a connection's remote address and port. A client could thus cover for its leftover socket
    with other connections from the same port to another address of the node. Two rules prevent that:

    1. A peer needs a live connection for each of its sockets.
    2. A connection that begins later never owns a socket. nats-server lists a connection that was reset during its
       login for another two seconds, without a socket, so a series of those would pass the first rule.
    """

    def __init__(self) -> None:
        self._candidates: dict[TcpSocket, set[int]] = {}  # the ids of the connections that may own each socket

    def find_leftovers(self, sockets: Sequence[TcpSocket], live_peers: Mapping[int, Peer]) -> set[TcpSocket]:
        """Return the sockets that have output and no owner. `live_peers` has the live connections' peers, by id."""
        socket_counts = Counter(tcp_socket.peer for tcp_socket in sockets)
        cids_by_peer: defaultdict[Peer, set[int]] = defaultdict(set)
        for cid, peer in live_peers.items():
            cids_by_peer[peer].add(cid)

        earlier = self._candidates
        self._candidates = {}
        leftovers = set()
        for tcp_socket in sockets:
            cids = cids_by_peer[tcp_socket.peer]
            candidates = cids & earlier.get(tcp_socket, cids)
            if candidates or tcp_socket in earlier:  # a new socket's connection may not be listed yet
                self._candidates[tcp_socket] = candidates
            if tcp_socket.has_output and (not candidates or socket_counts[tcp_socket.peer] > len(cids)):
                leftovers.add(tcp_socket)
        return leftovers


class LeftoverCloser:
    """Closes the leftover sockets of the embedded nats-server, whose process id is `pid`."""

    def __init__(self, context: SessionContext, conns: SystemConnections, members: MemberConnections, pid: int) -> None:
        self._context = context
        self._conns = conns
        self._members = members
        self._pid = pid
        self._port = context.backend.port
        self._owners = SocketOwners()

    async def run(self) -> None:
        """Search after each disconnect, and at intervals, until cancelled. Return at once if the host forbids it."""
        if MACOS:  # it can neither list nor close another process's sockets
            return
        try:
            await asyncio.to_thread(check_access, self._pid, self._port)
        except OSError as error:
            log = self._context.log
            report = log.info if is_loopback(self._context.options.host) else log.warning
            report("a revoked client can keep its socket", reason=describe_os_error(error), advice=_ADVICE)
            return
        empty_searches = 0
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_INTERVAL if empty_searches < MAX_EMPTY_SEARCHES else None):
                    await self._members.may_have_leftovers.wait()
                empty_searches = 0
            self._members.may_have_leftovers.clear()
            # The supervisor handles a nats-server that has exited or is unresponsive.
            with contextlib.suppress(OSError, BrokerUnavailableError):
                suspects = await self._list_with_output()
                empty_searches = 0 if suspects else empty_searches + 1
                await asyncio.sleep(CONFIRMATION_DELAY)
                if suspects:
                    await self._close_leftovers(suspects)

    async def _close_leftovers(self, suspects: set[TcpSocket]) -> None:
        if suspects.isdisjoint(await self._list_with_output()):
            return
        sockets = await asyncio.to_thread(list_sockets, self._pid, self._port)
        connections = await fetch_all_connections(self._conns)
        live_peers = {entry.cid: (try_parse_ip(entry.ip), entry.port) for entry in connections if self._is_live(entry)}
        for leftover in self._owners.find_leftovers(sockets, live_peers) & suspects:
            if shut_down(self._pid, leftover):
                self._context.log.info("closed the socket of a disconnected client", address=str(leftover.peer[0]))

    async def _list_with_output(self) -> set[TcpSocket]:
        return set(await asyncio.to_thread(list_sockets, self._pid, self._port, only_with_output=True))

    def _is_live(self, entry: ConnzEntry) -> bool:
        """nats-server still lists a member whose backlog has overflowed, although it has reported the disconnect."""
        is_member = entry.account == MEMBER_ACCOUNT and entry.authorized_user != self._context.keys.ingest.public
        return not is_member or self._members.registry.get(entry.cid) is not None
