"""Ports, settings and files for a trial cluster on one machine.

The nodes use the same files and security settings as a real cluster, and must listen only on loopback.
"""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path, PurePosixPath

from unibus.crypto.issuing import RandomBytes
from unibus.deploy.cluster import certificate_plan, layout
from unibus.deploy.cluster.nodes import MAX_NODES, ClusterSpec, NodeSpec
from unibus.deploy.cluster.staging import lock_directory, write
from unibus.deploy.cluster.workspace import plan_settings, read_certificates
from unibus.errors import InvalidInputError

CLUSTER_NAME = "local"
MIN_NODES = 3
PORT_STRIDE = 10
"""Offset between the ports of consecutive nodes."""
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


def assign_ports(count: int, base_port: int) -> tuple[LocalNode, ...]:
    """Assign three consecutive ports to each of `count` nodes, `PORT_STRIDE` apart.

    Raises:
        InvalidInputError: `count` or `base_port` is out of range.
    """
    if not MIN_NODES <= count <= MAX_NODES:
        raise InvalidInputError(f"a cluster must have {MIN_NODES} to {MAX_NODES} nodes, not {count}")
    if not 0 < base_port <= 65535 - PORT_STRIDE * count:
        raise InvalidInputError(f"--base-port must be between 1 and {65535 - PORT_STRIDE * count}, not {base_port}")
    first_ports = range(base_port, base_port + count * PORT_STRIDE, PORT_STRIDE)
    return tuple(LocalNode(f"n{number}", port, port + 1, port + 2) for number, port in enumerate(first_ports, 1))


def client_ca_path(base: Path) -> Path:
    """Return the path of the CA certificate that clients must trust."""
    return base / layout.CLIENT_CA.certificate


def data_dir(base: Path, node: LocalNode) -> Path:
    """Return a node's data directory."""
    return base / node.name


def environment(base: Path, nodes: Sequence[LocalNode], node: LocalNode) -> Mapping[str, str]:
    """Return the daemon's environment variables for `node`. Secrets are referenced by path only."""
    route, server = layout.pair_paths(node.name, "route"), layout.pair_paths(node.name, "server")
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
    """Create any missing CAs, certificates, cluster secret and node settings in `base`.

    Raises:
        InvalidInputError: `base` contains a different cluster.
        KeyStoreError: A secret has unsafe permissions, or another process holds the lock.
    """
    extra_nodes = sorted(path.name for path in base.glob("n[0-9]") if path.name not in {node.name for node in nodes})
    if extra_nodes:
        raise InvalidInputError(f"{base} also contains {', '.join(extra_nodes)}: pass the --nodes it was created with")
    cluster = _to_cluster(nodes)
    with lock_directory(base, base / layout.SECRETS):
        files = certificate_plan.plan_certificates(
            cluster, read_certificates(base, cluster), certificate_plan.RenewalMode.KEEP, now, random
        )
        texts = {node.name: _render_exports(environment(base, nodes, node)) for node in nodes}
        files |= plan_settings(base, texts, new_secret=False, random=random)
        write(base, base / layout.SECRETS, files)


def _render_exports(values: Mapping[str, str]) -> str:
    return "".join(f"export {name}={shlex.quote(value)}\n" for name, value in values.items())


def _to_cluster(nodes: Sequence[LocalNode]) -> ClusterSpec:
    """Describe the nodes for certificate generation, which ignores the ports."""
    hosts = [NodeSpec(node.name, "localhost", ip_address(node.host), "", PurePosixPath("/")) for node in nodes]
    return ClusterSpec(CLUSTER_NAME, 0, 0, 0, MIN_NODES, tuple(hosts), ())
