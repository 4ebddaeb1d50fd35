"""An alert's life, from the real Alertmanager through the gateway to two people's phones."""

import asyncio
import json
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.support.builders import first_identity, identity
from tests.support.gateway import AppBus, run_app_bus, run_gateway
from tests.support.phones import Interface, ReminderClock, serve_phones, subscribe
from tests.support.polling import eventually
from tests.support.push_service import run_push_service
from tests.support.ui import account_of
from tests.support.users import add_moved_user
from unibus import connect
from unibus.admin import new_recovery_code
from unibus.apps.ui.session.account import Account
from unibus.apps.ui.session.session import Session
from unibus.deploy.ports import free_ports

PEOPLE = ("ada", "bob")


@pytest.fixture
def bus(tmp_path: Path) -> Iterator[AppBus]:
    with run_app_bus(tmp_path) as bus:
        yield bus


@pytest.fixture
async def alertmanager(bus: AppBus, tmp_path: Path) -> AsyncIterator[aiohttp.ClientSession]:
    token, (port,) = bus.add_token("prometheus", "--write", "ops"), free_ports(1)
    with run_gateway(bus.app, "--timeout", "60") as url:
        webhook = {"url": f"{url}/ops/alertmanager", "http_config": {"authorization": {"credentials": token}}}
        intervals = {"group_wait": "0s", "group_interval": "1s", "repeat_interval": "2s"}
        config = {
            "route": {"receiver": "unibus", "group_by": ["alertname"], **intervals},
            "receivers": [{"name": "unibus", "webhook_configs": [webhook]}],
        }
        process = await asyncio.create_subprocess_exec(
            "prometheus-alertmanager",
            f"--config.file={bus.app.write('alertmanager.yml', json.dumps(config))}",
            f"--storage.path={tmp_path}",
            f"--web.listen-address=127.0.0.1:{port}",
            "--cluster.listen-address=",
        )
        try:
            async with aiohttp.ClientSession(f"http://127.0.0.1:{port}", raise_for_status=True) as session:
                yield session
        finally:
            process.kill()
            await process.wait()


async def report(alertmanager: aiohttp.ClientSession, *hosts: str, used: str = "96.1%", ended: bool = False) -> None:
    labels = {"alertname": "DiskFull", "severity": "critical"}
    members: dict[str, object] = {"annotations": {"summary": f"Disk {used} full"}}
    if ended:
        members["endsAt"] = datetime.now(UTC).isoformat()
    alerts = [{"labels": labels | {"instance": host}, **members} for host in hosts]
    while True:
        with suppress(aiohttp.ClientConnectorError):  # it is still starting
            async with alertmanager.post("/api/v2/alerts", json=alerts):
                return
        await asyncio.sleep(0.05)


@asynccontextmanager
async def silence(alertmanager: aiohttp.ClientSession) -> AsyncIterator[None]:
    now = datetime.now(UTC)
    times = {"startsAt": now.isoformat(), "endsAt": (now + timedelta(hours=1)).isoformat()}
    matchers = [{"name": "alertname", "value": "DiskFull", "isRegex": False}]
    request = {"matchers": matchers, "createdBy": "ada", "comment": "repair", **times}
    async with alertmanager.post("/api/v2/silences", json=request) as response:
        silence_id = (await response.json())["silenceID"]
    yield
    async with alertmanager.delete(f"/api/v2/silence/{silence_id}"):
        pass


async def test_an_alert_pages_for_news_and_only_for_news(
    bus: AppBus, alertmanager: aiohttp.ClientSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    @asynccontextmanager
    async def interfaces() -> AsyncIterator[list[Interface]]:
        """Run both for one step. The marker shows that nothing else was due, because chat is pushed last."""
        async with AsyncExitStack() as stack:
            sessions.clear()
            yield [await stack.enter_async_context(serve_phones(Account(item), service.url)) for item in profiles]
            await eventually(lambda: all(session.feeds[ops.id].state.complete for session in sessions))
            marker = await ops.send("end of step", headers={"title": "marker"})
            assert [(await phone.receive())["title"] for phone in phones] == ["marker"] * len(phones)
            await ops.delete_message((await ops.frame_messages(marker))[0])

    def new_session(account: Account, **options: Any) -> Session:
        sessions.append(Session(account, **options))
        return sessions[-1]

    def count_waiting() -> list[int]:
        return [len(session.feeds[ops.id].summarize().waiting) for session in sessions]

    def list_titles() -> list[str]:
        waiting = [item for session in sessions for item in session.feeds[ops.id].summarize().waiting]
        return [item.message.headers["title"] for item in waiting]

    async def acknowledge() -> None:
        await [message for message in await ops.history(10) if message.source][-1].reply("ack")
        assert await receive("Acknowledged by ada: ", skip=1) == {(tag, True)}

    async def receive(label: str = "", *, skip: int = 0) -> set[tuple[str, bool]]:
        """Check each phone's next push, and return their tags and whether they are silent."""
        pushes = [await phone.receive() for phone in phones[skip:]]
        for push in pushes:
            assert push["title"].startswith(f"{label}Disk 96.")
            assert "rom app · prometheus in ops" in push["body"].splitlines()[0]
        return {(push["tag"], push["silent"]) for push in pushes}

    sessions: list[Session] = []
    monkeypatch.setattr("unibus.apps.ui.server.Session", new_session)
    clock = ReminderClock(monkeypatch)
    profiles = [account_of(name, bus.url, tmp_path).profile for name in PEOPLE]
    async with run_push_service(tmp_path / "push") as service, connect(bus.url, bus.ada) as ada:
        monkeypatch.setattr("aiohttp.connector._SSL_CONTEXT_VERIFIED", ssl.create_default_context(cafile=service.ca))
        await add_moved_user(ada, "bob", first_identity("bob"), identity("bob"))
        await (ops := await ada.room("ops")).add("bob")
        for profile in profiles:
            async with connect(profile=profile) as client:
                await client.devices.set_recovery_code(new_recovery_code())
        async with interfaces() as running:
            phones = [await subscribe(await ui.pair("phone"), service) for ui in running]

        async with interfaces():
            await report(alertmanager, "db-1")
            [(tag, silent)] = await receive()
            assert not silent
        clock.minutes = 5
        async with interfaces():
            assert await receive("Still open: ") == {(tag, False)}
            await acknowledge()
        clock.minutes = 15
        async with interfaces():
            await eventually(lambda: count_waiting() == [1, 1])  # still open, but nobody is reminded
        async with interfaces():
            await report(alertmanager, "db-1", "db-2")
            assert await receive() == {(tag, False)}
            await acknowledge()
            await report(alertmanager, "db-2", ended=True)
            await report(alertmanager, "db-1", used="96.2%")
            await eventually(lambda: list_titles() == ["Disk 96.2% full"] * 2)
        async with interfaces():
            async with silence(alertmanager):
                await report(alertmanager, "db-1", used="96.2%", ended=True)
                await asyncio.sleep(2)  # for two group intervals, in which it drops the group without a word
                await report(alertmanager, "db-1", used="96.2%")
            assert await receive() == {(tag, False)}
        async with interfaces():
            await report(alertmanager, "db-1", ended=True)
            assert await receive("Resolved: ") == {(tag, True)}
        async with interfaces():
            pass
        assert count_waiting() == [0, 0]
