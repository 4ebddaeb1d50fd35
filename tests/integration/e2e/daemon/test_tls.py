"""TLS for HTTP, NATS and WebSocket connections, with real certificates."""

import asyncio
import json
import os
import signal
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import aiohttp
import nats.errors
import pytest
from nats.aio.client import Client as Nats

from tests.support.builders import identity
from tests.support.daemon import Daemon, refused, spawn
from tests.support.directories import contents
from tests.support.node_options import StartDaemon
from tests.support.people import WAIT, tail
from tests.support.pki import HOUR, Authority
from tests.support.processes import nats_servers
from unibus import Client, connect, nats_compat
from unibus.client._http.health import fetch_health
from unibus.client._http.tls import make_context
from unibus.client.identities.bootstrap import create_bus
from unibus.client.identities.join import join_bus
from unibus.errors import CertificateRejectedError, InvalidInputError, UnreachableError
from unibus.model.subjects import inbox_prefix


@dataclass(frozen=True)
class Safe:
    """A daemon with a certificate from `authority`, and the client context for it."""

    daemon: Daemon
    authority: Authority
    tls: ssl.SSLContext

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.daemon.http_port}"

    async def found(self) -> None:
        token = (self.daemon.data_dir / "bootstrap-token").read_text().strip()
        await create_bus(self.url, identity("ada"), token, "ada", tls=self.tls)

    @asynccontextmanager
    async def enter(self, name: str = "ada") -> AsyncIterator[Client]:
        async with connect(self.url, identity(name), tls=self.tls) as bus:
            yield bus

    async def view(self) -> dict[str, object]:
        async with (
            aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=self.tls)) as session,
            session.get(f"{self.url}/v1/bus") as response,
        ):
            view: dict[str, object] = await response.json()
            return view


def flags(pair: tuple[Path, Path], *more: str | Path) -> list[str]:
    return ["--tls-cert", str(pair[0]), "--tls-key", str(pair[1]), *map(str, more)]


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "pki")


@pytest.fixture
async def safe(start_daemon: StartDaemon, authority: Authority) -> Safe:
    """An initialized bus with TLS and a WebSocket listener."""
    daemon = await start_daemon(*flags(authority.server(), "--nats-ws-bind", "127.0.0.1:0"))
    safe = Safe(daemon, authority, make_context(authority.ca))
    await safe.found()
    return safe


async def nats_connection(
    url: str,
    tls: ssl.SSLContext | None,
    *,
    bus: str = "",
    first: bool = False,
    complaints: asyncio.Queue[str] | None = None,
) -> Nats:
    """Connect to NATS directly as ada. Server errors are put on `errors`."""
    client, login = nats_compat.Client(), identity("ada").nats_login(bus)

    async def complain(error: Exception) -> None:
        if complaints is not None:
            complaints.put_nowait(str(error))

    try:
        await client.connect(
            url,
            nkeys_seed_str=login.seed,
            token=login.token(),
            tls=tls,
            tls_handshake_first=first,
            inbox_prefix=inbox_prefix(identity("ada").user).encode(),
            allow_reconnect=False,
            max_reconnect_attempts=1,
            connect_timeout=5,
            error_cb=complain,
        )
    except ssl.SSLError:
        raise  # the socket is already closed, and nats-py's close() would hang
    except BaseException:
        await client.close()
        raise
    return client


async def test_founding_and_joining_take_an_authority_and_no_context_that_trusts_anybody(
    start_daemon: StartDaemon, authority: Authority
) -> None:
    daemon = await start_daemon(*flags(authority.server()))
    url, ada, bob = f"https://127.0.0.1:{daemon.http_port}", identity("ada"), identity("bob")
    careless = ssl.create_default_context()
    careless.check_hostname, careless.verify_mode = False, ssl.CERT_NONE
    token = (daemon.data_dir / "bootstrap-token").read_text().strip()
    with pytest.raises(InvalidInputError, match="must verify certificates"):
        await create_bus(url, ada, token, "ada", tls=careless)
    bus = await create_bus(url, ada, token, "ada", ca=authority.ca)
    async with connect(url, ada, ca=authority.ca) as at_ada:
        invite = await at_ada.invite(handle="bob")
    with pytest.raises(InvalidInputError, match="must verify certificates"):
        await join_bus(invite, bob, None, tls=careless)
    assert await join_bus(invite, bob, None, ca=authority.ca) == "bob"
    async with connect(url, bob, ca=authority.ca) as at_bob:
        assert at_bob.id == bus


async def test_messages_travel_over_tls_and_health_reads_it_back(safe: Safe) -> None:
    async with asyncio.timeout(WAIT), safe.enter() as ada:
        room = await ada.create_room("ops")
        async with tail(room) as reading:
            await room.send("over tls")
            assert await reading.until(1) == ["over tls"]
    shown = await fetch_health(safe.url, 5, safe.tls)
    assert (shown.status, shown.tls, shown.broker.tls) == ("ok", True, True)
    assert str(shown.tls_expires).startswith("20")
    assert str(shown.broker.websocket).startswith("wss://127.0.0.1:")
    view = await safe.view()
    assert (view["nats_tls"], isinstance(view["nats_ws_port"], int)) == (True, True)


@pytest.mark.parametrize("first", [True, False], ids=["handshake first", "info first"])
async def test_stock_clients_connect_in_either_way(safe: Safe, first: bool) -> None:
    client = await nats_connection(
        f"tls://127.0.0.1:{safe.daemon.nats_port}", safe.tls, bus=str((await safe.view())["bus"]), first=first
    )
    assert client.is_connected
    await client.close()


async def test_the_log_is_silent_about_how_asyncio_ends_tls(safe: Safe) -> None:
    (server,) = nats_servers(safe.daemon.data_dir)
    os.kill(server, signal.SIGTERM)
    await safe.daemon.heard("nats-server restarted")
    assert [entry for entry in safe.daemon.log if entry["logger"] == "asyncio"] == []


async def test_an_authority_that_is_not_trusted_is_refused_on_both_planes(safe: Safe, tmp_path: Path) -> None:
    other = make_context(Authority(tmp_path / "other").ca)
    async with asyncio.timeout(WAIT):
        with pytest.raises(CertificateRejectedError, match="unable to get local issuer"):
            async with connect(safe.url, identity("ada"), tls=other):
                pass
        with pytest.raises(CertificateRejectedError):
            async with connect(safe.url, identity("ada")):
                pass
        with pytest.raises(CertificateRejectedError):
            await fetch_health(safe.url, 5, other)
        for first in (True, False):
            with pytest.raises(ssl.SSLCertVerificationError):
                await nats_connection(f"tls://127.0.0.1:{safe.daemon.nats_port}", other, first=first)


async def test_a_certificate_for_another_host_is_refused(safe: Safe) -> None:
    with pytest.raises(
        CertificateRejectedError,
        match=r"hostname mismatch.*; connect with a host name or address listed in the certificate$",
    ):
        await fetch_health(f"https://localhost:{safe.daemon.http_port}", 5, safe.tls)


async def test_a_client_without_tls_gets_nothing(safe: Safe) -> None:
    with pytest.raises(UnreachableError):
        await fetch_health(f"http://127.0.0.1:{safe.daemon.http_port}", 5)
    reader, writer = await asyncio.open_connection("127.0.0.1", safe.daemon.nats_port)
    async with asyncio.timeout(WAIT):
        info = json.loads((await reader.readline()).removeprefix(b"INFO "))
        assert info["tls_required"] is True
        writer.write(b"CONNECT {}\r\nPING\r\n")
        rest = await reader.read()
    assert b"PONG" not in rest
    assert b"INFO" not in rest
    writer.close()


async def test_a_context_that_takes_any_certificate_is_not_taken(safe: Safe) -> None:
    careless = ssl.create_default_context()
    careless.check_hostname = False
    with pytest.raises(InvalidInputError):
        async with connect(safe.url, identity("ada"), tls=careless):
            pass


@pytest.mark.filterwarnings("ignore:parameter 'timeout' of type:DeprecationWarning")  # nats-py's call of aiohttp
@pytest.mark.parametrize("tls", [True, False], ids=["wss", "ws"])
async def test_a_websocket_is_let_in_by_the_same_rules(
    start_daemon: StartDaemon, authority: Authority, tls: bool
) -> None:
    websocket = "--nats-ws-bind", "127.0.0.1:0"
    daemon = await start_daemon(*(flags(authority.server(), *websocket) if tls else websocket))
    context = make_context(authority.ca) if tls else None
    url = f"{'https' if tls else 'http'}://127.0.0.1:{daemon.http_port}"
    token = (daemon.data_dir / "bootstrap-token").read_text().strip()
    health = await fetch_health(url, 5, context)
    address = str(health.broker.websocket)
    assert address.startswith("wss://" if tls else "ws://")
    with pytest.raises((nats.errors.Error, OSError)):
        await nats_connection(address, context)
    bus = await create_bus(url, identity("ada"), token, "ada", tls=context)
    complaints: asyncio.Queue[str] = asyncio.Queue()
    client = await nats_connection(address, context, bus=bus, complaints=complaints)
    try:
        await client.publish("$JS.API.INFO", b"")
        async with asyncio.timeout(WAIT):
            assert "permissions violation" in await complaints.get()
    finally:
        await client.close()


async def test_client_certificates_are_required_once_an_authority_is_named(
    start_daemon: StartDaemon, authority: Authority, tmp_path: Path
) -> None:
    clients = Authority(tmp_path / "clients", "clients")
    daemon = await start_daemon(*flags(authority.server(), "--tls-ca", clients.ca, "--nats-ws-bind", "127.0.0.1:0"))
    safe = Safe(daemon, authority, make_context(authority.ca, clients.client()))
    await safe.found()
    async with asyncio.timeout(WAIT), safe.enter() as ada:
        room = await ada.create_room("ops")
        async with tail(room) as reading:
            await room.send("with a certificate")
            assert await reading.until(1) == ["with a certificate"]
    stranger = make_context(authority.ca, Authority(tmp_path / "others").client())
    for context in (make_context(authority.ca), stranger):
        with pytest.raises(UnreachableError):
            await fetch_health(safe.url, 5, context)
        with pytest.raises((nats.errors.Error, OSError)):
            await nats_connection(f"tls://127.0.0.1:{daemon.nats_port}", context, bus=ada.id, first=True)


def amiss(kind: str, authority: Authority) -> list[str]:
    day = timedelta(days=1)
    chain, key = authority.server()
    if kind == "readable":
        key.chmod(0o640)
    nonsense = authority.note("nonsense")
    return {
        "expired": flags(authority.server("old", lasts=-HOUR)),
        "early": flags(authority.server("new", begins=day, lasts=2 * day)),
        "nameless": flags(authority.server("nameless", host=None)),
        "mismatched": flags((chain, authority.server("other")[1])),
        "readable": flags((chain, key)),
        "missing": flags((chain, key.with_name("nothing"))),
        "no certificate": flags((key, key)),
        "no key": flags((chain, nonsense)),
        "no authority": flags((chain, key), "--tls-ca", nonsense),
        "half": ["--tls-cert", str(chain)],
        "authority alone": ["--tls-ca", str(authority.ca)],
    }[kind]


@pytest.mark.parametrize(
    ("kind", "said"),
    [
        ("expired", "the certificate has expired ("),
        ("early", "the certificate is not valid before"),
        ("nameless", "no subject alternative name"),
        ("mismatched", "do not match"),
        ("readable", "can be read by others: chmod 600"),
        ("missing", "cannot read --tls-key"),
        ("no certificate", "no PEM certificate found"),
        ("no key", "the key is not a PEM private key"),
        ("no authority", "no PEM certificate found"),
        ("half", "must be set together"),
        ("authority alone", "requires --tls-cert and --tls-key"),
    ],
)
async def test_what_no_client_should_take_is_refused_at_the_start(
    data_dir: Path, authority: Authority, kind: str, said: str
) -> None:
    status, line = await refused(data_dir, *amiss(kind, authority))
    assert (status, line.count("\n")) == (1, 1)
    assert line.startswith("unibus-membershipd: ")
    assert said in line


def what_is_open(daemon: Daemon) -> bytes:
    """Return the data directory's contents and both processes' arguments and environments."""
    files = contents(daemon.data_dir).values()
    pids = daemon.process.pid, *nats_servers(daemon.data_dir)
    assert len(pids) == 2
    return b"".join(
        [*files, *(Path(f"/proc/{pid}/{what}").read_bytes() for pid in pids for what in ("cmdline", "environ"))]
    )


async def test_the_key_is_in_no_argument_no_environment_and_no_file_of_ours(
    start_daemon: StartDaemon, authority: Authority
) -> None:
    daemon = await start_daemon(*flags(authority.server(), "--nats-ws-bind", "127.0.0.1:0"), launcher=spawn)
    secret = (authority.home / "server.key").read_bytes().splitlines()[1]
    assert secret not in what_is_open(daemon)
