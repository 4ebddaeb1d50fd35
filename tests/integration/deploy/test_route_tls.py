"""Tests the generated certificates on the route port of real nats-servers."""

import asyncio
import json
import os
import ssl
import time
from pathlib import Path

import pytest

from tests.integration.deploy.example import place
from tests.support.nats_server import NatsServer, nats_server
from unibus.deploy.certificate_plan import How
from unibus.deploy.layout import CLIENT_AUTHORITY, ROUTE_AUTHORITY, PairPlace, pair
from unibus.deploy.material import make_certs
from unibus.deploy.ports import free_ports

NODES = """\
CLUSTER_NAME=trial
KV_REPLICAS=1
NODE=ada  127.0.1.1  127.0.2.1  root  /opt/unibus
NODE=bob  127.0.1.2  127.0.2.2  root  /opt/unibus
"""
WAIT = 15.0


@pytest.fixture
def base(tmp_path: Path) -> Path:
    base = place(tmp_path / "deploy", NODES)
    make_certs(base, How.KEEP, now=time.time(), random=os.urandom)
    return base


def configuration(base: Path, name: str, listen: str, *routes: str) -> str:
    own = pair(name, "route")
    tls = {
        "cert_file": str(base / own.certificate),
        "key_file": str(base / own.key),
        "ca_file": str(base / ROUTE_AUTHORITY.certificate),
        "verify": True,
    }
    cluster = {"name": "trial", "listen": listen, "routes": routes, "pool_size": -1, "tls": tls}
    return f"server_name: {name}\ncluster: {json.dumps(cluster)}\n"


async def logged(server: NatsServer, word: str) -> None:
    async with asyncio.timeout(WAIT):
        while word not in (server.home / "log").read_text():  # noqa: ASYNC110 - another process writes it
            await asyncio.sleep(0.02)


async def knocks(base: Path, host: str, port: int, shown: PairPlace | None) -> bytes:
    """Connect to a route port with an optional client certificate, and return the first bytes received."""
    context = ssl.create_default_context(cafile=base / ROUTE_AUTHORITY.certificate)
    if shown is not None:
        context.load_cert_chain(base / shown.certificate, base / shown.key)
    reader, writer = await asyncio.open_connection(host, port, ssl=context, server_hostname=host)
    try:
        return await asyncio.wait_for(reader.read(1024), WAIT)
    finally:
        writer.transport.abort()


async def test_nodes_find_each_other_and_nobody_else_gets_in(base: Path) -> None:
    port, other = free_ports(2)
    async with nats_server(base / "ada", configuration(base, "ada", f"127.0.2.1:{port}")) as ada:
        second = configuration(base, "bob", f"127.0.2.2:{other}", f"nats-route://127.0.2.1:{port}")
        async with nats_server(base / "bob", second) as bob:
            await logged(bob, "Route connection created")
            await logged(ada, "Route connection created")
        assert (await knocks(base, "127.0.2.1", port, pair("bob", "route"))).startswith(b"INFO {")
        with pytest.raises(ssl.SSLError, match=r"(?i)certificate.required"):
            await knocks(base, "127.0.2.1", port, None)
        # Certificates from the client CA must not be accepted on routes.
        for stranger in (pair("bob", "server"), CLIENT_AUTHORITY):
            with pytest.raises(ssl.SSLError, match=r"(?i)alert|unknown.ca|bad.certificate"):
                await knocks(base, "127.0.2.1", port, stranger)
