"""TLS for HTTP and NATS connections, with real certificates."""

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

from tests.support.builders import identity, user
from tests.support.bus import RunningBus
from tests.support.clients import TIMEOUT, join_bus, tail
from tests.support.daemon import Daemon, run_until_exit, spawn
from tests.support.directories import read_tree
from tests.support.pki import HOUR, LocalCA
from tests.support.processes import nats_server_pids
from tests.support.users import create_test_bus
from unibus import Client, connect
from unibus._errors import UnreachableError
from unibus._transport import nats_compat
from unibus.client._http.health import fetch_health
from unibus.client._http.tls import create_tls_context
from unibus.client.setup.bootstrap import create_bus
from unibus.errors import CertificateRejectedError, InvalidInputError
from unibus.model.subjects import inbox_prefix


@dataclass(frozen=True)
class TlsNode:
    """A daemon with a certificate from `authority`, and the client context for it."""

    daemon: Daemon
    authority: LocalCA
    tls: ssl.SSLContext

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.daemon.http_port}"

    async def bootstrap(self) -> None:
        token = (self.daemon.data_dir / "bootstrap-token").read_text().strip()
        await create_test_bus(self.url, token, self.tls)

    @asynccontextmanager
    async def connect_as(self, name: str = "ada") -> AsyncIterator[Client]:
        async with connect(self.url, identity(name), tls=self.tls) as client:
            yield client

    async def view(self) -> dict[str, object]:
        async with (
            aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=self.tls)) as session,
            session.get(f"{self.url}/v1/bus") as response,
        ):
            view: dict[str, object] = await response.json()
            return view


def tls_flags(pair: tuple[Path, Path], *extra: str | Path) -> list[str]:
    return ["--tls-cert", str(pair[0]), "--tls-key", str(pair[1]), *map(str, extra)]


@pytest.fixture
def authority(tmp_path: Path) -> LocalCA:
    return LocalCA(tmp_path / "pki")


@pytest.fixture
async def tls_node(node: RunningBus, authority: LocalCA) -> TlsNode:
    """An initialized bus with TLS."""
    daemon = await node.launch(*tls_flags(authority.server()))
    tls_node = TlsNode(daemon, authority, create_tls_context(authority.ca))
    await tls_node.bootstrap()
    return tls_node


async def nats_connection(
    url: str,
    tls: ssl.SSLContext | None,
    *,
    bus_id: str = "",
    handshake_first: bool = False,
) -> Nats:
    """Connect to NATS directly as ada."""
    client = nats_compat.HardenedClient()
    login = identity("ada").nats_login(bus_id, user("ada"))

    try:
        await client.connect(
            url,
            nkeys_seed_str=login.seed,
            token=login.token(),
            tls=tls,
            tls_handshake_first=handshake_first,
            inbox_prefix=inbox_prefix(user("ada")).encode(),
            allow_reconnect=False,
            max_reconnect_attempts=1,
            connect_timeout=5,
        )
    except ssl.SSLError:
        raise  # the socket is already closed, and nats-py's close() would hang
    except BaseException:
        await client.close()
        raise
    return client


async def test_create_and_join_require_certificate_verification(node: RunningBus, authority: LocalCA) -> None:
    daemon = await node.launch(*tls_flags(authority.server()))
    url, ada, bob = f"https://127.0.0.1:{daemon.http_port}", identity("ada"), identity("bob")
    insecure_context = ssl.create_default_context()
    insecure_context.check_hostname, insecure_context.verify_mode = False, ssl.CERT_NONE
    token = (daemon.data_dir / "bootstrap-token").read_text().strip()
    with pytest.raises(InvalidInputError, match="must verify certificates"):
        await create_bus(url, ada, token, "ada", tls=insecure_context)
    bus_id = await create_bus(url, ada, token, "ada", ca=authority.ca)
    async with connect(url, ada, ca=authority.ca) as ada_client:
        invite = await ada_client.admin.invite_user(handle="bob")
    with pytest.raises(InvalidInputError, match="must verify certificates"):
        await join_bus(invite, bob, None, tls=insecure_context)
    assert await join_bus(invite, bob, None, ca=authority.ca) == "bob"
    async with connect(url, bob, ca=authority.ca) as bob_client:
        assert bob_client.id == bus_id


async def test_messaging_and_health_over_tls(tls_node: TlsNode) -> None:
    async with asyncio.timeout(TIMEOUT), tls_node.connect_as() as ada:
        room = await ada.create_room("ops")
        async with tail(room) as reader:
            await room.send("over tls")
            assert await reader.wait_for(1) == ["over tls"]
    health = await fetch_health(tls_node.url, 5, tls_node.tls)
    assert (health.status, health.tls, health.broker.tls) == ("ok", True, True)
    assert str(health.tls_expires).startswith("20")
    assert (await tls_node.view())["nats_tls"] is True


async def test_health_warns_until_an_expiring_intermediate_is_renewed(node: RunningBus, authority: LocalCA) -> None:
    intermediate = LocalCA(authority.home, "intermediate", expires_in=48 * HOUR, issuer=authority)
    chain, key = intermediate.server()
    leaf = chain.read_bytes()
    chain.write_bytes(leaf + intermediate.ca.read_bytes())
    daemon = await node.launch(*tls_flags((chain, key)))
    tls_node = TlsNode(daemon, authority, create_tls_context(authority.ca))

    health = await fetch_health(tls_node.url, 5, tls_node.tls)
    expiry = f"{intermediate.certificate.not_valid_after_utc:%FT%TZ}"
    assert health.reasons == [f"the certificate's CA expires on {expiry}: renew it, then send the daemon SIGHUP"]
    assert health.tls_expires == expiry

    chain.write_bytes(leaf + intermediate.renew(issuer=authority))
    daemon.process.send_signal(signal.SIGHUP)
    await daemon.wait_for_log("certificate renewed")
    assert (await fetch_health(tls_node.url, 5, tls_node.tls)).status == "ok"


@pytest.mark.parametrize("handshake_first", [True, False], ids=["handshake first", "info first"])
async def test_stock_client_connects_in_both_handshake_modes(tls_node: TlsNode, handshake_first: bool) -> None:
    client = await nats_connection(
        f"tls://127.0.0.1:{tls_node.daemon.nats_port}",
        tls_node.tls,
        bus_id=str((await tls_node.view())["bus"]),
        handshake_first=handshake_first,
    )
    assert client.is_connected
    await client.close()


async def test_tls_shutdown_logs_no_asyncio_warnings(tls_node: TlsNode) -> None:
    (server,) = nats_server_pids(tls_node.daemon.data_dir)
    os.kill(server, signal.SIGTERM)
    await tls_node.daemon.wait_for_log("nats-server restarted")
    assert [entry for entry in tls_node.daemon.log if entry["logger"] == "asyncio"] == []


async def test_untrusted_ca_is_rejected(tls_node: TlsNode, tmp_path: Path) -> None:
    other = create_tls_context(LocalCA(tmp_path / "other").ca)
    async with asyncio.timeout(TIMEOUT):
        with pytest.raises(CertificateRejectedError, match="unable to get local issuer"):
            async with connect(tls_node.url, identity("ada"), tls=other):
                pass
        with pytest.raises(CertificateRejectedError):
            async with connect(tls_node.url, identity("ada")):
                pass
        with pytest.raises(CertificateRejectedError):
            await fetch_health(tls_node.url, 5, other)
        for handshake_first in (True, False):
            with pytest.raises(ssl.SSLCertVerificationError):
                await nats_connection(
                    f"tls://127.0.0.1:{tls_node.daemon.nats_port}", other, handshake_first=handshake_first
                )


async def test_hostname_mismatch_is_rejected(tls_node: TlsNode) -> None:
    with pytest.raises(
        CertificateRejectedError,
        match=r"hostname mismatch.*; connect with a host name or address listed in the certificate$",
    ):
        await fetch_health(f"https://localhost:{tls_node.daemon.http_port}", 5, tls_node.tls)


async def test_plaintext_client_is_rejected(tls_node: TlsNode) -> None:
    with pytest.raises(UnreachableError):
        await fetch_health(f"http://127.0.0.1:{tls_node.daemon.http_port}", 5)
    reader, writer = await asyncio.open_connection("127.0.0.1", tls_node.daemon.nats_port)
    async with asyncio.timeout(TIMEOUT):
        info = json.loads((await reader.readline()).removeprefix(b"INFO "))
        assert info["tls_required"] is True
        writer.write(b"CONNECT {}\r\nPING\r\n")
        rest = await reader.read()
    assert b"PONG" not in rest
    assert b"INFO" not in rest
    writer.close()


async def test_context_without_hostname_check_is_rejected(tls_node: TlsNode) -> None:
    insecure_context = ssl.create_default_context()
    insecure_context.check_hostname = False
    with pytest.raises(InvalidInputError):
        async with connect(tls_node.url, identity("ada"), tls=insecure_context):
            pass


async def test_tls_ca_requires_client_certificates(node: RunningBus, authority: LocalCA, tmp_path: Path) -> None:
    client_ca = LocalCA(tmp_path / "clients", "clients")
    daemon = await node.launch(*tls_flags(authority.server(), "--tls-client-ca", client_ca.ca))
    tls_node = TlsNode(daemon, authority, create_tls_context(authority.ca, client_ca.client()))
    await tls_node.bootstrap()
    async with asyncio.timeout(TIMEOUT), tls_node.connect_as() as ada:
        room = await ada.create_room("ops")
        async with tail(room) as reader:
            await room.send("with a certificate")
            assert await reader.wait_for(1) == ["with a certificate"]
    untrusted_context = create_tls_context(authority.ca, LocalCA(tmp_path / "others").client())
    for context in (create_tls_context(authority.ca), untrusted_context):
        with pytest.raises(UnreachableError):
            await fetch_health(tls_node.url, 5, context)
        with pytest.raises((nats.errors.Error, OSError)):
            await nats_connection(f"tls://127.0.0.1:{daemon.nats_port}", context, bus_id=ada.id, handshake_first=True)


def invalid_tls_flags(kind: str, authority: LocalCA) -> list[str]:
    day = timedelta(days=1)
    chain, key = authority.server()
    if kind == "readable":
        key.chmod(0o640)
    garbage = authority.write_private_file("nonsense")
    return {
        "expired": tls_flags(authority.server("old", expires_in=-HOUR)),
        "early": tls_flags(authority.server("new", starts_in=day, expires_in=2 * day)),
        "nameless": tls_flags(authority.server("nameless", host=None)),
        "mismatched": tls_flags((chain, authority.server("other")[1])),
        "readable": tls_flags((chain, key)),
        "missing": tls_flags((chain, key.with_name("nothing"))),
        "no certificate": tls_flags((key, key)),
        "no key": tls_flags((chain, garbage)),
        "no authority": tls_flags((chain, key), "--tls-client-ca", garbage),
        "half": ["--tls-cert", str(chain)],
        "authority alone": ["--tls-client-ca", str(authority.ca)],
    }[kind]


@pytest.mark.parametrize(
    ("kind", "message"),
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
async def test_invalid_tls_files_fail_startup(data_dir: Path, authority: LocalCA, kind: str, message: str) -> None:
    status, line = await run_until_exit(data_dir, *invalid_tls_flags(kind, authority))
    assert (status, line.count("\n")) == (78 if kind in {"half", "authority alone"} else 1, 1)
    assert line.startswith("unibus-membershipd: ")
    assert message in line


def exposed_bytes(daemon: Daemon) -> bytes:
    """Return the data directory's contents and both processes' arguments and environments."""
    files = read_tree(daemon.data_dir).values()
    pids = daemon.process.pid, *nats_server_pids(daemon.data_dir)
    assert len(pids) == 2
    return b"".join(
        [*files, *(Path(f"/proc/{pid}/{name}").read_bytes() for pid in pids for name in ("cmdline", "environ"))]
    )


async def test_private_key_is_not_exposed(node: RunningBus, authority: LocalCA) -> None:
    daemon = await node.launch(*tls_flags(authority.server()), launcher=spawn)
    secret = (authority.home / "server.key").read_bytes().splitlines()[1]
    assert secret not in exposed_bytes(daemon)
