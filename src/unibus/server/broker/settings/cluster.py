"""Settings of a nats-server cluster: its routes and the node-local subjects.

The route password may appear only in the generated configuration, never in a repr, an error or a log.
"""

from dataclasses import dataclass, field
from urllib.parse import quote

from unibus._util.addresses import host_port
from unibus.model.subjects import STREAM
from unibus.server.broker.settings.tls import BrokerTls

ROUTE_USER = "unibus"
"""The user name with which nodes log in to each other's routes; only the password matters."""
REPLICA_COUNTS = (1, 3, 5)
"""An even count tolerates no more failures than the odd count below it."""
ROUTE_TIMEOUT = 5
"""Seconds for a route's TLS handshake, and again for its login. A booting machine may be slow."""
PING_INTERVAL = "5s"
"""How often nats-server pings each route."""
MAX_MISSED_PINGS = 3
"""Unanswered pings after which a route is closed, which takes 15 to 20 s of silence.

With the default of 60 to 90 s, a dead route blocks its replacement long after a partition, and a powered-off node
appears alive. A node that hangs for 10 s or sits behind a congested link stays connected.
"""
DIRECT_GET = f"$JS.API.DIRECT.GET.{STREAM}"
"""The subject on which a daemon keeps its replica's indexes. It crosses no route, or any replica could answer."""


@dataclass(frozen=True, slots=True)
class BrokerClusterOptions:
    """How this node joins its cluster.

    Attributes:
        name: The cluster's name, the same on all nodes.
        host: The address of the route listener.
        port: Its port; 0 for any free one.
        peers: The hosts and ports of other nodes' route listeners.
        secret: The route password.
        replicas: The replica count for new streams.
        tls: The route certificate, key and CAs. Without it, routes must stay on loopback.
    """

    name: str
    host: str
    port: int
    peers: tuple[tuple[str, int], ...]
    secret: str = field(repr=False)
    replicas: int = 3
    tls: BrokerTls | None = None

    def settings(self) -> dict[str, object]:
        """Return nats-server's `cluster` block.

        It sets `no_advertise`, because clients discover nodes through the HTTP API.
        """
        login = f"{ROUTE_USER}:{quote(self.secret, safe='')}"
        block: dict[str, object] = {
            "name": self.name,
            "host": self.host,
            "port": self.port or -1,
            "no_advertise": True,
            "ping_interval": PING_INTERVAL,
            "ping_max": MAX_MISSED_PINGS,
            "authorization": {"user": ROUTE_USER, "password": self.secret, "timeout": ROUTE_TIMEOUT},
            "permissions": {"import": {"deny": [DIRECT_GET]}, "export": {"deny": [DIRECT_GET]}},
            "routes": [f"nats-route://{login}@{host_port(host, port)}" for host, port in self.peers],
        }
        if self.tls is not None:
            block["tls"] = {**self.tls.settings(), "timeout": ROUTE_TIMEOUT}
        return block


@dataclass(frozen=True, slots=True)
class NodeIdentity:
    """A node's name and its nats-server's id (`N…`), which changes at each restart."""

    node: str
    server_id: str


def node_local(subject: str, node: str | None) -> str:
    """Return the subject on which the ingest service of `node` receives what members publish on `subject`.

    In a cluster, each nats-server appends its node's name with a subject mapping. Each daemon subscribes only to
    subjects that end in its own name, so these messages never cross a route. A single node (None) needs no mapping.
    """
    return subject if node is None else f"{subject}.{node}"


def operators_subject(node: str | None) -> str:
    """Return the subject in CORE on which the daemon of `node` receives operators' JetStream requests.

    Each nats-server adds its name, as in `node_local`. `node` is None for a single node.
    """
    return f"ops.{node or 'standalone'}.>"
