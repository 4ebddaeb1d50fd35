"""Which of nats-server's sockets belong to no live connection."""

from ipaddress import ip_address

from unibus.server.broker.connections.leftovers import find_leftovers
from unibus.server.broker.process.sockets import TcpSocket

PEER = (ip_address("192.0.2.1"), 40_000)
OTHER_PORT = (ip_address("192.0.2.1"), 40_001)
BLOCKED = TcpSocket(descriptor=7, inode=1, peer=PEER, has_output=True)
TWIN = TcpSocket(descriptor=8, inode=2, peer=PEER, has_output=False)
"""A connection from the same port to another address of the node."""


def test_only_its_own_connection_accounts_for_a_socket() -> None:
    assert find_leftovers([BLOCKED], [PEER]) == set()
    assert find_leftovers([BLOCKED], [OTHER_PORT]) == {BLOCKED}


def test_socket_without_output_is_left_to_nats_server() -> None:
    assert find_leftovers([TWIN], []) == set()


def test_second_connection_from_the_same_port_covers_for_no_leftover() -> None:
    assert find_leftovers([BLOCKED, TWIN], [PEER]) == {BLOCKED}


def test_two_live_connections_may_share_a_port() -> None:
    assert find_leftovers([BLOCKED, TWIN], [PEER, PEER]) == set()
