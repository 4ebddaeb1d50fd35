"""Removes a node again whose machine has booted after its removal, because nats-server makes it a voter again.

The returned node removes itself while it runs, and then stops, so the cluster never has a voter that was switched off
for it. The other nodes delete its heartbeat, and also remove a returned node that has stopped for any other reason.
All of that happens only while the other nodes are healthy, because otherwise the quorum may depend on that node.

A node has returned if its name has both a mark of removal and a heartbeat. A node that has never joined clears
the mark before its first heartbeat, and nothing here sets a mark, so such a node stays.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Sequence, Set
from pathlib import Path

import structlog

from unibus._errors import ConfigurationError
from unibus._util.files import replace
from unibus.errors import ConstraintError, UnavailableError
from unibus.model.api.health import BrokerStatus
from unibus.server.broker.broker import Broker
from unibus.server.broker.scrub.reports import CONTENTS
from unibus.server.daemon.cluster_join import PeerTracker
from unibus.server.daemon.heartbeats import PeerState, describe_broken_links
from unibus.server.store.kv.engine import KvStore

log = structlog.get_logger("unibus.node")

REMOVED_FILE = "removed"
"""Marks the data directory of a node that has left its cluster, so that its nats-server never becomes a voter again."""
MAX_HEARTBEAT_AGE = 2.5
"""Seconds. Shorter than the timeout of a heartbeat, so that a node that has just failed does not count as healthy."""
_POLL_INTERVAL = 2.0


def check_not_removed(data_dir: Path) -> None:
    """Raise ConfigurationError if the directory's node has left its cluster."""
    if (data_dir / REMOVED_FILE).exists():
        raise _removed_error(data_dir)


def _removed_error(data_dir: Path) -> ConfigurationError:
    return ConfigurationError(
        "this node was removed from its cluster: disable this machine's service, "
        f"or empty {data_dir} to join as a new node"
    )


def can_do_without(returned: Set[str], states: Sequence[PeerState], broker: BrokerStatus) -> bool:
    """Return whether the cluster needs neither the votes nor the replicas of the `returned` nodes."""
    others = [node for node in states if node.name not in returned]
    cluster = broker.cluster

    # 1. Every other node works, and reaches the rest.
    if cluster is None or not broker.ready or not all(map(_is_healthy, others)) or describe_broken_links(others):
        return False

    # 2. Those nodes are a majority, and no voter is unaccounted for.
    if len(others) <= cluster.size // 2 or cluster.size > len(states):
        return False

    # 3. They hold a majority of each stream's replicas, and their replicas are current and intact.
    replicas = [replica for replica in broker.replicas if replica.node not in returned]
    if any(replica.state != "intact" for replica in replicas):
        return False
    for name, stream in cluster.streams.items():
        copies = sum(replica.content == CONTENTS[name] for replica in replicas)
        if copies <= stream.replicas // 2 or not returned >= set(stream.behind):
            return False

    # 4. No node has data that the cluster has lost.
    return not any(node.heartbeat and node.heartbeat.data_loss for node in states)


def _is_healthy(node: PeerState) -> bool:
    return node.alive and node.age <= MAX_HEARTBEAT_AGE and node.heartbeat is not None and node.heartbeat.serving


async def remove_returned_nodes(own_name: str, peers: PeerTracker, kv: KvStore, broker: Broker) -> None:
    """Watch for returned nodes until cancelled. If this node is one of them, return once it has left the cluster."""
    while True:
        await asyncio.sleep(_POLL_INTERVAL)
        returned = frozenset(kv.removed_nodes() & kv.nodes().keys())
        if not returned or kv.stale_reason() or not can_do_without(returned, peers.node_states(), broker.status()):
            continue
        try:
            if own_name in returned:
                await broker.cluster.leave()
                return
            for name in returned.difference(kv.lease_holders()):
                await broker.cluster.remove_peer(name)
                await kv.forget_node(name)
                log.warning("removed a node that had returned after its removal", node=name)
        except (UnavailableError, ConstraintError) as error:
            log.info("cannot remove a returned node yet", reason=error.message)


async def stop_after_leaving(has_left: Awaitable[None], data_dir: Path) -> None:
    """Wait until this node has left its cluster, and keep it from starting again.

    Raises:
        ConfigurationError: This node has left the cluster.
    """
    await has_left
    with contextlib.suppress(OSError):  # without the file, the node leaves again after its next start
        await asyncio.to_thread(replace, data_dir / REMOVED_FILE, b"")
    raise _removed_error(data_dir)
