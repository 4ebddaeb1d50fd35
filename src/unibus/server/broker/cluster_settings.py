"""The settings of a nats-server cluster: its routes, and the subjects of each node's own daemon. Pure.

The password of the routes must appear in the generated configuration only, never in a repr, an error or a log.
"""

from dataclasses import dataclass, field
from urllib.parse import quote

from unibus.model.addresses import host_port
from unibus.server.broker.tls import BusTls

ROUTE_USER = "unibus"
"""The user name of servers on routes; only the password matters."""
REPLICAS = (1, 3, 5)
"""Possible numbers of replicas: an even number survives no more failures than the odd one below it."""
TIMEOUT = 5
"""Seconds for the TLS handshake of a route, and for its password: a machine that is just starting may be slow."""
PING_EVERY, PINGS = "5s", 3
"""A route that gives no answer for 15 to 20 s is closed. With nats-server's own 60 to 90 s, a dead one stands in the
way of the new one long after a partition, and a node without power is taken for alive. A node that hangs for 10 s, or
answers behind what queues up on a slow link, is not cut off."""


@dataclass(frozen=True, slots=True)
class Cluster:
    """`name` is the same on all nodes. `peers` are the known hosts and ports of other nodes' routes.

    Port 0 means any free one. `replicas` is how many nodes store each message, for a new stream. `tls` has the
    certificate for routes, its key, and the authorities; without it, routes must stay on loopback.
    """

    name: str
    host: str
    port: int
    peers: tuple[tuple[str, int], ...]
    secret: str = field(repr=False)
    replicas: int = 3
    tls: BusTls | None = None

    def settings(self) -> dict[str, object]:
        """nats-server's `cluster` block.

        Clients are not told about the other servers (`no_advertise`): they learn about nodes from the control plane.
        """
        login = f"{ROUTE_USER}:{quote(self.secret, safe='')}"
        block: dict[str, object] = {
            "name": self.name,
            "host": self.host,
            "port": self.port or -1,
            "no_advertise": True,
            "ping_interval": PING_EVERY,
            "ping_max": PINGS,
            "authorization": {"user": ROUTE_USER, "password": self.secret, "timeout": TIMEOUT},
            "routes": [f"nats-route://{login}@{host_port(host, port)}" for host, port in self.peers],
        }
        if self.tls is not None:
            block["tls"] = {**self.tls.settings(), "timeout": TIMEOUT}
        return block


@dataclass(frozen=True, slots=True)
class Seat:
    """A daemon's place in a cluster: the name of its node, and its server's id (`N…`), which changes with each run."""

    node: str
    server: str


def node_local(subject: str, node: str | None) -> str:
    """Return the subject to which the server of `node` maps what members publish to the ingest service.

    Each daemon of a cluster subscribes only to subjects that end in its own name, so these messages never cross a
    route. A single node (None) needs no mapping.
    """
    return subject if node is None else f"{subject}.{node}"


def operators_subject(node: str | None) -> str:
    """The subjects in CORE on which the daemon of `node` receives the JetStream requests of operators' tools.

    Each server adds its name, as in `node_local`. `node` is None for a single node.
    """
    return f"ops.{node or 'alone'}.>"
