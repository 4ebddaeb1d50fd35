"""Generates each node's `cluster.env` and the cluster secret.

`cluster.env` is world-readable, so it must never contain a secret or a route URL with a password.
"""

from ipaddress import IPv6Address

from unibus._util.addresses import format_host, is_loopback
from unibus.crypto.issuing import RandomBytes
from unibus.deploy.cluster.nodes import ClusterSpec, NodeSpec

SECRET_BYTES = 32
_FIRST_UNPRIVILEGED_PORT = 1024
_PRIVILEGED_PORT_SETTINGS = """
# nodes.env has a port below 1024. The capability would have no effect in a user namespace.
[Service]
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
AmbientCapabilities=CAP_NET_BIND_SERVICE
PrivateUsers=no
"""


def generate_secret(random: RandomBytes) -> bytes:
    """Return the contents of a new secret file: 256 random bits in hexadecimal."""
    return random(SECRET_BYTES).hex().encode() + b"\n"


def render(cluster: ClusterSpec, node: NodeSpec) -> str:
    """Render a node's `cluster.env` in the format of EnvironmentFile= (systemd.exec(5))."""
    any_host = "[::]" if IPv6Address in {type(node.public), type(node.wireguard)} else "0.0.0.0"  # noqa: S104 - HTTP and NATS are public
    routes = (
        f"nats://{format_host(cluster.route_host(other))}:{cluster.route_port}" for other in cluster.others(node.name)
    )
    route_host = cluster.route_host(node)
    # A public address may be translated (NAT), and then cannot be bound.
    route_bind = format_host(route_host) if cluster.uses_wireguard or is_loopback(str(route_host)) else any_host
    values = {
        "NODE_NAME": node.name,
        "CLUSTER_NAME": cluster.name,
        "HTTP_BIND": f"{any_host}:{cluster.http_port}",
        "NATS_BIND": f"{any_host}:{cluster.nats_port}",
        "PUBLIC_URL": cluster.url(node),
        "BUS_AUTH": "enforce",
        "STORE": "kv",
        "KV_REPLICAS": cluster.replicas,
        "CLUSTER_BIND": f"{route_bind}:{cluster.route_port}",
        "ROUTES": ",".join(routes),
        "CLUSTER_PASS_FILE": node.path / "cluster.pass",
        "ROUTE_TLS_CERT": node.path / "tls/route.crt",
        "ROUTE_TLS_KEY": node.path / "tls/route.key",
        "ROUTE_TLS_CA": node.path / "tls/route-ca.crt",
        "TLS_CERT": node.path / "tls/server.crt",
        "TLS_KEY": node.path / "tls/server.key",
        **dict(cluster.daemon_settings),
    }
    if cluster.operators:
        values["NATS_OPERATOR"] = " ".join(cluster.operators)
    header = f"# {node.name} of cluster {cluster.name}: generated from nodes.env by generate-cluster-env; do not edit\n"
    return header + "".join(f"UNIBUS_{name}={value}\n" for name, value in values.items())


def render_unit(cluster: ClusterSpec, node: NodeSpec, unit: str) -> str:
    """Adapt the systemd unit to the node's installation path and the cluster's ports."""
    if min(cluster.http_port, cluster.nats_port, cluster.route_port) < _FIRST_UNPRIVILEGED_PORT:
        unit += _PRIVILEGED_PORT_SETTINGS
    return unit.replace("/opt/unibus", str(node.path))
