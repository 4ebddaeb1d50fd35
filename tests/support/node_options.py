"""Options for an in-process node."""

from pathlib import Path

from unibus.deploy.ports import free_ports
from unibus.server.daemon.config.options import Options


def node_options(data_dir: Path, bus_auth: str = "enforce") -> Options:
    """Return daemon options with free loopback ports."""
    http_port, nats_port = free_ports(2)
    return Options(
        http_host="127.0.0.1",
        http_port=http_port,
        nats_host="127.0.0.1",
        nats_port=nats_port,
        data_dir=data_dir,
        bus_auth=bus_auth,
        nats_server=None,
        node_name="here",
    )
