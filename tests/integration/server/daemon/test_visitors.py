"""Visitors behind a proxy on loopback are limited, and cannot lock out the programs on the node's own machine."""

import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from ipaddress import ip_network
from pathlib import Path

import aiohttp
import pytest

from tests.support.builders import identity, user
from tests.support.bus import RunningBus, run_bus
from unibus.crypto.encoding import b64u
from unibus.server.broker.auth import authorizer
from unibus.server.broker.process import config
from unibus.server.http.forwarding import TrustedProxies
from unibus.server.http.limits import HttpLimits

VISITOR = {"X-Forwarded-For": "127.0.0.1"}


@asynccontextmanager
async def run_behind_proxy(path: Path, **limits: int) -> AsyncIterator[tuple[RunningBus, aiohttp.ClientSession]]:
    proxies = TrustedProxies((ip_network("127.0.0.1"),))
    async with (
        run_bus(path, trusted_proxies=proxies, limits=HttpLimits(**limits), users=["ada"]) as bus,
        aiohttp.ClientSession(bus.url) as http,
    ):
        yield bus, http


async def get_status(http: aiohttp.ClientSession, path: str, **headers: str) -> int:
    async with http.get(path, headers=headers) as response:
        return response.status


async def test_visitors_from_loopback_share_a_request_limit(tmp_path: Path) -> None:
    async with run_behind_proxy(tmp_path, rate_per_address=1) as (_, http):
        visitors = [{"X-Forwarded-For": f"127.0.0.{number}"} for number in range(1, 11)]
        assert 429 in [await get_status(http, "/metrics", **visitor) for visitor in visitors]
        assert [await get_status(http, "/metrics") for _ in range(3)] == [200] * 3


async def log_in(http: aiohttp.ClientSession, bus_id: str, **headers: str) -> bool:
    login = identity("ada").nats_login(bus_id, user("ada"))
    async with http.ws_connect("/v1/nats", headers=headers) as socket:
        greeting = json.loads((await socket.receive_bytes()).removeprefix(b"INFO "))
        signature = b64u(login.key.sign(greeting["nonce"].encode()))
        options = {"nkey": login.key.public, "sig": signature, "auth_token": login.token(), "verbose": False}
        await socket.send_str(f"CONNECT {json.dumps(options)}\r\nPING\r\n")
        return b"PONG" in await socket.receive_bytes()


async def test_visitors_from_loopback_have_a_login_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authorizer, "LOGIN_RATE", 0.001)
    monkeypatch.setattr(authorizer, "LOGIN_BURST", 1)
    async with run_behind_proxy(tmp_path) as (bus, http), bus.connect_as("ada") as ada:
        outcomes = [await log_in(http, ada.id, **VISITOR) for _ in range(3)]
        assert outcomes == [True, True, False]  # the user's limit, and then the address's
        assert await log_in(http, ada.id)


async def test_valid_login_through_a_proxy_counts_as_one_request(tmp_path: Path) -> None:
    async with run_behind_proxy(tmp_path, rate_per_address=2) as (bus, http), bus.connect_as("ada") as ada:
        assert all([await log_in(http, ada.id, **VISITOR) for _ in range(8)])  # the burst pays for two strangers


async def test_visitors_who_never_log_in_cannot_hold_every_connection(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(config, "AUTH_TIMEOUT", 600)
    async with run_behind_proxy(tmp_path, connections=12) as (bus, http), AsyncExitStack() as stack:
        for _ in range(12):
            await stack.enter_async_context(http.ws_connect("/v1/nats", headers=VISITOR))
        assert await get_status(http, "/readyz") == 200
        async with bus.connect_as("ada") as ada:
            assert await ada.users()


async def test_visitors_get_only_the_status_from_the_status_page(tmp_path: Path) -> None:
    async with run_behind_proxy(tmp_path) as (_, http), http.get("/", headers=VISITOR) as response:
        assert await response.text() == "<!doctype html><title>unibus</title><p>This node is healthy.</p>"
