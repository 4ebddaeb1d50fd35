"""Lists JetStream's voters, and removes a nats-server from them.

A leader knows only the names that it has met since it started, and no request gives the id of a forgotten name. The id
is a hash of the name, which cannot change, because every cluster's Raft state stores the ids.
"""

import hashlib
import string

from unibus._errors import BrokerUnavailableError
from unibus.errors import ConstraintError
from unibus.server.broker.stream.raftz import META_GROUP, fetch_raftz
from unibus.server.broker.system_connections import SystemConnections

_ID_ALPHABET = string.digits + string.ascii_uppercase + string.ascii_lowercase
_ID_LENGTH = 8


def derive_peer_id(name: str) -> str:
    """Return the Raft id of the nats-server called `name`."""
    digest = hashlib.sha256(name.encode()).digest()
    return "".join(_ID_ALPHABET[byte % len(_ID_ALPHABET)] for byte in digest[:_ID_LENGTH])


async def fetch_voter_ids(conns: SystemConnections, local_node: str) -> frozenset[str] | None:
    """Return the Raft ids of all voters, or None if they are unknown or `derive_peer_id` does not apply to them."""
    try:
        own_state = await fetch_raftz(conns, local_node, META_GROUP)
    except BrokerUnavailableError:
        return None
    if own_state is None or own_state.id != derive_peer_id(local_node):
        return None
    return frozenset({own_state.id, *own_state.peers})


async def remove_voter(conns: SystemConnections, node: str, local_node: str) -> bool:
    """Remove `node`, and return True once that is committed. Return False if `node` is not a voter.

    Raises:
        ConstraintError: nats-server derives its ids in another way.
        BrokerUnavailableError: The outcome is unknown. Retrying is safe.
    """
    own_state = await fetch_raftz(conns, local_node, META_GROUP)
    if own_state is None:
        raise BrokerUnavailableError("this node's nats-server has not joined the cluster: use another node")
    if own_state.id != derive_peer_id(local_node):
        raise ConstraintError(f"cannot remove {node} with this version of nats-server: use the bundled version")
    return await conns.system_js.remove_server(derive_peer_id(node))


async def is_responding(conns: SystemConnections, server_id: str) -> bool:
    """Return whether a nats-server runs. Its route proves nothing, because a route outlasts a power cut by 20 s."""
    try:
        await conns.request_system(f"{server_id}.STATSZ")
    except BrokerUnavailableError:
        return False
    return True
