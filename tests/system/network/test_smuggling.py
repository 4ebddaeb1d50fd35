"""A stranger tries to smuggle requests to each listener through real proxies, while another client works.

The proxies are set up as an operator might do it: they reuse connections, and forward whatever they can.
"""

import asyncio
import re
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, closing, suppress
from dataclasses import dataclass
from http.client import HTTPSConnection
from pathlib import Path

import pytest
import pytest_asyncio
from aiohttp import ClientSession, TCPConnector
from yarl import URL

from tests.support.gateway import populate, serve_gateway
from tests.support.node_options import node_options
from tests.support.phones import serve_phones
from tests.support.site import Site
from tests.support.smuggling import http1_attacks, http2_attacks, to_wire
from tests.support.ui import account_of
from unibus import connect
from unibus.crypto.recovery import new_recovery_code
from unibus.ops.systemd import caddy
from unibus.ops.systemd.units import Service
from unibus.server.daemon.node import open_node

# No HTTP/3, because free_ports may hold the UDP port as its lock.
CADDY = "{\nservers {\nprotocols h1 h2\n}\nlog {\nlevel fatal\n}\n}\nexample.org {\nreverse_proxy 127.0.0.1:8470\n}\n"
NGINX = """
    upstream unibus { server 127.0.0.1:8470; keepalive 8; }
    map $http_upgrade $connection_option { default upgrade; "" ""; }
    server {
        listen 443 ssl http2;
        ssl_certificate /etc/ssl/example.org.crt;
        ssl_certificate_key /etc/ssl/example.org.key;
        location / {
            proxy_pass http://unibus;
            proxy_http_version 1.1;
            proxy_request_buffering off;
            proxy_next_upstream off;
            proxy_set_header Upgrade $http_upgrade;
            proxy_set_header Connection $connection_option;
        }
    }
"""
HIDDEN = {
    "complete": "GET /static/logo.svg HTTP/1.1\nHost: h\n\nGET /healthz HTTP/1.1\nHost: h\n\n",  # shifts responses
    "unfinished": "POST /ops?priority=5 HTTP/1.1\nX: ",  # borrows the next client's headers
}
RESPONSE_WAIT = 0.1  # seconds; after some attacks, the proxy rightly waits for more


@dataclass(frozen=True)
class Target:
    """A listener, a request of its user, and a path that gives a stranger another response."""

    port: int
    path: str
    headers: dict[str, str]
    stranger_path: str


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def targets(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[dict[str, Target]]:
    home = tmp_path_factory.mktemp("smuggling")
    options = node_options(home / "data")
    async with AsyncExitStack() as stack:
        node = await stack.enter_async_context(open_node(options))
        bus = await populate(f"http://127.0.0.1:{node.http_port}", home / "data", home)
        async with connect(bus.url, bus.ada) as ada:
            await ada.devices.set_recovery_code(new_recovery_code())
        token = await asyncio.to_thread(bus.add_token, "reader", "--read", "ops", "--write", "ops")
        gateway = await stack.enter_async_context(serve_gateway(bus, token))
        async with gateway.get("/ops/auth") as response:
            gateway_port = response.url.port or 0
        ui = await stack.enter_async_context(serve_phones(account_of("ada", bus.url, home)))
        phone = await ui.pair("phone")
        yield {
            "daemon": Target(node.http_port, "/v1/bus", {}, "/v1/audit"),
            "gateway": Target(gateway_port, "/ops/auth", dict(gateway.headers), "/ops"),
            "phones": Target(URL(ui.url).port or 0, "/api/session", dict(phone.headers), "/api/users"),
        }


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


async def attack(site: Site, tls: ssl.SSLContext, data: bytes, meanwhile: Callable[[], Awaitable[None]]) -> bytes:
    """Send `data` to the proxy, and return what comes back, before and after the other client's next request."""
    reader, writer = await asyncio.open_connection("127.0.0.1", site.port, ssl=tls)
    received = b""
    with suppress(OSError):
        writer.write(data)
        received += await asyncio.wait_for(reader.read(65536), RESPONSE_WAIT)
    await meanwhile()
    with suppress(OSError):
        received += await asyncio.wait_for(reader.read(65536), 0.001)
    writer.transport.abort()
    return received


@pytest.mark.asyncio(loop_scope="module")
@pytest.mark.parametrize("proxy", ["caddy", pytest.param("nginx", marks=pytest.mark.slow)])
@pytest.mark.parametrize("listener", ["daemon", "gateway", "phones"])
async def test_each_client_gets_only_its_own_responses(
    targets: dict[str, Target], site: Site, listener: str, proxy: str
) -> None:
    target = targets[listener]
    site.http_port = target.port
    if proxy == "caddy":
        site.caddy(CADDY)
    else:
        site.run_nginx(NGINX)
    http1, http2 = (ssl.create_default_context(cafile=site.authority.ca) for _ in range(2))
    http2.set_alpn_protocols(["h2"])
    host = f"127.0.0.1:{site.port}"
    async with ClientSession(f"https://{host}", headers=target.headers, connector=TCPConnector(ssl=http1)) as user:

        async def fetch() -> tuple[int, bytes]:
            async with user.get(target.path) as response:
                return response.status, await response.read()

        async def work() -> None:
            assert await fetch() == (200, expected), data

        _, expected = await fetch()
        for hidden in HIDDEN.values():
            for tls, attacks in ((http1, http1_attacks), (http2, http2_attacks)):
                for data in attacks(host, target.stranger_path, hidden):
                    assert expected not in await attack(site, tls, data, work), data


@pytest.mark.asyncio(loop_scope="module")
@pytest.mark.parametrize("listener", ["daemon", "gateway", "phones"])
async def test_hidden_request_is_not_answered_on_a_direct_connection(targets: dict[str, Target], listener: str) -> None:
    target = targets[listener]
    for data in http1_attacks("h", target.stranger_path, "GET / HTTP/1.1\nHost: h\n\n"):
        reader, writer = await asyncio.open_connection("127.0.0.1", target.port)
        with closing(writer):
            writer.write(data + to_wire("GET /api/last HTTP/1.1\nHost: h\nConnection: close\n\n"))
            statuses = re.findall(rb"HTTP/1\.[01] ([2-5]\d\d) ", await reader.read())
        assert len(statuses) <= (1 if listener == "phones" else 2), data


@pytest.mark.parametrize("configuration", ["nginx", "caddy", "node", "gateway", "ui"])
def test_shipped_configuration_refuses_connect(site: Site, configuration: str) -> None:
    """Nothing runs behind the proxy, so a forwarded request gets 502."""
    if configuration in {"nginx", "caddy"}:
        getattr(site, configuration)()
    else:
        generated = caddy.render_site(Service(configuration, configuration, domain="example.org"))
        site.caddy(f"{{\n{caddy.LIMITS}}}\n{re.sub(r':84..', ':8470', generated)}")
    tls, path = ssl.create_default_context(cafile=site.authority.ca), "/bus" * (configuration in {"nginx", "caddy"})
    for method, target, statuses in (("GET", f"{path}/healthz", {502}), ("CONNECT", f"{path}/healthz", {400, 405})):
        with closing(HTTPSConnection("127.0.0.1", site.port, context=tls)) as stranger:
            stranger.request(method, target, body=b"GET / HTTP/1.1\r\n\r\n")
            assert stranger.getresponse().status in statuses
