"""Raises the replica count of all streams, and removes failed nodes. No other stream setting is changed."""

from unibus.errors import ConstraintError
from unibus.model.sizes import pluralize
from unibus.model.subjects import STREAM
from unibus.server.broker.cluster.monitor import RECORDS_STREAM
from unibus.server.broker.process.status import fetch_status
from unibus.server.broker.stream.limits import BLOBS_STREAM
from unibus.server.broker.system_connections import SystemConnections


async def set_replicas(conns: SystemConnections, node: str, replicas: int) -> None:
    """Set the replica count of records, messages and blobs. Existing data is copied in the background.

    Raises:
        ConstraintError: The cluster has too few nodes, or a stream already has more replicas.
        BrokerUnavailableError: The outcome is unknown. Retrying is safe.
    """
    routes = (await fetch_status(conns, node)).routes
    if replicas > (nodes := routes.size if routes is not None else 1):
        raise ConstraintError(
            f"cannot keep {replicas} replicas: the cluster has {pluralize(nodes, 'node')}; add more nodes first"
        )
    for name in (RECORDS_STREAM, STREAM, BLOBS_STREAM):
        config = await conns.js.stream_config(name)
        if config is None:
            continue
        if config.get("num_replicas", 1) > replicas:
            raise ConstraintError(f"{name}: cannot lower the replica count from {config['num_replicas']} to {replicas}")
        if config.get("num_replicas", 1) < replicas:
            await conns.js.update_stream({**config, "num_replicas": replicas})


async def remove_peer(conns: SystemConnections, node: str) -> None:
    """Remove a server from the cluster, which replaces its replicas if it can. This is idempotent."""
    await conns.system_js.remove_server(node)
