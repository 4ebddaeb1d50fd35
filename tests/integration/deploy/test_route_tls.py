"""Tests the generated certificates on the route port of real nats-servers."""

import asyncio
import json
import os
import ssl
import time
from pathlib import Path

import pytest

from tests.support.example_cluster import create_deploy_dir
from tests.support.nats_server import NatsServer, nats_server
from tests.support.polling import eventually
from unibus.deploy.cluster.certificate_plan import RenewalMode
from unibus.deploy.cluster.layout import CLIENT_CA, ROUTE_CA, PairPaths, pair_paths
from unibus.deploy.cluster.workspace import generate_certs
from unibus.deploy.ports import free_ports

NODES = """\
CLUSTER_NAME=trial
KV_REPLICAS=1
NODE=ada  127.0.1.1  127.0.2.1  root  /opt/unibus
NODE=bob  127.0.1.2  127.0.2.2  root  /opt/unibus
"""
TIMEOUT = 15.0


@pytest.fixture
def base(tmp_path: Path) -> Path:
    base = create_deploy_dir(tmp_path / "deploy", NODES)
    generate_certs(base, RenewalMode.KEEP, now=time.time(), random=os.urandom)
    return base


def configuration(base: Path, name: str, listen: str, *routes: str) -> str:
    paths = pair_paths(name, "route")
    tls = {
        "cert_file": str(base / paths.certificate),
        "key_file": str(base / paths.key),
        "ca_file": str(base / ROUTE_CA.certificate),
        "verify": True,
    }
    cluster = {"name": "trial", "listen": listen, "routes": routes, "pool_size": -1, "tls": tls}
    return f"server_name: {name}\ncluster: {json.dumps(cluster)}\n"


async def wait_for_log(server: NatsServer, text: str) -> None:
    await eventually(lambda: text in (server.home / "log").read_text())


async def connect_to_route(base: Path, host: str, port: int, client_cert: PairPaths | None) -> bytes:
    """Connect to a route port with an optional client certificate, and return the first bytes received."""
    context = ssl.create_default_context(cafile=base / ROUTE_CA.certificate)
    if client_cert is not None:
        context.load_cert_chain(base / client_cert.certificate, base / client_cert.key)
    reader, writer = await asyncio.open_connection(host, port, ssl=context, server_hostname=host)
    try:
        return await asyncio.wait_for(reader.read(1024), TIMEOUT)
    finally:
        writer.transport.abort()


async def test_routes_accept_only_route_certificates(base: Path) -> None:
    port, other = free_ports(2)
    async with nats_server(base / "ada", configuration(base, "ada", f"127.0.2.1:{port}")) as ada:
        second = configuration(base, "bob", f"127.0.2.2:{other}", f"nats-route://127.0.2.1:{port}")
        async with nats_server(base / "bob", second) as bob:
            await wait_for_log(bob, "Route connection created")
            await wait_for_log(ada, "Route connection created")
        assert (await connect_to_route(base, "127.0.2.1", port, pair_paths("bob", "route"))).startswith(b"INFO {")
        with pytest.raises(ssl.SSLError, match=r"(?i)certificate.required"):
            await connect_to_route(base, "127.0.2.1", port, None)
        # Certificates from the client CA must not be accepted on routes.
        for untrusted in (pair_paths("bob", "server"), CLIENT_CA):
            with pytest.raises(ssl.SSLError, match=r"(?i)alert|unknown.ca|bad.certificate"):
                await connect_to_route(base, "127.0.2.1", port, untrusted)
