"""CA handling in TLS client contexts."""

import asyncio
import ssl
from pathlib import Path

import pytest

from tests.support.pki import LocalCA
from unibus._util.tls import create_client_context


async def handshake(authority: LocalCA, client_context: ssl.SSLContext) -> None:
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server_context.load_cert_chain(*authority.server())
    async with await asyncio.start_server(
        lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=server_context
    ) as server:
        _, writer = await asyncio.open_connection(*server.sockets[0].getsockname(), ssl=client_context)
        writer.close()
        await writer.wait_closed()


@pytest.mark.parametrize("plain", [False, True])
async def test_accepts_ca_without_key_usage(tmp_path: Path, plain: bool) -> None:
    authority = LocalCA(tmp_path, omit_key_usage=plain)
    await handshake(authority, create_client_context(authority.ca))


async def test_rejects_other_ca(tmp_path: Path) -> None:
    with pytest.raises(ssl.SSLCertVerificationError):
        await handshake(LocalCA(tmp_path / "a"), create_client_context(LocalCA(tmp_path / "b").ca))
    with pytest.raises(ssl.SSLCertVerificationError):
        await handshake(LocalCA(tmp_path / "a"), create_client_context(None))
