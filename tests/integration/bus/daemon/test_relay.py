"""NATS over the HTTP port: fallback, revocation, limits and client addresses."""

import asyncio
import contextlib
import json
import socket
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import aiohttp
import nats
import pytest
import pytest_asyncio
from websockets.asyncio.client import ClientConnection
from websockets.asyncio.client import connect as connect_websocket
from websockets.protocol import State
from yarl import URL

from tests.support.builders import identity, user
from tests.support.bus import run_bus
from tests.support.clients import TIMEOUT, BusEndpoint, nats_url, tail
from tests.support.daemon import Daemon
from tests.support.internals import context_of
from tests.support.nats_server import nats_server
from tests.support.pki import LocalCA
from tests.support.polling import eventually
from tests.support.processes import kill_nats_server
from tests.support.proxies import Proxy, ProxyState
from tests.support.users import create_test_bus
from unibus import connect
from unibus.client._http.tls import create_tls_context
from unibus.client._state.trust_store import TrustStore
from unibus.crypto.encoding import b64u
from unibus.crypto.invites import read_token
from unibus.deploy.ports import free_ports
from unibus.errors import UnknownUserError
from unibus.model.api.schemas import AuditEntry
from unibus.server.http.relay_memory import MAX_BYTES_PER_USER
from unibus.server.http.routes.relay import IDLE_MESSAGE_BURST, MAX_MESSAGE_BYTES

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.deadlines("real")]
PROXY = "127.0.0.2"
HTTP_CONNECTIONS = 12


@contextlib.asynccontextmanager
async def run_daemon(data_dir: Path, *flags: str) -> AsyncIterator[Daemon]:
    async with run_bus(data_dir, *flags, process=True) as bus:
        yield bus.daemon
        await bus.stop()
    assert "Traceback" not in bus.daemon.stderr


@pytest.fixture(scope="module")
def closed_port() -> int:
    return free_ports(1)[0]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def bus(tmp_path_factory: pytest.TempPathFactory, closed_port: int) -> AsyncIterator[BusEndpoint]:
    """A node under a base path whose advertised NATS port is closed."""
    async with run_daemon(
        tmp_path_factory.mktemp("relay") / "data",
        *("--nats-advertise", f":{closed_port}", "--trusted-proxy", PROXY, "--public-url", "https://example.org/bus"),
        *("--http-max-connections", str(HTTP_CONNECTIONS), "--http-rate-per-address", "1"),
    ) as daemon:
        endpoint = BusEndpoint(f"{daemon.url}/bus", daemon.data_dir)
        await endpoint.bootstrap("bob")
        yield endpoint


def forwarded(peer: str, client: str) -> aiohttp.ClientSession:
    headers = {"X-Forwarded-For": client, "X-Forwarded-Proto": "https"}
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(local_addr=(peer, 0)), headers=headers)


async def rejected_login(bus: BusEndpoint, claimed: str) -> AuditEntry:
    async with asyncio.timeout(TIMEOUT), bus.connect_as("ada") as ada:
        after = 0
        while True:
            for entry in await ada.admin.audit_log(after, wait=1):
                if entry.details.get("claimed") == claimed:
                    return entry
                after = entry.number


@pytest.mark.parametrize(("peer", "origin"), [(PROXY, "192.0.2.1"), ("127.0.0.3", "127.0.0.3")])
async def test_login_has_the_clients_address_even_if_it_disconnects(bus: BusEndpoint, peer: str, origin: str) -> None:
    nkey = user(peer)
    async with forwarded(peer, "127.0.0.1, 192.0.2.1") as http, http.ws_connect(f"{bus.url}/v1/nats") as ws:
        await ws.receive()
        await ws.send_str(f"CONNECT {json.dumps({'nkey': nkey})}\r\n")
    assert (await rejected_login(bus, nkey)).origin == origin


async def test_clients_of_one_proxy_have_separate_limits(bus: BusEndpoint) -> None:
    async def upgrade(client: str, times: int) -> None:
        async with forwarded(PROXY, client) as http:
            for _ in range(times):
                await (await http.ws_connect(f"{bus.url}/v1/nats")).close()

    with pytest.raises(aiohttp.WSServerHandshakeError, match="429"):
        await upgrade("192.0.2.2", 5)
    await upgrade("192.0.2.3", 1)


@pytest.mark.parametrize(("peer", "believed"), [(PROXY, True), ("127.0.0.3", False)])
async def test_only_a_trusted_proxy_can_claim_tls(bus: BusEndpoint, peer: str, believed: bool) -> None:
    async with forwarded(peer, "192.0.2.4") as http:
        del http.headers["X-Forwarded-For"]  # which would make the report brief
        async with http.get(f"{bus.url}/healthz") as response:
            health = await response.json()
    assert (health["tls"], health["tls_proxy"]) == (False, believed)


async def test_base_path_without_a_slash_shows_the_status_page(bus: BusEndpoint) -> None:
    async with aiohttp.ClientSession() as http, http.get(bus.url) as response:
        assert (response.status, response.url.path, response.content_type) == (200, "/bus/", "text/html")


async def test_other_sites_cannot_connect(bus: BusEndpoint) -> None:
    async with aiohttp.ClientSession() as http:
        with pytest.raises(aiohttp.WSServerHandshakeError, match="403"):
            await http.ws_connect(f"{bus.url}/v1/nats", origin="https://example.com")
        await (await http.ws_connect(f"{bus.url}/v1/nats", origin="https://example.org")).close()


@pytest.mark.parametrize("messages", [[b""] * 100, [bytes(MAX_MESSAGE_BYTES + 1)]], ids=["many", "large"])
async def test_flood_before_login_is_disconnected(bus: BusEndpoint, messages: list[bytes]) -> None:
    async with aiohttp.ClientSession() as http, http.ws_connect(f"{bus.url}/v1/nats") as ws:
        await ws.receive()
        with contextlib.suppress(ConnectionError):
            for message in [*messages, b"PING\r\n"]:
                await ws.send_bytes(message)
        assert b"Violation" not in b"".join([reply.data async for reply in ws if isinstance(reply.data, bytes)])


async def test_ping_flood_after_login_is_disconnected(bus: BusEndpoint) -> None:
    async with bus.connect_as("ada") as ada:
        login = identity("ada").nats_login(ada.id, user("ada"))
    async with aiohttp.ClientSession() as http, http.ws_connect(f"{bus.url}/v1/nats", autoping=False) as ws:
        nonce = json.loads((await ws.receive_bytes()).removeprefix(b"INFO "))["nonce"]
        options = {"nkey": login.key.public, "sig": b64u(login.key.sign(nonce.encode())), "auth_token": login.token()}
        await ws.send_str(f"CONNECT {json.dumps(options | {'verbose': False})}\r\nPING\r\n")
        assert b"PONG" in await ws.receive_bytes()
        with contextlib.suppress(ConnectionError):
            for _ in range(10 * IDLE_MESSAGE_BURST):
                await ws.ping()
        assert len([reply async for reply in ws]) < 10 * IDLE_MESSAGE_BURST


async def test_users_unfinished_messages_are_limited_in_bytes(tmp_path: Path) -> None:
    unfinished = b"\x82\xff" + (MAX_MESSAGE_BYTES - 1).to_bytes(8) + bytes(MAX_MESSAGE_BYTES - 100)
    count = MAX_BYTES_PER_USER // len(unfinished) + 1
    async with (
        run_bus(tmp_path / "data", users=["ada", "bob"]) as bus,
        AsyncExitStack() as stack,
        asyncio.timeout(TIMEOUT),
    ):
        ada = await stack.enter_async_context(bus.connect_as("ada"))

        async def log_in(name: str) -> ClientConnection:
            login = identity(name).nats_login(ada.id, user(name))
            ws = await connect_websocket(f"ws{bus.url[4:]}/v1/nats", proxy=None, compression=None)
            stack.callback(ws.transport.abort)
            nonce = json.loads((await ws.recv())[5:])["nonce"]
            options = {
                "nkey": login.key.public,
                "sig": b64u(login.key.sign(nonce.encode())),
                "auth_token": login.token(),
            }
            await ws.send(f"CONNECT {json.dumps(options | {'verbose': False})}\r\nPING\r\n")
            assert b"PONG" in await ws.recv(decode=False)
            return ws

        other_user = await log_in("ada")
        other_user.transport.write(unfinished)
        idle, *buffering = [await log_in("bob") for _ in range(1 + count)]
        for ws in buffering:
            ws.transport.write(unfinished)
        await eventually(lambda: any(ws.state is State.CLOSED for ws in buffering))
        await idle.send("PING\r\n")
        while b"PONG" not in await idle.recv(decode=False):
            pass
        assert other_user.state is State.OPEN


@pytest.mark.filterwarnings("ignore:parameter .timeout. of type:DeprecationWarning")  # in nats-py
async def test_stock_clients_do_not_use_up_http_connections(bus: BusEndpoint) -> None:
    async with AsyncExitStack() as stack:
        ada = await stack.enter_async_context(bus.connect_as("ada"))
        login = identity("ada").nats_login(ada.id, user("ada"))
        for _ in range(HTTP_CONNECTIONS + 1):
            client = await nats.connect(
                f"ws{bus.url[4:]}/v1/nats", nkeys_seed_str=login.seed, token=login.token(), connect_timeout=10
            )
            stack.push_async_callback(client.close)
        assert await ada.users()


async def test_silent_port_is_bypassed_and_remembered(bus: BusEndpoint, closed_port: int, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", closed_port)):
        async with bus.connect_as("ada", tmp_path / "state") as ada:
            assert (await nats_url(ada)).scheme == "ws"
    assert TrustStore(tmp_path / "state").prefers_websocket(time.time())


@pytest.mark.parametrize("config", ["", "authorization { token: other }"])
async def test_foreign_server_on_the_nats_port(bus: BusEndpoint, closed_port: int, tmp_path: Path, config: str) -> None:
    async with nats_server(tmp_path, config) as foreign:
        forwarder = Proxy(foreign.port)
        forwarder.port = closed_port
        async with forwarder, bus.connect_as("ada") as ada:
            assert (await nats_url(ada)).scheme == "ws"
        assert forwarder.connections


@pytest.mark.changes_bus
async def test_invite_from_localhost_has_the_public_url(bus: BusEndpoint) -> None:
    async with bus.connect_as("ada") as ada:
        assert read_token((await ada.admin.invite_user()).text).url == "https://example.org/bus"


@pytest.mark.changes_bus
async def test_revocation_closes_the_websocket(bus: BusEndpoint) -> None:
    async with bus.connect_as("ada") as ada, bus.connect_as("bob") as bob, asyncio.timeout(TIMEOUT):
        connection = await context_of(bob).connections.acquire()
        await ada.admin.revoke_user("bob")
        await connection.closed.wait()
        with pytest.raises(UnknownUserError):
            await context_of(bob).connections.acquire()


async def test_failover_and_broker_restart(bus: BusEndpoint) -> None:
    texts = [letter * 500_000 for letter in "abcd"]
    async with (
        Proxy(URL(bus.url).port or 0) as first,
        connect(f"{first.url},{bus.url}", identity("ada")) as ada,
        tail(room := await ada.create_room("failover")) as reader,
    ):
        await room.send(texts[0])
        await room.send(texts[1])
        await first.set_state(ProxyState.DISCONNECTED)
        await room.send(texts[2])
        kill_nats_server(bus.data_dir)
        await room.send(texts[3])
        assert await reader.wait_for(4) == texts


async def test_tls_node_on_a_dual_stack_listener(tmp_path: Path, closed_port: int) -> None:
    authority = LocalCA(tmp_path / "pki")
    chain, key = authority.server()
    tls = create_tls_context(authority.ca, authority.client())
    async with run_daemon(
        tmp_path / "data",
        *("--tls-cert", str(chain), "--tls-key", str(key), "--tls-client-ca", str(authority.ca)),
        *("--nats-advertise", f":{closed_port}", "--http-bind", "[::ffff:127.0.0.1]:0"),  # [::], on loopback
    ) as daemon:
        url = f"https://127.0.0.1:{daemon.http_port}"
        await create_test_bus(url, BusEndpoint(url, daemon.data_dir).token, tls)
        async with connect(url, identity("ada"), tls=tls) as ada:
            await (await ada.create_room("ops")).send("hello")
            assert (await nats_url(ada)).scheme == "wss"
            assert (await ada.admin.audit_log())[-1].origin == "127.0.0.1"
