"""Error messages for failed connections."""

import asyncio
import errno
import time

import aiohttp
import pytest
from yarl import URL

from tests.support.builders import identity
from unibus._errors import UnreachableError
from unibus.client._http.session import SignedSession, connection_error, read_body


@pytest.mark.parametrize(
    "error",
    [
        aiohttp.ServerDisconnectedError(),
        ConnectionResetError(errno.ECONNRESET, "reset"),
        aiohttp.ClientOSError(errno.ECONNRESET, "reset"),
        aiohttp.ClientConnectionResetError("closing"),
    ],
)
def test_disconnect_suggests_tls_or_client_certificate(error: aiohttp.ClientError | OSError) -> None:
    assert "pass --client-cert" in connection_error(URL("https://node:1"), error).message
    assert "use https://" in connection_error(URL("http://node:1"), error).message


@pytest.mark.parametrize("framing", [b"Transfer-Encoding: chunked", b"Content-Length: 100"])
async def test_truncated_response_is_reported(framing: bytes) -> None:
    async def stop_early(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\n" + framing + b"\r\n\r\n9\r\nhalf")
        writer.close()

    session = SignedSession(identity("ada").signing, time.time, 5.0)
    async with await asyncio.start_server(stop_early, "127.0.0.1", 0) as listener:
        node = URL(f"http://127.0.0.1:{listener.sockets[0].getsockname()[1]}")
        await session.open(node)
        with pytest.raises(UnreachableError, match=f"^the response from {node} ended early; check that the node"):
            async with session.request(node, "GET", URL("/v1/backup"), bus=None) as response:
                await read_body(response)
        await session.close()


async def test_timeout_is_reported() -> None:
    async def never_respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await reader.read()
        finally:
            writer.close()

    session, timeout = SignedSession(identity("ada").signing, time.time, 5.0), aiohttp.ClientTimeout(total=0.1)
    async with await asyncio.start_server(never_respond, "127.0.0.1", 0) as listener:
        node = URL(f"http://127.0.0.1:{listener.sockets[0].getsockname()[1]}")
        await session.open(node)
        with pytest.raises(UnreachableError, match=r":[0-9]+: timed out; is the node"):
            async with session.request(node, "GET", URL("/v1/bus"), bus=None, timeout=timeout):
                pass
        await session.close()
