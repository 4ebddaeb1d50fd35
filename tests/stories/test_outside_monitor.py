"""A monitor on another machine is pinged only while alerts can arrive, so it notices when they cannot."""

import asyncio
from pathlib import Path

import pytest
from aiohttp import web

from tests.stories.helpers import create_admin, load_profile
from tests.support.bus import run_bus
from tests.support.phones import serve_phones
from tests.support.polling import eventually
from unibus.apps._web import serve
from unibus.apps.ui.session.account import Account

PING_INTERVAL = 0.02  # seconds


class Monitor:
    def __init__(self) -> None:
        self.pings = 0
        self.app = web.Application()
        self.app.router.add_get("/", self._count_ping)

    async def is_pinged(self) -> bool:
        before = self.pings
        await asyncio.sleep(25 * PING_INTERVAL)
        return self.pings > before

    async def raises_alarm(self) -> bool:
        return not await self.is_pinged()

    async def _count_ping(self, _request: web.Request) -> web.Response:
        self.pings += 1
        return web.Response()


async def test_pings_stop_while_the_node_is_down(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.apps.pager.pinger.INTERVAL", PING_INTERVAL)
    monitor = Monitor()
    async with run_bus(tmp_path / "data", process=True) as bus, serve(monitor.app) as url:
        alice = create_admin(bus, tmp_path)
        alice.run_ok("recovery", "new", "--file", "recovery-code")
        alice.run_ok("room", "create", "ops")
        async with serve_phones(Account(load_profile(alice)), ping_url=str(url)):
            await eventually(monitor.is_pinged)

            await bus.kill()
            await eventually(monitor.raises_alarm)

            await bus.start()
            await eventually(monitor.is_pinged)
