"""Which of nats-server's sockets belong to no live connection."""

from ipaddress import ip_address

from unibus.server.broker.connections.leftovers import SocketOwners
from unibus.server.broker.process.sockets import TcpSocket

PEER = (ip_address("192.0.2.1"), 40_000)
OTHER_PORT = (ip_address("192.0.2.1"), 40_001)
BLOCKED = TcpSocket(descriptor=7, inode=1, peer=PEER, has_output=True)
TWIN = TcpSocket(descriptor=8, inode=2, peer=PEER, has_output=False)
"""A connection from the same port to another address of the node."""


def test_only_its_own_connection_accounts_for_a_socket() -> None:
    assert SocketOwners().find_leftovers([BLOCKED], {1: PEER}) == set()
    assert SocketOwners().find_leftovers([BLOCKED], {1: OTHER_PORT}) == {BLOCKED}


def test_socket_without_output_is_left_to_nats_server() -> None:
    assert SocketOwners().find_leftovers([TWIN], {}) == set()


def test_second_connection_from_the_same_port_covers_for_no_leftover() -> None:
    assert SocketOwners().find_leftovers([BLOCKED, TWIN], {1: PEER}) == {BLOCKED}


def test_two_live_connections_may_share_a_port() -> None:
    assert SocketOwners().find_leftovers([BLOCKED, TWIN], {1: PEER, 2: PEER}) == set()


def test_series_of_connections_without_a_socket_covers_for_no_leftover() -> None:
    owners = SocketOwners()
    assert owners.find_leftovers([BLOCKED], {1: PEER, 2: PEER}) == set()
    assert owners.find_leftovers([BLOCKED], {1: PEER, 3: PEER}) == set()
    assert owners.find_leftovers([BLOCKED], {4: PEER}) == {BLOCKED}
    assert owners.find_leftovers([BLOCKED], {5: PEER}) == {BLOCKED}


def test_new_socket_may_be_listed_before_its_connection() -> None:
    owners = SocketOwners()
    owners.find_leftovers([BLOCKED], {})
    assert owners.find_leftovers([BLOCKED], {1: PEER}) == set()
