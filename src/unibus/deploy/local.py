"""Settings and files for a temporary cluster on one machine.

The nodes use the same files and security settings as a real cluster, and must listen only on loopback.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path, PurePosixPath

from unibus.crypto.issuing import RandomBytes
from unibus.deploy.cluster import certificate_plan, layout
from unibus.deploy.cluster.nodes import ClusterSpec, NodeSpec
from unibus.deploy.cluster.staging import lock_directory, write
from unibus.deploy.cluster.workspace import plan_settings, read_certificates

CLUSTER_NAME = "local"
MIN_NODES = 3
LOOPBACK = "127.0.0.1"


@dataclass(frozen=True, slots=True)
class LocalNode:
    """A node and its ports: `http_port` and `nats_port` for clients, `route_port` for other nodes."""

    name: str
    http_port: int
    nats_port: int
    route_port: int
    host: str = LOOPBACK

    @property
    def url(self) -> str:
        """The node's HTTP API URL."""
        return f"https://{self.host}:{self.http_port}"


def client_ca_path(base: Path) -> Path:
    """Return the path of the CA certificate that clients must trust."""
    return base / layout.CLIENT_CA.certificate


def data_dir(base: Path, node: LocalNode) -> Path:
    """Return a node's data directory."""
    return base / node.name


def environment(base: Path, nodes: Sequence[LocalNode], node: LocalNode) -> Mapping[str, str]:
    """Return the daemon's environment variables for `node`. Secrets are referenced by path only."""
    route = layout.pair_paths(node.name, "route")
    server = layout.pair_paths(node.name, "server")
    values = {
        "NODE_NAME": node.name,
        "CLUSTER_NAME": CLUSTER_NAME,
        "DATA_DIR": data_dir(base, node),
        "HTTP_BIND": f"{node.host}:{node.http_port}",
        "NATS_BIND": f"{node.host}:{node.nats_port}",
        "PUBLIC_URL": node.url,
        "BUS_AUTH": "enforce",
        "STORE": "kv",
        "CLUSTER_BIND": f"{node.host}:{node.route_port}",
        "ROUTES": ",".join(f"nats://{other.host}:{other.route_port}" for other in nodes if other != node),
        "CLUSTER_PASS_FILE": base / layout.CLUSTER_SECRET,
        "ROUTE_TLS_CERT": base / route.certificate,
        "ROUTE_TLS_KEY": base / route.key,
        "ROUTE_TLS_CA": base / layout.ROUTE_CA.certificate,
        "TLS_CERT": base / server.certificate,
        "TLS_KEY": base / server.key,
    }
    return {f"UNIBUS_{name}": str(value) for name, value in values.items()}


def prepare(base: Path, nodes: Sequence[LocalNode], *, now: float, random: RandomBytes) -> None:
    """Create any missing CAs, certificates and cluster secret in `base`.

    Raises:
        KeyStoreError: A secret has unsafe permissions, or another process holds the lock.
    """
    cluster = _to_cluster(nodes)
    with lock_directory(base, base / layout.SECRETS):
        files = certificate_plan.plan_certificates(
            cluster, read_certificates(base, cluster), certificate_plan.RenewalMode.KEEP, now, random
        )
        files |= plan_settings(base, {}, new_secret=False, random=random)
        write(base, base / layout.SECRETS, files)


def _to_cluster(nodes: Sequence[LocalNode]) -> ClusterSpec:
    """Describe the nodes for certificate generation, which ignores the ports."""
    hosts = [NodeSpec(node.name, "localhost", ip_address(node.host), "", PurePosixPath("/")) for node in nodes]
    return ClusterSpec(CLUSTER_NAME, 0, 0, 0, MIN_NODES, tuple(hosts), ())
