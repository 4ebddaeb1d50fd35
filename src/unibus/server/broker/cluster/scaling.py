"""Changes the number of replicas of all streams, and removes a node that is gone for good.

Must never lower the number of replicas, nor change another setting of a stream.
"""

from unibus.errors import ConstraintError
from unibus.model.sizes import count
from unibus.model.subjects import STREAM
from unibus.server.broker.cluster.monitor import BLOBS, RECORDS
from unibus.server.broker.process.posture import read_posture
from unibus.server.broker.system_connections import SystemConnections


async def keep_on(links: SystemConnections, node: str, replicas: int) -> None:
    """Store records, messages and blobs on so many nodes of the cluster of `node`; existing data is copied meanwhile.

    Raises ConstraintError when there are too few nodes or it has more replicas now. Raises BrokerUnavailableError when it is unknown
    whether this was done; it may be repeated.
    """
    routes = (await read_posture(links, node)).routes
    if replicas > (nodes := routes.size if routes is not None else 1):
        raise ConstraintError(
            f"the cluster has {count(nodes, 'node')}: add some before everything is kept on {replicas}"
        )
    for name in (RECORDS, STREAM, BLOBS):
        found = await links.js.stream_config(name)
        if found is None:
            continue
        if found.get("num_replicas", 1) > replicas:
            raise ConstraintError(f"{name} is kept on {found['num_replicas']} nodes now, and is not taken from any")
        if found.get("num_replicas", 1) < replicas:
            await links.js.update_stream({**found, "num_replicas": replicas})


async def give_up(links: SystemConnections, node: str) -> None:
    """Remove the server of `node` from the cluster, which then replaces its replicas if it can.

    Does nothing if it was removed before. Raises BrokerUnavailableError.
    """
    await links.system_js.remove_server(node)
