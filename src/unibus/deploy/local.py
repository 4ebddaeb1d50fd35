"""A complete cluster on one machine, to try it out: its nodes, their ports and settings.

Pure, except for `prepare`, which creates the same files as for a cluster on several hosts. The nodes are as secure as
real ones, and must never be reachable from other machines.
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
"""The distance between a node's ports and those of the next one."""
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
        """The URL of its control plane."""
        return f"https://{self.host}:{self.http_port}"


def lay_out(count: int, base_port: int) -> tuple[LocalNode, ...]:
    """`count` nodes: n1 has `base_port` and the next two ports, n2 those ten higher, and so on. Raises InvalidInputError."""
    if not LEAST_NODES <= count <= MOST_NODES:
        raise InvalidInputError(f"a cluster has {LEAST_NODES} to {MOST_NODES} nodes, not {count}")
    if not 0 < base_port <= 65535 - APART * count:
        raise InvalidInputError(f"--base-port takes 1 to {65535 - APART * count}, not {base_port}")
    firsts = range(base_port, base_port + count * APART, APART)
    return tuple(LocalNode(f"n{number}", port, port + 1, port + 2) for number, port in enumerate(firsts, 1))


def authority(base: Path) -> Path:
    """The authority that clients of a cluster in `base` have to trust."""
    return base / layout.CLIENT_AUTHORITY.certificate


def data_dir(base: Path, node: LocalNode) -> Path:
    """A node's data directory."""
    return base / node.name


def environment(base: Path, nodes: Sequence[LocalNode], node: LocalNode) -> Mapping[str, str]:
    """The daemon's environment variables for `node`. They contain no secret, only the names of its file."""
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
    """Create what is missing in `base`: authorities, certificates, the shared secret, each node's settings.

    `now` is in Unix seconds. Raises InvalidInputError if `base` was made for other nodes, KeyStoreError, OSError.
    """
    left_out = sorted(path.name for path in base.glob("n[0-9]") if path.name not in {node.name for node in nodes})
    if left_out:
        raise InvalidInputError(f"{base} also holds {', '.join(left_out)}: name as many --nodes as it was made with")
    cluster = _cluster(nodes)
    with holding(base, base / layout.SECRETS):
        files = certificate_plan.make(cluster, found_files(base, cluster), certificate_plan.How.KEEP, now, random)
        texts = {node.name: _exports(environment(base, nodes, node)) for node in nodes}
        files |= new_settings(base, texts, new_secret=False, random=random)
        write(base, base / layout.SECRETS, files)


def _exports(values: Mapping[str, str]) -> str:
    """Lines for a shell to read."""
    return "".join(f"export {name}={shlex.quote(value)}\n" for name, value in values.items())


def _cluster(nodes: Sequence[LocalNode]) -> Cluster:
    """The nodes in the form of the generators, which need no ports here."""
    hosts = [ClusterNode(node.name, "localhost", ip_address(node.host), "", PurePosixPath("/")) for node in nodes]
    return Cluster(NAME, 0, 0, 0, LEAST_NODES, tuple(hosts), ())
