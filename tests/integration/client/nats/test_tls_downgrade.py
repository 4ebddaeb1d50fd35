"""Attempts to downgrade the NATS connection from TLS to plaintext."""

import asyncio
import json
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.integration.client.fake_control_plane import FakeControlPlane, serve_control_plane
from tests.integration.client.tls import server_context
from tests.support.builders import identity
from tests.support.internals import context_of
from tests.support.pki import LocalCA
from tests.support.world import World
from unibus import connect
from unibus._errors import TlsDowngradedError
from unibus.errors import CertificateRejectedError

BOB = identity("bob")


@pytest.fixture
def authority(tmp_path: Path) -> LocalCA:
    return LocalCA(tmp_path / "pki")


class Eavesdropper:
    """Sends a plaintext NATS greeting and records the first bytes from each client."""

    def __init__(self) -> None:
        self.received: asyncio.Queue[bytes] = asyncio.Queue()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        info = {"server_id": "N", "version": "2.15.1", "max_payload": 1 << 20, "auth_required": True, "nonce": "n" * 16}
        writer.write(f"INFO {json.dumps(info)}\r\n".encode())
        self.received.put_nowait(await reader.read(4096))
        writer.close()


@asynccontextmanager
async def eavesdrop(server: FakeControlPlane, tls: ssl.SSLContext | None = None) -> AsyncIterator[Eavesdropper]:
    """Run an `Eavesdropper` on the NATS port that `server` advertises."""
    eavesdropper = Eavesdropper()
    async with await asyncio.start_server(eavesdropper.serve, "127.0.0.1", 0, ssl=tls) as listener:
        server.nats_port = listener.sockets[0].getsockname()[1]
        yield eavesdropper


async def test_plaintext_nats_behind_https_is_rejected(world: World, authority: LocalCA) -> None:
    async with (
        asyncio.timeout(20),
        serve_control_plane(world, server_context(authority)) as server,
        eavesdrop(server) as nats,
    ):
        async with connect(server.url, BOB, ca=authority.ca) as client:
            with pytest.raises(TlsDowngradedError):
                await context_of(client).connections.acquire()
        assert nats.received.empty()


async def test_plaintext_nats_can_be_allowed(world: World, authority: LocalCA) -> None:
    async with (
        asyncio.timeout(20),
        serve_control_plane(world, server_context(authority)) as server,
        eavesdrop(server) as nats,
        connect(server.url, BOB, ca=authority.ca, allow_plaintext_nats=True) as client,
    ):
        context_of(client).connections.start()
        assert (await nats.received.get()).startswith(b"CONNECT ")
        assert not context_of(client).follower.accepts_records, "a network attacker could forge announcements"


async def test_tls_stripping_reveals_only_client_hello(world: World, authority: LocalCA) -> None:
    async with (
        asyncio.timeout(20),
        serve_control_plane(world, server_context(authority)) as server,
        eavesdrop(server) as nats,
    ):
        server.nats_tls = True
        async with connect(server.url, BOB, ca=authority.ca) as client:
            context_of(client).connections.start()
            for _ in range(2):
                assert (await nats.received.get())[:2] == b"\x16\x03"  # a TLS handshake record (RFC 8446 section 5.1)
            assert context_of(client).follower.accepts_records


async def test_nats_certificate_from_other_ca_is_rejected(world: World, authority: LocalCA, tmp_path: Path) -> None:
    other = LocalCA(tmp_path / "other")
    async with (
        asyncio.timeout(20),
        serve_control_plane(world, server_context(authority)) as server,
        eavesdrop(server, server_context(other)) as nats,
    ):
        server.nats_tls = True
        async with connect(server.url, BOB, ca=authority.ca) as client:
            with pytest.raises(CertificateRejectedError, match=r"127\.0\.0\.1"):
                await context_of(client).connections.acquire()
        assert nats.received.empty()
