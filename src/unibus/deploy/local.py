"""Ports, settings and files for a trial cluster on one machine.

The nodes use the same files and security settings as a real cluster, and must listen only on loopback.
"""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path, PurePosixPath

from unibus.deploy import certificate_plan, layout
from unibus.deploy.certificates import Random
from unibus.deploy.material import found_files, new_settings
from unibus.deploy.nodes import MOST_NODES, Cluster, ClusterNode
from unibus.deploy.staging import holding, write
from unibus.errors import InvalidInputError

NAME = "local"
LEAST_NODES = 3
APART = 10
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


def lay_out(count: int, base_port: int) -> tuple[LocalNode, ...]:
    """Assign three consecutive ports to each of `count` nodes, `PORT_STRIDE` apart.

    Raises:
        InvalidInputError: `count` or `base_port` is out of range.
    """
    if not LEAST_NODES <= count <= MOST_NODES:
        raise InvalidInputError(f"a cluster must have {LEAST_NODES} to {MOST_NODES} nodes, not {count}")
    if not 0 < base_port <= 65535 - APART * count:
        raise InvalidInputError(f"--base-port must be between 1 and {65535 - APART * count}, not {base_port}")
    firsts = range(base_port, base_port + count * APART, APART)
    return tuple(LocalNode(f"n{number}", port, port + 1, port + 2) for number, port in enumerate(firsts, 1))


def authority(base: Path) -> Path:
    """Return the path of the CA certificate that clients must trust."""
    return base / layout.CLIENT_AUTHORITY.certificate


def data_dir(base: Path, node: LocalNode) -> Path:
    """Return a node's data directory."""
    return base / node.name


def environment(base: Path, nodes: Sequence[LocalNode], node: LocalNode) -> Mapping[str, str]:
    """Return the daemon's environment variables for `node`. Secrets are referenced by path only."""
    route, server = layout.pair(node.name, "route"), layout.pair(node.name, "server")
    values = {
        "NODE_NAME": node.name,
        "CLUSTER_NAME": NAME,
        "DATA_DIR": data_dir(base, node),
        "HTTP_BIND": f"{node.host}:{node.http_port}",
        "NATS_BIND": f"{node.host}:{node.nats_port}",
        "PUBLIC_URL": node.url,
        "BUS_AUTH": "enforce",
        "STORE": "kv",
        "CLUSTER_BIND": f"{node.host}:{node.route_port}",
        "ROUTES": ",".join(f"nats://{other.host}:{other.route_port}" for other in nodes if other != node),
        "CLUSTER_PASS_FILE": base / layout.PASS,
        "ROUTE_TLS_CERT": base / route.certificate,
        "ROUTE_TLS_KEY": base / route.key,
        "ROUTE_TLS_CA": base / layout.ROUTE_AUTHORITY.certificate,
        "TLS_CERT": base / server.certificate,
        "TLS_KEY": base / server.key,
    }
    return {f"UNIBUS_{name}": str(value) for name, value in values.items()}


def prepare(base: Path, nodes: Sequence[LocalNode], *, now: float, random: Random) -> None:
    """Create any missing CAs, certificates, cluster secret and node settings in `base`.

    Raises:
        InvalidInputError: `base` contains a different cluster.
        KeyStoreError: A secret has unsafe permissions, or another process holds the lock.
    """
    left_out = sorted(path.name for path in base.glob("n[0-9]") if path.name not in {node.name for node in nodes})
    if left_out:
        raise InvalidInputError(f"{base} also contains {', '.join(left_out)}: pass the --nodes it was created with")
    cluster = _cluster(nodes)
    with holding(base, base / layout.SECRETS):
        files = certificate_plan.make(cluster, found_files(base, cluster), certificate_plan.How.KEEP, now, random)
        texts = {node.name: _exports(environment(base, nodes, node)) for node in nodes}
        files |= new_settings(base, texts, new_secret=False, random=random)
        write(base, base / layout.SECRETS, files)


def _exports(values: Mapping[str, str]) -> str:
    return "".join(f"export {name}={shlex.quote(value)}\n" for name, value in values.items())


def _cluster(nodes: Sequence[LocalNode]) -> Cluster:
    """Describe the nodes for certificate generation, which ignores the ports."""
    hosts = [ClusterNode(node.name, "localhost", ip_address(node.host), "", PurePosixPath("/")) for node in nodes]
    return Cluster(NAME, 0, 0, 0, LEAST_NODES, tuple(hosts), ())
