"""Error messages for failed connections."""

import asyncio
import errno
import time

import aiohttp
import pytest
from yarl import URL

from tests.support.builders import identity
from unibus.client._http.session import SignedSession, connection_error
from unibus.errors import UnreachableError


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
        with pytest.raises(UnreachableError, match=r":[0-9]+: timed out; is the daemon"):
            async with session.request(node, "GET", URL("/v1/bus"), bus=None, timeout=timeout):
                pass
        await session.close()
