"""What the Status page says, and what a hosted user can find out through it."""

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

import pytest
import pytest_asyncio
from aiohttp import ClientSession
from yarl import URL

from tests.integration.apps.ui.test_hosting import Site, fetch
from tests.support.bus import run_bus
from tests.support.phones import serve_phones
from tests.support.polling import eventually
from tests.support.ui import account_of, call, wait_state
from unibus import Room
from unibus._machine.profile_files import ProfileFile
from unibus.admin import new_recovery_code
from unibus.apps._sources.enrollment import enroll
from unibus.apps._sources.management import LocalGateway
from unibus.apps._sources.schedule import Schedule
from unibus.apps._sources.tokens import Budget, Token
from unibus.apps.gateway.server import GatewayOptions, listen

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.changes_bus]
HOURLY = Schedule(period=3600, grace=3600)


@dataclass
class Home(Site):
    """ada runs the host and the gateway."""

    gateway: LocalGateway

    async def add_job(self, name: str, *rooms: Room, schedule: Schedule = HOURLY) -> tuple[str, str]:
        """Return the token's secret, and the path of its ping URL."""
        for room in rooms:
            await room.add("gateway")
        token = Token(name=name, kind="ntfy", write={room.name: room.id for room in rooms})
        secret, ping_url = self.gateway.add(token, schedule)
        return secret, URL(str(ping_url)).path

    @asynccontextmanager
    async def run_gateway(self) -> AsyncIterator[ClientSession]:
        gateway = self.gateway
        options = GatewayOptions(gateway.connect, gateway.tokens, gateway.status, gateway.checks, 60, 1, 0, None)
        async with listen(options) as url, ClientSession(url, raise_for_status=True) as http:
            ProfileFile.GATEWAY_URL.beside(gateway.profile.state_path).write_text(str(url))
            yield http


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running_home(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Home]:
    directory = tmp_path_factory.mktemp("status")
    async with run_bus(directory / "data", users=["ada"], process=True) as bus, bus.connect_as("ada") as ada:
        await ada.devices.set_recovery_code(new_recovery_code())
        account = account_of("ada", bus.url, directory)
        assert account.profile
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("XDG_CONFIG_HOME", str(directory))
            profile, _ = await enroll(ada, account.profile, "gateway", [])
        async with serve_phones(account, host_users=5) as ui:
            yield Home(bus, ada, ui, account.profile, LocalGateway(profile))


@pytest.fixture
def home(running_home: Home, monkeypatch: pytest.MonkeyPatch) -> Home:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(running_home.profile.identity.parent))
    return running_home


async def wait_source(browser: ClientSession, name: str, state: str) -> Any:
    async def find() -> Any:
        sources = (await call(browser, f"status?name={name}"))["sources"]
        return next((source for source in sources if source["state"] == state), None)

    return await eventually(find)


async def snoop(browser: ClientSession, name: str) -> list[tuple[int, str]]:
    """Return every response that could tell a hosted user about a source."""
    responses = [await fetch(browser, "GET", path) for path in ("status", f"status?name={name}", "server")]
    for control in ("expect", "pause", "resume", "test", "replace_secret", "revoke"):
        responses.append(await fetch(browser, "POST", f"sources/{control}", json={"name": name}))
    return responses


async def test_an_outsider_learns_nothing(home: Home) -> None:
    eve = await home.join("eve")
    before = await snoop(eve, "payroll")
    assert [status for status, _ in before] == [200, 200, *[404] * 7]
    office = await home.ada.create_room("office")
    lobby = await home.ada.create_room("lobby")
    await lobby.add("eve")
    _, ping = await home.add_job("payroll", office, lobby)
    async with home.run_gateway() as http:
        await http.post(f"{ping}/1")
        await wait_state(eve, lambda state: state["rooms"])
        assert await snoop(eve, "payroll") == before, "a member of only its second room"

        await call(eve, "rooms", name="office", history="shared")
        await wait_state(eve, lambda state: len(state["rooms"]) == 2)
        assert await snoop(eve, "payroll") == before, "the owner of a room with the same name"

        await office.add("eve")
        await wait_source(eve, "payroll", "failed")
        assert (await snoop(eve, "payroll"))[2:] == before[2:], "a member has no controls"

        await office.remove("eve")
        await wait_state(eve, lambda state: not all(room["role"] for room in state["rooms"]))
        assert await snoop(eve, "payroll") == before, "a former member"


async def test_a_late_member_sees_no_earlier_result_and_no_other_room(home: Home) -> None:
    kid = await home.join("kid")
    family = await home.ada.create_room("family", history="since-join")
    vault = await home.ada.create_room("vault")
    secret, ping = await home.add_job("camera", family, vault)
    async with home.run_gateway() as http:
        await http.post(f"{ping}/7")
        await http.post(ping)
        await http.post(f"/family?token={secret}", data="before")
        await family.add("kid")
        added_at = time.time()
        await eventually(lambda: time.time() > added_at + 1)  # a room's log has whole seconds
        source = await wait_source(kid, "camera", "ok")
        assert {field for field, value in source.items() if value} == {"name", "kind", "rooms", "state", "schedule"}
        assert source["rooms"] == {family.id: "family"}

        before = await snoop(kid, "camera")
        await http.post(f"/vault?token={secret}&priority=5", data="elsewhere")
        await vault.remove("gateway")
        await eventually(lambda: vault.id in home.gateway.status.load().lost_rooms)
        await wait_source(home.ui.local, "camera", "lost")
        assert await snoop(kid, "camera") == before

        await http.post(ping)
        source = await wait_source(kid, "camera", "ok")
        assert [result["outcome"] for result in source["results"]] == ["success"]
        assert source["next_run_at"] == source["heard_at"] + 3600
    await wait_source(kid, "camera", "unknown")
    status = await call(kid, "status")
    assert status["problem"] == "Alerts cannot arrive. Tell the person who runs the server."
    assert status["management"] is None


async def test_only_a_recent_success_is_ok(home: Home) -> None:
    phone = await home.ui.pair("phone")
    secret, ping = await home.add_job("backup", await home.ada.create_room("nas"))
    async with home.run_gateway() as http:
        await wait_source(phone, "backup", "new")
        for suffix, state in {"": "ok", "/start": "running", "/1": "failed"}.items():
            await http.post(ping + suffix)
            await wait_source(phone, "backup", state)
        home.gateway.set_schedule("backup", Schedule(period=1, grace=3600))  # which dismisses the failure
        await wait_source(phone, "backup", "waiting")
        await http.post(ping)
        await wait_source(phone, "backup", "due")
        home.gateway.tokens.set_budget("backup", Budget(messages=100))
        await http.post(f"/nas?token={secret}", data="x" * 1000, raise_for_status=False)
        await wait_source(phone, "backup", "over_budget")
    await wait_source(phone, "backup", "unknown")


async def test_replacing_a_secret_keeps_the_check(home: Home) -> None:
    old_secret, old_ping = await home.add_job("leaked", await home.ada.create_room("lab"))
    async with home.run_gateway() as http:
        await http.post(f"{old_ping}/1")
        before = await wait_source(home.ui.local, "leaked", "failed")
        settings = (await call(home.ui.local, "sources/replace_secret", name="leaked"))["settings"]
        for path in (old_ping, f"/lab?token={old_secret}"):
            assert (await http.post(path, raise_for_status=False)).status == 401
        after = await wait_source(home.ui.local, "leaked", "failed")
        assert (after["results"], after["schedule"]) == (before["results"], before["schedule"])
        assert after["next_run_at"] == after["heard_at"] + 3600
        await http.post(f"/lab?token={settings['Access token']}", data="hello")
        await http.post(URL(settings["Ping URL, for when it has nothing to send"]).path)
        await wait_source(home.ui.local, "leaked", "ok")
