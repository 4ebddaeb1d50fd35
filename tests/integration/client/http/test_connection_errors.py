"""Error messages for failed connections."""

import asyncio
import errno
import time

import aiohttp
import pytest
from yarl import URL

from tests.support.builders import identity
from unibus.client._http.exchange import Exchange, unreachable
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
def test_whoever_is_cut_off_may_lack_a_certificate_or_tls(error: aiohttp.ClientError | OSError) -> None:
    assert "pass --client-cert" in unreachable(URL("https://node:1"), error).message
    assert "use https://" in unreachable(URL("http://node:1"), error).message


async def test_whoever_takes_too_long_does_not_answer() -> None:
    async def silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await reader.read()
        finally:
            writer.close()

    exchange, soon = Exchange(identity("ada").signing, time.time, 5.0), aiohttp.ClientTimeout(total=0.1)
    await exchange.open()
    async with await asyncio.start_server(silent, "127.0.0.1", 0) as listening:
        node = URL(f"http://127.0.0.1:{listening.sockets[0].getsockname()[1]}")
        with pytest.raises(UnreachableError, match=r":[0-9]+: timed out; is the daemon"):
            async with exchange.ask(node, "GET", URL("/v1/bus"), bus=None, patience=soon):
                pass
        await exchange.close()
