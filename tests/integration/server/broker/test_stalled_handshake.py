"""The daemon logs in to nats-server even if it stalls between connecting and starting TLS."""

import asyncio
import select
import ssl
from pathlib import Path
from typing import Any

import pytest

from tests.support.broker.harness import LogRecorder
from tests.support.nats_server import nats_server
from tests.support.pki import LocalCA
from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.broker.system_connections import SystemConnections

pytestmark = pytest.mark.deadlines("real")


@pytest.mark.parametrize("is_read", [False, True])
async def test_plaintext_greeting_is_retried(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_read: bool) -> None:
    authority, loop, stalls = LocalCA(tmp_path), asyncio.get_running_loop(), list[object]()
    start_tls = loop.start_tls
    certificate, key = authority.server()

    async def stall_once(transport: asyncio.Transport, *arguments: Any, **options: Any) -> object:
        if not stalls:  # block the event loop until the greeting has arrived
            stalls.extend(select.select([transport.get_extra_info("socket")], [], [], 20)[0])
            if is_read:
                await asyncio.sleep(0.01)
        return await start_tls(transport, *arguments, **options)

    config = f'tls {{ cert_file: "{certificate}", key_file: "{key}", handshake_first: "500ms" }}'
    async with nats_server(tmp_path / "nats", config) as server:
        monkeypatch.setattr(loop, "start_tls", stall_once)
        tls, keys = ssl.create_default_context(cafile=authority.ca), BrokerKeys.generate(bytes)
        conns = await SystemConnections.connect(server.url, keys, LogRecorder().logger, tls)
        try:
            assert stalls
            assert not conns.lost.done()
        finally:
            await conns.close()
