"""A real `unibus serve` behind an outer proxy with TLS, with a push service, phones and an outside monitor."""

import asyncio
import json
import secrets
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import Any

import aiohttp
from aiohttp import web

from tests.support.phones import subscribe
from tests.support.pki import LocalCA
from tests.support.polling import wait_until
from tests.support.proxies import Proxy
from tests.support.push_service import PushService, Subscriber, run_push_service
from tests.support.server import TIMEOUT, Server, send_request
from tests.system.serve.small_disk import on_small_disk
from unibus._util.tls import create_client_context, create_server_context, switch_context
from unibus.apps._web import serve
from unibus.apps.ui.public.access import COOKIE


class OuterProxy(Proxy):
    """Ends TLS in front of Caddy's plain port."""

    def __init__(self, target: int, authority: LocalCA) -> None:
        super().__init__(target)
        self._authority = authority
        self._tls = create_server_context(*authority.server())

    def replace_certificate(self, expires_in: timedelta) -> None:
        switch_context(self._tls, create_server_context(*self._authority.server(expires_in=expires_in)))

    async def _start(self) -> None:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", self.port, ssl=self._tls)


class WatchedServer:
    """The owner `ada` and the gateway share the room `ops`. `pings` counts the requests to the outside monitor."""

    def __init__(self, directory: Path, push_service: PushService, stack: AsyncExitStack) -> None:
        self.server = Server(directory / "home")
        self.push_service = push_service
        self.pings = 0
        self.monitor_url = ""
        self.page_early_file = directory / "page-early"
        authority = LocalCA(directory / "proxy", "proxy-authority")
        self.proxy = OuterProxy(self.server.ports.proxy, authority)
        self.origin = f"https://127.0.0.1:{self.proxy.port}"
        self._authorities = directory / "authorities.pem"
        self._authorities.write_bytes(authority.ca.read_bytes() + push_service.ca.read_bytes())
        self._token = self.server.create_bus()
        self.disk = stack.enter_context(on_small_disk(self.server))
        self._running = ExitStack()

    async def start(self, **variables: str) -> None:
        running = self.server.running(
            f"--url={self.origin}",
            f"--ping-url={self.monitor_url}",
            PYTHONPATH=str(Path(__file__).with_name("short_intervals")),
            PAGE_EARLY_FILE=str(self.page_early_file),
            SSL_CERT_FILE=str(self._authorities),
            UNIBUS_UI_FLAGS=f"--push-service={self.push_service.url}",
            **variables,
        )
        await asyncio.to_thread(self._running.enter_context, running)
        await asyncio.to_thread(self.server.wait_healthy, "node", "gateway", "interface")

    async def stop(self) -> None:
        await asyncio.to_thread(self._running.close)

    async def run(self, *arguments: str) -> list[Any]:
        """Run a command of the owner, and return its JSON lines."""
        result = await asyncio.to_thread(self.server.shell.run, "--json", *arguments)
        assert result.status == 0, result
        return result.json

    async def run_doctor(self) -> dict[str, str]:
        """Return the details that `unibus doctor` prints for the self-test, by status."""
        result = await asyncio.to_thread(self.server.shell.run, "--json", "doctor")
        return {line["status"]: line["detail"] for line in result.json if line["check"] == "self-test"}

    async def pair_owner(self) -> Subscriber:
        (pairing,) = await self.run("ui", "pair", "phone")
        return await self._subscribe("/api/pair", {"X-Pairing-Code": pairing["code"]})

    async def host_user(self, invite: str) -> Subscriber:
        return await self._subscribe("/api/join", {"X-Invite": invite})

    async def _subscribe(self, path: str, credentials: dict[str, str]) -> Subscriber:
        page = {"Origin": self.origin, "X-Requested-With": "unibus"}
        async with aiohttp.ClientSession(f"http://127.0.0.1:{self.server.ports.proxy}", headers=page) as phone:
            async with phone.post(path, headers=credentials) as response:
                assert response.ok, await response.text()
                phone.headers["Cookie"] = f"{COOKIE}={response.cookies[COOKIE].value}"
            return await subscribe(phone, self.push_service)

    async def send_alert(self) -> str:
        """Publish at the public address, and retry as a sender would. Return the notification's title."""
        title = secrets.token_hex(8)
        headers = {"Authorization": f"Bearer {self._token}", "Title": title, "X-Sequence-ID": title}
        tls = create_client_context(self._authorities)
        async with asyncio.timeout(TIMEOUT), aiohttp.ClientSession(headers=headers, raise_for_status=True) as http:
            while True:
                with suppress(aiohttp.ClientError):
                    async with http.post(f"{self.origin}/ops", data="alert", ssl=tls):
                        return f"[default] {title}"
                await asyncio.sleep(1)

    async def receive_until(self, phone: Subscriber, title: str) -> list[Any]:
        """Return a phone's notifications, up to the first with this title."""
        pushes: list[Any] = []
        deadline = time.monotonic() + TIMEOUT
        while not pushes or pushes[-1]["title"] != title:
            assert time.monotonic() < deadline, f"no {title!r} in {pushes}\n{self.server.log}"
            with suppress(TimeoutError):
                pushes.append(await phone.receive())
        return pushes

    def fetch_health(self) -> Any:
        """Return the interface's `/healthz`, which also works without Caddy."""
        return json.loads(send_request(self.server.ports.interface, "GET", "/healthz").body)

    async def wait_until(self, condition: Callable[[], object]) -> None:
        await asyncio.to_thread(wait_until, condition, lambda: self.server.log)

    async def wait_for_pings(self) -> None:
        """Wait for two pings, since the first may already be in flight."""
        expected = self.pings + 2
        await self.wait_until(lambda: self.pings >= expected)

    async def assert_no_pings(self) -> None:
        allowed = self.pings + 1  # it may be in flight
        await asyncio.sleep(2)
        assert self.pings <= allowed


@asynccontextmanager
async def prepare_server(directory: Path) -> AsyncIterator[WatchedServer]:
    """Yield a server that has not been started yet."""

    async def count_ping(_request: web.Request) -> web.Response:
        watched.pings += 1
        return web.Response()

    async with AsyncExitStack() as stack:
        push_service = await stack.enter_async_context(run_push_service(directory / "push"))
        watched = WatchedServer(directory, push_service, stack)
        monitor = web.Application()
        monitor.router.add_get("/", count_ping)
        watched.monitor_url = str(await stack.enter_async_context(serve(monitor)))
        await stack.enter_async_context(watched.proxy)
        stack.push_async_callback(watched.stop)
        yield watched
