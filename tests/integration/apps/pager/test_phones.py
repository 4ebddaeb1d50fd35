"""Attacks on the public listener: by a stranger, another website, a room member and a thief with a paired phone."""

import asyncio
import json
import re
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from aiohttp import ClientError, ClientSession
from yarl import URL

from tests.support.advice import advised
from tests.support.bus import run_bus
from tests.support.cli import CliUser
from tests.support.clients import BusEndpoint
from tests.support.directories import read_tree
from tests.support.phones import ORIGIN, PAGE, Interface, serve_phones
from tests.support.ui import account_of, call, wait_phase
from unibus.admin import new_recovery_code
from unibus.apps.pager.phones.pairing import CODE_LIFETIME, Pairings
from unibus.apps.ui.public.access import ATTEMPT_BURST, COOKIE
from unibus.apps.ui.routes import routes
from unibus.apps.ui.server import STATIC

pytestmark = pytest.mark.asyncio(loop_scope="module")
CODE = new_recovery_code()
OWN_ROUTES = [
    ("GET", "/api/session"),
    ("POST", "/api/subscribe"),
    ("GET", "/api/phone-check"),
    ("POST", "/api/phone-check/start"),
    ("POST", "/api/phone-check/report"),
]
ROUTES = [(route.method, re.sub(r"[{}]", "", route.path)) for route in routes] + [("GET", "/api/launch")]
CHAT = """
    GET events; GET users; GET devices/revoked; POST preview; POST direct; POST preferences/set_theme;
    POST invitations/room/accept; POST invitations/room/decline; GET rooms/room; GET ~changes; GET ~topic; GET ~older;
    GET ~around; GET ~newer; GET ~search; GET ~frames/position; GET ~messages/id; GET ~messages/id/body;
    GET ~messages/id/source; GET ~messages/id/data; GET ~files/blob; POST ~files; POST ~messages;
    POST ~messages/id/delete; POST ~read; POST ~visit; POST ~notifications/set_level; GET ~items; GET attention;
    GET ~messages/id/answer-problem; GET ~latest; GET status; GET journal; GET phones/activity;
    GET phones; POST phones/unpair; GET announcements; POST announcements/dismiss; POST preferences/dismiss_restore;
    POST ~messages/id/acknowledge/position; POST ~messages/id/deny/position; POST ~notifications/snooze;
    GET ~jobs; POST ~jobs/retry; POST ~jobs/cancel; POST ~jobs/dismiss; POST invites/is_own
""".replace("~", "rooms/room/")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def bus(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[BusEndpoint]:
    async with run_bus(
        tmp_path_factory.mktemp("phones") / "data", users=["ada", "bob", "carol", "dave"], process=True
    ) as node:
        async with node.connect_as("ada") as ada:
            await ada.devices.set_recovery_code(CODE)
        yield node


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def ui(bus: BusEndpoint) -> AsyncIterator[Interface]:
    (home := bus.data_dir.parent / "ada").mkdir()
    async with serve_phones(account_of("ada", bus.url, home)) as interface:
        yield interface


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def phone(ui: Interface) -> ClientSession:
    return await ui.pair("phone")


async def status(http: ClientSession, method: str, path: str | URL, **options: Any) -> int:
    async with http.request(method, path, **options) as response:
        assert "Access-Control-Allow-Origin" not in response.headers
        return response.status


async def redeem(ui: Interface, code: str, address: str) -> int:
    headers = {"X-Pairing-Code": code, "X-Forwarded-For": address}
    return await status(await ui.browser(), "POST", "/api/pair", headers=headers)


@pytest.mark.changes_bus
async def test_stranger_gets_only_the_page(ui: Interface, phone: ClientSession, bus: BusEndpoint) -> None:
    code = (await call(ui.local, "phones/pair", name="waiting"))["code"]
    saved = b"".join(read_tree(bus.data_dir.parent / "ada").values()).decode(errors="replace")
    assert phone.headers["Cookie"].partition("=")[2] not in saved
    assert code.replace("-", "") not in saved
    as_if_local = {"Authorization": ui.local.headers["Authorization"], "Host": "127.0.0.1", "X-Forwarded-For": "::1"}
    secrets = ("", code.replace("-", ""), "é", *re.findall(r'"token": "(\w+)"', saved))
    assert len(secrets) >= 4  # other tests pair browsers too
    for secret in secrets:
        stranger = await ui.browser(f"{COOKIE}={secret}", PAGE | as_if_local)
        assert {await status(stranger, *route) for route in ROUTES + OWN_ROUTES} == {401}
    stranger = await ui.browser()
    for path in ("/static/..%2fserver.py", "/static/", "/%61pi/users", "//api/users", "/static/../api/users"):
        assert await status(stranger, "GET", URL.build(path=path, encoded=True)) in {401, 403, 404}, path
    for name in ("a" * 300, "a/" * 3000, "%00", "%ff", "vendor", "logo.svg/a"):
        assert await status(stranger, "GET", URL.build(path=f"/static/{name}", encoded=True)) == 404, name
    async with stranger.get("/") as response:
        assert "frame-ancestors 'none'" in response.headers["Content-Security-Policy"]
        assert "data-paired" in await response.text()
    headers = {"Authorization": "", "Cookie": phone.headers["Cookie"]}
    assert await status(ui.local, "GET", "/api/invites", headers=headers) == 401


@pytest.mark.changes_bus
async def test_code_works_once_and_cannot_be_guessed(ui: Interface, monkeypatch: pytest.MonkeyPatch) -> None:
    replaced, code, late = [(await call(ui.local, "phones/pair", name=name))["code"] for name in ("a", "a", "b")]
    guesses = [await redeem(ui, "0" * 12, f"10.0.0.{number}, 192.0.2.1") for number in range(3 * ATTEMPT_BURST)]
    assert (guesses[:ATTEMPT_BURST], 429 in guesses) == ([401] * ATTEMPT_BURST, True)
    assert await redeem(ui, replaced, "192.0.2.2") == 401
    typed = code.lower().replace("-", " ").replace("0", "o")
    assert sorted(await asyncio.gather(*(redeem(ui, typed, "192.0.2.2") for _ in range(3)))) == [200, 401, 401]
    assert await status(ui.local, "POST", "/api/phones/pair", json={"name": "a"}) == 400
    expired = time.time() + CODE_LIFETIME
    monkeypatch.setattr("unibus.apps.pager.phones.pairing.time", type("Clock", (), {"time": lambda: expired}))
    assert await redeem(ui, late, "192.0.2.2") == 401


@pytest.mark.changes_bus
async def test_cookie_is_sent_again_only_once_a_month(phone: ClientSession, monkeypatch: pytest.MonkeyPatch) -> None:
    async def cookies_at(day: int) -> list[str]:
        clock = type("Clock", (), {"time": lambda: time.time() + day * 86400})
        monkeypatch.setattr("unibus.apps.ui.public.access.time", clock)
        async with phone.get("/api/session", raise_for_status=True) as response:
            return [f"{name}={cookie.value}" for name, cookie in response.cookies.items()]

    renewed = [phone.headers["Cookie"]]
    assert [await cookies_at(day) for day in (0, 29, 31, 32, 62)] == [[], [], renewed, [], renewed]


@pytest.mark.changes_bus
async def test_other_website_cannot_use_the_cookie(ui: Interface, phone: ClientSession) -> None:
    """SameSite does not stop a sibling subdomain or another port, and their images and links have no Origin."""
    code = (await call(ui.local, "phones/pair", name="tablet"))["code"]
    async with (await ui.browser()).post("/api/pair", headers={"X-Pairing-Code": code}) as response:
        cookie = response.cookies[COOKIE]
    assert (cookie["secure"], cookie["httponly"], cookie["samesite"], cookie["domain"]) == (True, True, "Strict", "")
    others = ("https://blog.example.org", f"{ORIGIN}:8470", f"{ORIGIN}.evil.invalid", "http://chat.example.org", "null")
    for headers in ({}, {"Origin": ORIGIN}, *(PAGE | {"Origin": origin} for origin in others)):
        site = await ui.browser(phone.headers["Cookie"], headers)
        attempts = (*ROUTES, *OWN_ROUTES, ("POST", "/api/pair"), ("OPTIONS", "/api/users"))
        assert {await status(site, *route) for route in attempts} == {403}, headers
    without_origin = await ui.browser(phone.headers["Cookie"], {"X-Requested-With": "unibus"})
    assert await status(without_origin, "POST", "/api/preview", json={"text": ""}) == 403


@pytest.mark.changes_bus
async def test_member_cannot_get_active_content_served(ui: Interface, phone: ClientSession) -> None:
    room = await call(ui.local, "rooms", name="files")
    files = f"/api/rooms/{room}/files"
    for name in ("a.svg", "a.html", "worker.js"):
        async with phone.post(files, params={"name": name}, data=b"<script>") as response:
            blob = await response.json()
        async with phone.get(f"{files}/{blob}") as response:
            assert response.content_type == "application/octet-stream"
            assert (response.headers["X-Content-Type-Options"], response.headers["Cache-Control"]) == (
                "nosniff",
                "no-store",
            )
        assert await status(phone, "GET", f"{files}/{blob}?preview") == 400
        assert await status(await ui.browser(phone.headers["Cookie"], {}), "GET", f"{files}/{blob}") == 403  # a link
    assert not re.search(
        r"""caches(?!\.match\("/session"\))|indexedDB|["']fetch["']""", (STATIC / "phone/worker.js").read_text()
    )


async def test_error_says_what_needs_the_computer(phone: ClientSession) -> None:
    async with phone.post("/api/direct", json={"handle": "nobody"}) as response:
        assert (await response.json())["message"] == "there is no user 'nobody': see People (on your computer)"


async def test_thief_has_only_the_routes_of_chat(phone: ClientSession) -> None:
    reachable = set()
    for method, path in ROUTES:
        async with phone.request(method, path) as response:
            if response.ok or not re.match(r"40[45]: ", (await response.json())["message"]):
                reachable.add(f"{method} {path.removeprefix('/api/')}")
    assert reachable == {route.strip() for route in CHAT.split(";")}


async def test_thief_cannot_do_more_through_them(ui: Interface, phone: ClientSession, bus: BusEndpoint) -> None:
    room = await call(ui.local, "rooms", name="ops")
    await call(ui.local, f"rooms/{room}/add", handle="bob")
    async with bus.connect_as("bob") as bob, bus.connect_as("carol") as carol:
        theirs = await (await bob.room(room)).send("theirs")
        await (trap := await carol.create_room("trap")).add("ada")
        direct = await carol.direct("ada")
    await call(phone, f"rooms/{room}/messages", id="mine", text="mine")
    while len(messages := (await call(phone, f"rooms/{room}/older"))["messages"]) < 2:  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    assert messages[0]["id"] == theirs.id
    for message, expected in zip(messages, (403, 200), strict=True):  # although ada owns the room
        deletion = {"near": message["position"], "whole_frame": True}
        assert (
            await status(phone, "POST", f"/api/rooms/{room}/messages/{message['id']}/delete", json=deletion) == expected
        )

    while len((local := await wait_phase(ui.local, "ready"))["invitations"]) < 2:  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    state = await wait_phase(phone, "ready")
    assert ([item["id"] for item in state["invitations"]], state["new_devices"]) == ([direct.id], [])
    assert (local["me"]["admin"], state["me"]["admin"], bus.url in json.dumps(state)) == (True, False, False)
    assert state["outbox"] is None
    # A new member of the state reaches phones, so it must be checked.
    assert set(state) == {
        *("phase", "version", "theme", "error", "warnings", "linking", "bus", "me", "last_room", "directory"),
        *("verified", "transfers", "rooms", "invitations", "new_devices", "outage", "next_notice", "withdrawn_notices"),
        *("problems", "waiting", "hosts", "own_host", "announcements", "has_gateway", "restored_from", "outbox"),
    }
    for answer in ("accept", "decline"):
        assert await status(phone, "POST", f"/api/invitations/{trap.id}/{answer}") == 404
    assert await status(phone, "POST", f"/api/invitations/{direct.id}/accept") == 200


@pytest.mark.changes_bus
async def test_unpairing_ends_requests_in_flight(ui: Interface, phone: ClientSession) -> None:
    room, thief = await call(ui.local, "rooms", name="uploads"), await ui.pair("lost")
    started = asyncio.Event()

    async def endless() -> AsyncIterator[bytes]:
        while True:
            yield b"x"
            started.set()
            await asyncio.sleep(0.01)

    upload = asyncio.create_task(status(thief, "POST", f"/api/rooms/{room}/files?name=a", data=endless()))
    async with thief.get("/api/events") as stream, phone.get("/api/events") as other:
        await started.wait()
        await call(ui.local, "phones/unpair", name="lost")
        assert await status(thief, "GET", "/api/users") == 401
        with pytest.raises(ClientError):
            await stream.read()
        with suppress(ClientError):
            assert await upload == 401
        await call(ui.local, "rooms", name="afterwards")
        while b"afterwards" not in await other.content.readline():
            pass


@pytest.mark.changes_bus
async def test_revocation_ends_all_for_good(bus: BusEndpoint, tmp_path: Path) -> None:
    account = account_of("dave", bus.url, tmp_path)
    assert account.profile is not None
    async with serve_phones(account) as ui:
        phone = await ui.pair("phone")
        async with phone.get("/api/users") as response:
            assert "unibus recovery new" in await response.text()
        await call(ui.local, "recovery-code/register", code=(code := new_recovery_code()), retyped=code)
        async with phone.get("/api/events") as stream, bus.connect_as("ada") as ada:
            assert stream.ok
            await ada.admin.revoke_user("dave")
            with pytest.raises(ClientError):
                await stream.read()
        assert await status(phone, "GET", "/api/session") == 401
        assert (await call(ui.local, "phones"))["browsers"] == []

    pairings = Pairings(account.profile)  # a recovery while the interface is stopped makes it another device
    pairings.bind("old")
    token = pairings.redeem(pairings.add("phone")[0])
    assert token
    pairings.bind("new")
    assert pairings.find(token) is None


@pytest.mark.changes_bus
async def test_commands_refuse_what_is_unsafe(bus: BusEndpoint, tmp_path: Path) -> None:
    carol, profile = CliUser(tmp_path, bus.url), account_of("carol", bus.url, tmp_path).profile
    assert profile is not None
    carol.environment["UNIBUS_IDENTITY"] = str(profile.identity)
    for url in ("http://chat.example.org", f"{ORIGIN}/chat", "chat.example.org", "https://a@chat.example.org"):
        assert "expected https://NAME" in carol.run_error("ui", "--public-url", url)
    assert "unibus recovery new" in carol.run_error("ui", "--public-url", ORIGIN)
    assert carol.run("recovery", "new", "--file", "code").status == 0
    result = carol.run("ui", "--public-url", ORIGIN)
    assert (result.status, "also runs the bus" in result.err, "--on-bus-host" in result.err) == (1, True, True)
    assert "start unibus ui --public-url" in carol.run_error("ui", "pair", "phone")
    assert carol.run_json(*advised(carol.run_error("ui", "unpair", "phone"), "ui phones")) == []
    taken_port = f"--public-port={URL(bus.url).port}"
    assert "choose another --public-port" in carol.run("ui", "--public-url", ORIGIN, "--on-bus-host", taken_port).err
