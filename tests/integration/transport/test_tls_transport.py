"""Input that the listener's TLS transport must keep from OpenSSL."""

import asyncio
import gc
import hmac
import ssl
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from pathlib import Path

import pytest
from aiohttp import web
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from tests.support.pki import LocalCA
from unibus._transport.http_listener import ConnectionLimits, Listener
from unibus._util.tls import create_client_context, create_server_context

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
ALERT_BYTES = 31  # an encrypted alert record of TLS 1.2 with AES-GCM
HANDSHAKE_HEADER = b"\x16\x03\x03"


@pytest.fixture
def authority(tmp_path: Path) -> LocalCA:
    return LocalCA(tmp_path)


@pytest.fixture
async def streams(authority: LocalCA) -> AsyncIterator[Streams]:
    """A TCP connection to a listener with TLS."""
    context = create_server_context(*authority.server())
    listener = Listener(web.Application(), ConnectionLimits(), context, strangers_only=True)
    async with listener.listen("127.0.0.1", 0, 1) as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with closing(writer):
            yield reader, writer


async def handshake_tls12(streams: Streams, authority: LocalCA, key_log: Path) -> bytes:
    """Complete a handshake, and return the key block (RFC 5246, section 6.3), since `ssl` cannot renegotiate."""
    reader, writer = streams
    context = create_client_context(authority.ca)
    context.maximum_version, context.keylog_filename = ssl.TLSVersion.TLSv1_2, str(key_log)
    context.set_ciphers("ECDHE+AES128+AESGCM")
    incoming, outgoing, received = ssl.MemoryBIO(), ssl.MemoryBIO(), b""
    tls = context.wrap_bio(incoming, outgoing, server_hostname="127.0.0.1")
    while True:
        with suppress(ssl.SSLWantReadError):
            tls.do_handshake()
            break
        writer.write(outgoing.read())
        data = await reader.read(65_536)
        assert data
        incoming.write(data)
        received += data
    client_random, secret = map(bytes.fromhex, (await asyncio.to_thread(key_log.read_text)).split()[-2:])
    seed = b"key expansion" + received[11:43] + client_random
    first = hmac.digest(secret, seed, "sha256")
    return b"".join(hmac.digest(secret, a + seed, "sha256") for a in (first, hmac.digest(secret, first, "sha256")))


def encrypt_record(block: bytes, sequence: int, header: bytes, data: bytes) -> bytes:
    number = sequence.to_bytes(8)
    body = number + AESGCM(block[:16]).encrypt(block[32:36] + number, data, number + header + len(data).to_bytes(2))
    return header + len(body).to_bytes(2) + body


async def test_renegotiation_closes_the_connection(streams: Streams, authority: LocalCA, tmp_path: Path) -> None:
    (reader, writer), block = streams, await handshake_tls12(streams, authority, tmp_path / "keys")
    writer.write(encrypt_record(block, 1, HANDSHAKE_HEADER, b"\x01\x00\x00\x00" * 4096))
    with pytest.raises(asyncio.IncompleteReadError):
        await reader.readexactly(ALERT_BYTES + 1)


async def test_request_with_close_notify_logs_no_error(
    streams: Streams, authority: LocalCA, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (reader, writer), block = streams, await handshake_tls12(streams, authority, tmp_path / "keys")
    request = encrypt_record(block, 1, b"\x17\x03\x03", b"GET / HTTP/1.1\r\nHost: bus\r\n\r\n")
    writer.write(request + encrypt_record(block, 2, b"\x15\x03\x03", b"\x01\x00"))
    await reader.read()
    gc.collect()  # a task's exception is logged when the task is collected
    assert caplog.text == ""
