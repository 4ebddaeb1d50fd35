"""A connection that is reset at once closes only its own descriptor."""

import asyncio
import fcntl
import gc
import os
import socket
import struct
from pathlib import Path
from typing import Any

import aiohappyeyeballs
import pytest
import uvloop
from yarl import URL

from unibus.apps import outbound
from unibus.client._http.health import fetch_health
from unibus.errors import UnavailableError


async def check_health(url: str) -> None:
    await fetch_health(url, 30)


async def ping(url: str) -> None:
    async with outbound.request("GET", URL(url), timeout=30):
        pass


@pytest.mark.parametrize("request_url", [check_health, ping])
@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_reset_closes_the_descriptor_once(run: Any, request_url: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    start_connection = aiohappyeyeballs.start_connection
    sockets: list[socket.socket] = []
    descriptors: list[int] = []

    async def connect_and_reset(*args: Any, **options: Any) -> socket.socket:
        connection = await start_connection(*args, **options)
        with server.accept()[0] as peer:
            peer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        sockets.append(connection)  # as an error's traceback would keep it
        descriptors.append(connection.fileno())
        return connection

    monkeypatch.setattr(aiohappyeyeballs, "start_connection", connect_and_reset)
    with socket.create_server(("127.0.0.1", 0)) as server, Path(os.devnull).open("rb") as file:
        with pytest.raises(UnavailableError):
            run(request_url(f"https://127.0.0.1:{server.getsockname()[1]}"))
        reused = fcntl.fcntl(file, fcntl.F_DUPFD, descriptors[0])
        assert reused == descriptors[0], "the connection's descriptor is still open"
        sockets.clear()
        gc.collect()
        os.close(reused)  # fails if the descriptor was closed again
