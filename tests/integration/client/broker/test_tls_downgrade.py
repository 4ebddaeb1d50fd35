"""Attempts to downgrade the NATS connection from TLS to plaintext."""

import asyncio
import json
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.integration.client.hostile import Server, serving
from tests.integration.client.tls import server_context
from tests.integration.client.world import World
from tests.support.builders import identity
from tests.support.internals import context_of
from tests.support.pki import Authority
from unibus import connect
from unibus.errors import CertificateRejectedError, TlsDowngradedError

BOB = identity("bob")


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "pki")


class Wire:
    """Sends a plaintext NATS greeting and records the first bytes from each client."""

    def __init__(self) -> None:
        self.heard: asyncio.Queue[bytes] = asyncio.Queue()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        info = {"server_id": "N", "version": "2.15.1", "max_payload": 1 << 20, "auth_required": True, "nonce": "n" * 16}
        writer.write(f"INFO {json.dumps(info)}\r\n".encode())
        self.heard.put_nowait(await reader.read(4096))
        writer.close()


@asynccontextmanager
async def wire(server: Server, tls: ssl.SSLContext | None = None) -> AsyncIterator[Wire]:
    """Run an `Eavesdropper` on the NATS port that `server` advertises."""
    found = Wire()
    async with await asyncio.start_server(found.serve, "127.0.0.1", 0, ssl=tls) as listening:
        server.nats_port = listening.sockets[0].getsockname()[1]
        yield found


async def test_a_bus_without_tls_behind_https_is_refused_by_name(world: World, authority: Authority) -> None:
    async with asyncio.timeout(20), serving(world, server_context(authority)) as server, wire(server) as nats:
        async with connect(server.url, BOB, ca=authority.ca) as bus:
            with pytest.raises(TlsDowngradedError):
                await context_of(bus).link.connection()
        assert nats.heard.empty()


async def test_it_is_used_if_that_is_asked_for(world: World, authority: Authority) -> None:
    async with (
        asyncio.timeout(20),
        serving(world, server_context(authority)) as server,
        wire(server) as nats,
        connect(server.url, BOB, ca=authority.ca, allow_plaintext_nats=True) as bus,
    ):
        context_of(bus).link.start()
        assert (await nats.heard.get()).startswith(b"CONNECT ")
        assert not context_of(bus).following.takes_records, "a network attacker could forge announcements"


async def test_who_strips_tls_from_the_bus_hears_nothing_but_the_start_of_a_handshake(
    world: World, authority: Authority
) -> None:
    async with asyncio.timeout(20), serving(world, server_context(authority)) as server, wire(server) as nats:
        server.nats_tls = True
        async with connect(server.url, BOB, ca=authority.ca) as bus:
            context_of(bus).link.start()
            for _ in range(2):
                assert (await nats.heard.get())[:2] == b"\x16\x03"  # a TLS handshake record (RFC 8446 section 5.1)
            assert context_of(bus).following.takes_records


async def test_another_authoritys_certificate_on_the_bus_is_refused_by_name(
    world: World, authority: Authority, tmp_path: Path
) -> None:
    other = Authority(tmp_path / "other")
    async with (
        asyncio.timeout(20),
        serving(world, server_context(authority)) as server,
        wire(server, server_context(other)) as nats,
    ):
        server.nats_tls = True
        async with connect(server.url, BOB, ca=authority.ca) as bus:
            with pytest.raises(CertificateRejectedError, match=r"127\.0\.0\.1"):
                await context_of(bus).link.connection()
        assert nats.heard.empty()
