"""The web interface's routes for devices and recovery codes, without a browser."""

import textwrap
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import pytest_asyncio
from aiohttp import ClientSession

from tests.support.builders import identity
from tests.support.bus import run_bus
from tests.support.clients import BusEndpoint
from tests.support.directories import read_tree
from tests.support.ui import account_of, call, session_for, wait_phase
from unibus.admin import new_recovery_code
from unibus.apps.ui.server import serve_ui
from unibus.apps.ui.session.account import Account
from unibus.client._config.identity_file import new_identity
from unibus.crypto.invites import read_token

pytestmark = pytest.mark.asyncio(loop_scope="module")
CODE, OTHER_CODE = new_recovery_code(), new_recovery_code()


@asynccontextmanager
async def open_ui(account: Account, phase: str = "ready") -> AsyncIterator[ClientSession]:
    async with serve_ui(account) as link, session_for(link) as session:
        await wait_phase(session, phase)
        yield session


async def fail(http: ClientSession, path: str, **body: object) -> str:
    async with http.post(f"/api/{path}", json=body) as response:
        assert 400 <= response.status < 500
        text = await response.text()
        assert not any(code[:11] in text for code in (CODE, OTHER_CODE))
        return "{error}: {message}".format_map(await response.json())


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def bus(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[BusEndpoint]:
    async with run_bus(tmp_path_factory.mktemp("ui") / "data", users=["ada", "bob", "carol"], process=True) as node:
        async with node.connect_as("ada") as ada:
            await ada.devices.set_recovery_code(CODE)
        yield node


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def http(bus: BusEndpoint) -> AsyncIterator[ClientSession]:
    async with open_ui(account_of("ada", bus.url, bus.data_dir.parent)) as session:
        yield session


@pytest.mark.parametrize(
    ("path", "body", "error"),
    [
        ("devices/invite", {"name": "Not Valid"}, "invalid-input"),
        ("devices/invite", {"name": "first"}, "names are never reused"),
        ("devices/wait", {"token": "x"}, "not an invite token"),
        ("devices/revoke", {"names": ["missing"]}, "no device called 'missing'"),
        ("devices/lock", {"handle": "ada"}, "cannot lock yourself: revoke the device under Devices"),
        ("devices/lock", {"handle": "bob"}, "could never regain access: keep a device, or choose Revoke under People"),
        ("recovery-code/generate", {"current": OTHER_CODE}, "not your current recovery code"),
        ("recovery-code/generate", {"current": CODE[:-1]}, "type it again"),
        ("recovery-code/register", {"code": OTHER_CODE, "retyped": CODE, "current": CODE}, "not the new code"),
        ("recovery-code/register", {"code": OTHER_CODE, "retyped": OTHER_CODE}, "recovery-code-required"),
        ("directory/set_role", {"handle": "bob", "role": "admin"}, "recovery-code-required"),
        ("invites", {"role": "admin", "ttl": 60}, "recovery-code-required"),
        ("invites", {"role": "admin", "ttl": 60, "recovery_code": OTHER_CODE}, "invalid-input"),
        ("invites", {"role": "member", "ttl": 60, "url": "ftp://bus"}, "is not a server address"),
        ("rooms", {"name": "a\u200db"}, "without combined emoji"),
        ("setup/recover", {"code": CODE}, "already has a bus"),
    ],
)
async def test_errors_change_nothing(http: ClientSession, path: str, body: dict[str, object], error: str) -> None:
    await call(http, "devices")  # syncs the directory
    head = (await wait_phase(http, "ready"))["directory"]
    assert error in await fail(http, path, **body)
    assert (await wait_phase(http, "ready"))["directory"] == head


async def test_this_device_cannot_be_revoked(http: ClientSession) -> None:
    [name] = [device["name"] for device in await call(http, "devices") if device["current"]]
    assert "is this device" in await fail(http, "devices/revoke", names=[name])


@pytest.mark.changes_bus
async def test_withdrawn_token_ends_the_wait(http: ClientSession) -> None:
    token = (await call(http, "devices/invite", name="tablet", url=" "))["token"]
    assert [invite for invite in await call(http, "invites") if invite["role"] == "device"] == []
    await call(http, "devices/withdraw", token=token)
    assert "invite-revoked" in await fail(http, "devices/wait", token=token)


@pytest.mark.changes_bus
async def test_admin_changes_accept_the_code(http: ClientSession, bus: BusEndpoint) -> None:
    await call(http, "invites", role="admin", ttl=60, recovery_code=CODE)
    async with bus.connect_as("ada") as ada:
        await ada.admin.add_user("dan", identity("dan").card(), "admin", recovery_code=CODE)
    await call(http, "devices")
    assert "recovery-code-required" in await fail(http, "directory/revoke_user", handle="dan")
    assert (await call(http, "directory/revoke_user", handle="dan", recovery_code=CODE))["handle"] == "dan"


@pytest.mark.changes_bus
async def test_notice_outlasts_restarts_until_confirmed(bus: BusEndpoint, tmp_path: Path) -> None:
    account = account_of("carol", bus.url, tmp_path)
    code = new_recovery_code()  # other tests need OTHER_CODE to stay unregistered
    async with open_ui(account) as http:
        assert (await wait_phase(http, "ready"))["new_devices"] == []
        await call(http, "recovery-code/register", code=code, retyped=code)
    async with bus.connect_as("carol") as thief:
        await thief.devices.add("spare", new_identity(tmp_path / "spare.nk"))
        await thief.devices.revoke("spare")
    async with open_ui(account) as http:
        [notice] = (await wait_phase(http, "ready"))["new_devices"]
        assert notice["name"] == "spare"
        await call(http, "devices/confirm", id=notice["id"])
    async with open_ui(account) as http:
        assert (await wait_phase(http, "ready"))["new_devices"] == []
    assert not any(code[:11].encode() in content for content in read_tree(tmp_path).values())


@pytest.mark.changes_bus
async def test_link_token_needs_its_own_form_and_an_answer(
    http: ClientSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    token = (await call(http, "devices/invite", name="tablet"))["token"]
    invite = (await call(http, "invites", role="member", ttl=60))["token"]
    async with open_ui(account := Account.load(None, {}), "setup") as new:
        assert "a link token, not an invite" in await fail(new, "setup/join", invite=token, handle="")
        assert "not a link token" in await fail(new, "setup/link", token=invite, created_by_me=True)
        assert (await call(new, "setup/link", token=token))["handle"] == "ada"
        assert account.linking is None


@pytest.mark.parametrize(
    ("typed", "url"),
    [
        (" bus.example:8470/ ", "https://bus.example:8470"),
        ("localhost:8470", "http://localhost:8470"),
        ("127.0.0.1.example", "https://127.0.0.1.example"),
        ("http://bus.example ", "http://bus.example"),
    ],
)
@pytest.mark.changes_bus
async def test_address_needs_no_scheme(http: ClientSession, typed: str, url: str) -> None:
    invite = await call(http, "invites", role="member", ttl=60, url=typed)
    assert read_token(invite["token"]).url.rstrip("/") == url


@pytest.mark.changes_bus
async def test_token_is_found_in_pasted_text(http: ClientSession) -> None:
    token = (await call(http, "devices/invite", name="tablet", url="bus.example"))["token"]
    expected, lines = await call(http, "setup/link", token=token), textwrap.wrap(token, 60, break_on_hyphens=False)
    for text in (f"“{token}”", f"Run: unibus device link {token}. Thanks.", " ".join(lines), "\n> ".join(lines)):
        assert await call(http, "setup/link", token=text) == expected
    assert "not an invite token" in await fail(http, "setup/link", token=f"either {token} or {token}")


async def test_room_name_is_tidied(http: ClientSession, bus: BusEndpoint) -> None:
    room = await call(http, "rooms", name=" Cafe\u0301\u00a0 Plans \u2764\ufe0f ")
    async with bus.connect_as("ada") as ada:
        assert (await ada.room(room)).name == "Caf\u00e9 Plans \u2764"


async def test_topic_is_tidied(http: ClientSession) -> None:
    room = await call(http, "rooms", name="topics")
    await call(http, f"rooms/{room}/set_topic", text=" On call:\tbob ")
    assert await call(http, f"rooms/{room}/topic") == "On call: bob"


async def test_search_finds_either_apostrophe(http: ClientSession) -> None:
    room = await call(http, "rooms", name="apostrophes")
    await call(http, f"rooms/{room}/messages", id="both", text="I can't and won’t")
    assert len((await call(http, f"rooms/{room}/search?query=can’t+won't"))["messages"]) == 1


async def test_failed_recovery_leaves_no_account(
    bus: BusEndpoint, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    async with open_ui(Account.load(None, {}), "setup") as http:
        assert "does not accept" in await fail(http, "setup/recover", code=new_recovery_code(), url=bus.url)
    assert Account.load(None, {}).profile is None
