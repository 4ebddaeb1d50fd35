"""SIGHUP reloads the certificate for HTTP and NATS without dropping connections."""

import asyncio
import signal
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.rsa import generate_private_key
from nats.aio.client import Client as Nats

from tests.support.builders import identity, user
from tests.support.bus import RunningBus
from tests.support.clients import TIMEOUT, tail
from tests.support.daemon import Daemon
from tests.support.internals import context_of
from tests.support.pki import LocalCA
from tests.support.polling import eventually
from tests.support.processes import kill_nats_server
from tests.support.users import create_test_bus
from unibus import Room, connect
from unibus._errors import UnreachableError
from unibus.client._http.health import fetch_health
from unibus.client._http.tls import create_tls_context
from unibus.model.subjects import inbox_prefix

ADA = identity("ada")


@pytest.fixture
def authority(tmp_path: Path) -> LocalCA:
    return LocalCA(tmp_path / "pki")


@pytest.fixture
async def daemon(node: RunningBus, authority: LocalCA) -> Daemon:
    chain, key = authority.server()
    daemon = await node.launch("--tls-cert", str(chain), "--tls-key", str(key))
    token = (daemon.data_dir / "bootstrap-token").read_text().strip()
    await create_test_bus(https_url(daemon), token, create_tls_context(authority.ca))
    return daemon


def https_url(daemon: Daemon) -> str:
    return f"https://127.0.0.1:{daemon.http_port}"


async def peer_certificate(port: int, context: ssl.SSLContext) -> bytes:
    """Return the DER certificate that `port` presents."""
    _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
    ssl_object: ssl.SSLObject = writer.get_extra_info("ssl_object")
    certificate = ssl_object.getpeercert(binary_form=True)
    writer.transport.abort()
    assert certificate is not None
    return certificate


async def listener_certificates(daemon: Daemon, context: ssl.SSLContext) -> list[bytes]:
    return [await peer_certificate(port, context) for port in (daemon.http_port, daemon.nats_port)]


@asynccontextmanager
async def stock_client(
    daemon: Daemon, bus_id: str, context: ssl.SSLContext
) -> AsyncIterator[tuple[Nats, asyncio.Event]]:
    """Yield a plain nats-py client and an event that is set when it disconnects."""
    client, disconnected = Nats(), asyncio.Event()
    login = ADA.nats_login(bus_id, user("ada"))

    async def on_disconnect() -> None:
        disconnected.set()

    await client.connect(
        f"tls://127.0.0.1:{daemon.nats_port}",
        nkeys_seed_str=login.seed,
        token=login.token(),
        tls=context,
        inbox_prefix=inbox_prefix(user("ada")).encode(),
        allow_reconnect=False,
        disconnected_cb=on_disconnect,
    )
    try:
        yield client, disconnected
    finally:
        await client.close()


@asynccontextmanager
async def send_continuously(room: Room) -> AsyncIterator[list[str]]:
    """Send in the background, and yield the growing list of acknowledged messages."""
    sent: list[str] = []

    async def send() -> None:
        while True:
            await room.send(f"word {len(sent)}")
            sent.append(f"word {len(sent)}")

    task = asyncio.create_task(send())
    try:
        yield sent
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def wait_for_events(daemon: Daemon, event: str, count: int) -> None:
    await eventually(lambda: sum(entry["event"] == event for entry in daemon.log) >= count)


async def test_renewal_applies_to_new_handshakes_and_keeps_connections(daemon: Daemon, authority: LocalCA) -> None:
    context = create_tls_context(authority.ca)
    before = await listener_certificates(daemon, context)
    async with asyncio.timeout(2 * TIMEOUT), connect(https_url(daemon), ADA, tls=context) as ada:
        room = await ada.create_room("ops")
        async with stock_client(daemon, ada.id, context) as (client, disconnected), tail(room) as reader:
            async with send_continuously(room) as sent:
                await reader.wait_for(5)
                first = await context_of(ada).connections.acquire()
                after = before
                for count in (1, 2, 3):
                    # Overwrite the same files. The second renewal also changes the key type.
                    authority.server(key=generate_private_key(65537, 2048) if count == 2 else None)
                    daemon.process.send_signal(signal.SIGHUP)
                    await wait_for_events(daemon, "certificate renewed", count)
                    earlier, after = after, await listener_certificates(daemon, context)
                    assert len(set(earlier) | set(after)) == 2  # one certificate for all listeners, then another
                    await reader.wait_for(len(sent) + 5)
                assert await context_of(ada).connections.acquire() is first
                assert not first.closed.is_set()
                assert not disconnected.is_set()
                await client.flush(5)
            await reader.wait_for(len(sent))
        assert reader.texts[: len(sent)] == sent  # the cancelled send may have been stored too
        assert reader.rejected == []
    assert (await fetch_health(https_url(daemon), 5, context)).broker.restarts == 0


async def test_revocation_disconnects_a_connection_from_before_renewal(daemon: Daemon, authority: LocalCA) -> None:
    context = create_tls_context(authority.ca)
    async with asyncio.timeout(2 * TIMEOUT), connect(https_url(daemon), ADA, tls=context) as ada:
        bob = identity("bob")
        await ada.admin.add_user("bob", bob.card())
        room = await ada.create_room("ops")
        await room.add("bob")
        async with connect(https_url(daemon), bob, tls=context) as bob_client:
            connection = await context_of(bob_client).connections.acquire((await bob_client.room("ops")).id)
            authority.server()
            daemon.process.send_signal(signal.SIGHUP)
            await wait_for_events(daemon, "certificate renewed", 1)
            assert not connection.closed.is_set()
            await ada.admin.revoke_user("bob")
            await connection.closed.wait()


async def test_invalid_certificate_is_ignored_and_degrades_health(daemon: Daemon, authority: LocalCA) -> None:
    context = create_tls_context(authority.ca)
    before = await listener_certificates(daemon, context)
    authority.server(expires_in=timedelta(hours=-1))
    daemon.process.send_signal(signal.SIGHUP)
    assert "has expired" in str((await daemon.wait_for_log("certificate not renewed"))["reason"])
    assert await listener_certificates(daemon, context) == before
    health = await fetch_health(https_url(daemon), 5, context)
    assert health.status == "degraded"
    assert any("the certificate was not renewed" in reason for reason in health.reasons)
    authority.server()
    daemon.process.send_signal(signal.SIGHUP)
    await daemon.wait_for_log("certificate renewed")
    assert (await fetch_health(https_url(daemon), 5, context)).status == "ok"


async def test_client_certificates_are_still_required_after_renewal(
    node: RunningBus, authority: LocalCA, tmp_path: Path
) -> None:
    client_ca = LocalCA(tmp_path / "clients")
    chain, key = authority.server()
    daemon = await node.launch("--tls-cert", str(chain), "--tls-key", str(key), "--tls-client-ca", str(client_ca.ca))
    authority.server()
    daemon.process.send_signal(signal.SIGHUP)
    await daemon.wait_for_log("certificate renewed")
    assert (
        await fetch_health(https_url(daemon), 5, create_tls_context(authority.ca, client_ca.client()))
    ).status == "ok"
    for certificate in (None, authority.client()):
        with pytest.raises(UnreachableError):
            await fetch_health(https_url(daemon), 5, create_tls_context(authority.ca, certificate))


@pytest.mark.deadlines("real")  # a login during the restart must fail before the client gives up
async def test_restarted_broker_uses_the_validated_certificate(daemon: Daemon, authority: LocalCA) -> None:
    context = create_tls_context(authority.ca)
    before = await listener_certificates(daemon, context)
    (authority.home / "server.key").write_text("half written")
    kill_nats_server(daemon.data_dir)
    await daemon.wait_for_log("nats-server restarted")
    assert await listener_certificates(daemon, context) == before


async def test_expiring_certificate_degrades_health(node: RunningBus, authority: LocalCA) -> None:
    chain, key = authority.server(expires_in=timedelta(days=6))
    daemon = await node.launch("--tls-cert", str(chain), "--tls-key", str(key))
    health = await fetch_health(https_url(daemon), 5, create_tls_context(authority.ca))
    assert health.status == "degraded"
    assert any(reason.startswith("the certificate expires on") for reason in health.reasons)


async def test_sighup_without_tls_is_harmless(node: RunningBus) -> None:
    daemon = await node.launch()
    daemon.process.send_signal(signal.SIGHUP)
    await daemon.wait_for_log("nothing to renew: there is no certificate")
    assert (await fetch_health(daemon.url, 5)).status == "ok"
