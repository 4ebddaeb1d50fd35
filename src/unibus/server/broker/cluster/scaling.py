"""Raises the replica count of all streams, and removes failed nodes. No other stream setting is changed."""

from unibus.errors import ConstraintError
from unibus.model.sizes import count
from unibus.model.subjects import STREAM
from unibus.server.broker.cluster.monitor import BLOBS, RECORDS
from unibus.server.broker.process.posture import read_posture
from unibus.server.broker.system_connections import SystemConnections


async def keep_on(links: SystemConnections, node: str, replicas: int) -> None:
    """Set the replica count of records, messages and blobs. Existing data is copied in the background.

    Raises:
        ConstraintError: The cluster has too few nodes, or a stream already has more replicas.
        BrokerUnavailableError: The outcome is unknown. Retrying is safe.
    """
    routes = (await read_posture(links, node)).routes
    if replicas > (nodes := routes.size if routes is not None else 1):
        raise ConstraintError(
            f"cannot keep {replicas} replicas: the cluster has {count(nodes, 'node')}; add more nodes first"
        )
    for name in (RECORDS, STREAM, BLOBS):
        found = await links.js.stream_config(name)
        if found is None:
            continue
        if found.get("num_replicas", 1) > replicas:
            raise ConstraintError(f"{name}: cannot lower the replica count from {found['num_replicas']} to {replicas}")
        if found.get("num_replicas", 1) < replicas:
            await links.js.update_stream({**found, "num_replicas": replicas})


async def give_up(links: SystemConnections, node: str) -> None:
    """Remove a server from the cluster, which replaces its replicas if it can. This is idempotent.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    await links.system_js.remove_server(node)
