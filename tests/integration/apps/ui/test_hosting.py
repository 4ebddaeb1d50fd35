"""Attacks on a host: by a stranger, one hosted user on another and on the operator, an admin, and a thief."""

import asyncio
import json
import re
import shutil
import threading
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from aiohttp import ClientError, ClientSession

from tests.support.advice import advised
from tests.support.bus import RunningBus, run_bus
from tests.support.cli import CliUser
from tests.support.devices import random_identity
from tests.support.phones import ORIGIN, PAGE, Interface, serve_phones
from tests.support.polling import eventually
from tests.support.ui import account_of, call, wait_phase, wait_state
from unibus import Alert, Client, Profile, Room, connect
from unibus._machine import disk_reserve
from unibus.admin import new_recovery_code
from unibus.apps.pager.phones.pairing import MAX_HOSTED_BROWSERS, HostedPairings, hosted_profile, hosted_profiles
from unibus.apps.pager.rooms.feed import HOSTED_RECENT_BYTES, RECENT_MESSAGES, RETRY_INTERVAL
from unibus.apps.ui.public import hosting
from unibus.apps.ui.public.access import ATTEMPT_BURST, COOKIE, POLL_INTERVAL
from unibus.apps.ui.routes import routes, spool
from unibus.apps.ui.routes.table import Audience, audience_of
from unibus.apps.ui.session.account import Account
from unibus.apps.ui.views import render_worker
from unibus.client._config.identity_file import new_identity
from unibus.client.setup.join import redeem_token
from unibus.crypto.invites import read_token
from unibus.errors import ForbiddenError
from unibus.model.characters import MAX_QUESTION_CHARS
from unibus.model.headers import TextWithMembers
from unibus.profiles import accept_rollback

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.changes_bus]
OWN_ROUTES = [("GET", "session"), ("POST", "subscribe"), ("GET", "phone-check"), ("POST", "browsers/add")]
ROUTES = [(route.method, route.path.removeprefix("/api/")) for route in routes] + OWN_ROUTES
ADDRESSES = (f"10.0.{number // 250}.{number % 250}" for number in range(10_000))


@dataclass
class Site:
    """ada is the admin, and bob runs the host."""

    bus: RunningBus
    ada: Client
    ui: Interface
    profile: Profile

    async def invite(self, handle: str, **options: Any) -> str:
        options.setdefault("host", ORIGIN)
        return (await self.ada.admin.invite_user(handle=handle, **options)).text

    async def enter(self, path: str, secret: str, cookie: str = "") -> tuple[int, Any, ClientSession]:
        """Return the status, the body, and a browser with the response's cookie."""
        headers = {"X-Invite": secret, "X-Pairing-Code": secret, "X-Forwarded-For": next(ADDRESSES)}
        async with (await self.ui.browser(cookie)).post(f"/api/{path}", headers=headers) as response:
            cookie = f"{COOKIE}={response.cookies[COOKIE].value}" if response.cookies else ""
            return response.status, await response.json(), await self.ui.browser(cookie)

    async def join(self, handle: str) -> ClientSession:
        browser = (await self.enter("join", await self.invite(handle)))[2]
        await wait_phase(browser, "ready")
        return browser


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Site]:
    home = tmp_path_factory.mktemp("hosting")
    async with run_bus(home / "data", users=["ada", "bob"], process=True) as bus, bus.connect_as("ada") as ada:
        async with bus.connect_as("bob") as bob:
            await bob.devices.set_recovery_code(new_recovery_code())
        account = account_of("bob", bus.url, home)
        async with serve_phones(account, host_users=50) as ui:
            assert account.profile
            yield Site(bus, ada, ui, account.profile)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def gran(site: Site) -> ClientSession:
    return await site.join("gran")


async def fetch(http: ClientSession, method: str, path: str, **options: Any) -> tuple[int, str]:
    async with http.request(method, f"/api/{path}", **options) as response:
        return response.status, await (response.text() if path != "events" else asyncio.sleep(0, ""))


async def test_only_an_invite_for_this_host_is_admitted(site: Site) -> None:
    real, before = read_token(await site.invite("real")), hosted_profiles(site.profile)
    withdrawn = await site.ada.admin.invite_user(handle="gone", host=ORIGIN)
    await site.ada.admin.withdraw_invite(withdrawn)
    used = read_token(await site.invite("used"))
    await redeem_token(used, new_identity(site.bus.data_dir.parent / "used.nk"), None)
    unknown = replace(real, key=new_identity(site.bus.data_dir.parent / "forged.nk").signing)
    refused = [
        *(withdrawn.text, used.text, unknown.text, replace(real, bus="A" * 43).text),
        await site.invite("unmarked", host=None),
        await site.invite("foreign", host="https://other.example.org"),
        (await site.ada.devices.invite("laptop")).text,
    ]
    for path in ("host", "invite", "join"):
        assert {(await site.enter(path, token))[0] for token in refused} == {403}
        assert {(await site.enter(path, token))[0] for token in ("", real.id, real.text[:40])} == {400}
    assert hosted_profiles(site.profile) == before
    status, _, admin = await site.enter("host", replace(real, url="http://127.0.0.1:1").text)  # which is ignored
    assert (status, (await fetch(admin, "GET", "session"))[0]) == (200, 401)
    assert {(await fetch(admin, *route))[0] for route in ROUTES} == {401}


async def test_link_works_until_a_cookie_is_used(site: Site, gran: ClientSession) -> None:
    token = await site.invite("kid")
    assert (await site.enter("invite", token))[:2] == (200, {"handle": "kid", "inviter": "ada"})
    for path in ("join", "pair"):
        assert (await site.enter(path, token, gran.headers["Cookie"]))[0] == 409
    lost, kept = [(await site.enter("join", token))[2] for _ in range(2)]
    assert [(await fetch(browser, "GET", "session"))[0] for browser in (lost, kept)] == [401, 200]
    assert [(await site.enter(path, token))[0] for path in ("host", "invite", "join")] == [403, 403, 403]
    assert (await wait_phase(kept, "ready"))["me"]["handle"] == "kid"

    await site.ada.admin.revoke_user("kid")

    async def is_signed_out() -> bool:
        return (await fetch(kept, "GET", "session"))[0] == 401

    await eventually(is_signed_out)
    assert (await site.enter("host", token))[0] == 403


async def test_link_has_a_rate_limit_from_any_address(site: Site) -> None:
    token = await site.invite("eager")
    statuses = [(await site.enter(path, token))[0] for path in ("host", "invite", "join") * ATTEMPT_BURST]
    assert set(statuses[:ATTEMPT_BURST]) == {200}
    assert set(statuses[ATTEMPT_BURST:]) - {200} == {429}


@pytest.mark.parametrize("end", ["revoked", "moved", "still-marked"])
async def test_keys_are_deleted_once_the_directory_revokes_them(site: Site, gran: ClientSession, end: str) -> None:
    token = await site.invite(end)
    browser = (await site.enter("join", token))[2]
    await wait_phase(browser, "ready")
    await call(browser, "preferences/set_theme", theme="dark")  # so that there is a preferences file
    profile = hosted_profile(site.profile, read_token(token).id)
    if end == "revoked":
        await site.ada.admin.revoke_user(end)
    else:
        laptop = random_identity()
        async with connect(profile=profile) as first:
            await first.devices.add("laptop", laptop)
            if end == "still-marked":
                await first.devices.set_recovery_code(new_recovery_code())
        async with connect(site.bus.url, laptop) as moved:
            await moved.devices.revoke("first")
            assert bool(moved.user.host) == (end == "still-marked")

    async def is_deleted() -> bool:
        return profile not in hosted_profiles(site.profile)

    await eventually(is_deleted)
    assert (await fetch(browser, "GET", "session"))[0] == 401
    assert {(await site.enter(path, token))[0] for path in ("host", "invite", "join")} == {403}
    assert list(profile.identity.parent.glob(f"*{profile.identity.stem}*")) == []
    await call(gran, "session")


async def test_keys_outlast_a_node_that_has_lost_their_user(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", users=["ada", "bob"], process=True) as bus:
        account = account_of("bob", bus.url, tmp_path)
        assert account.profile
        await bus.stop()
        await asyncio.to_thread(shutil.copytree, bus.data_dir, tmp_path / "old")
        await bus.start()
        async with serve_phones(account, host_users=1) as ui:
            async with bus.connect_as("ada") as ada:
                browser = await Site(bus, ada, ui, account.profile).join("late")
            (late,) = hosted_profiles(account.profile)
            await bus.stop()
            await asyncio.to_thread(shutil.rmtree, bus.data_dir)
            (tmp_path / "old").rename(bus.data_dir)
            await bus.start()
            await wait_state(ui.local, lambda state: state["warnings"])
            await accept_rollback(lambda _: asyncio.sleep(0, True), account.profile)
            await wait_state(ui.local, lambda state: not state["warnings"] and not state["error"])
            await asyncio.sleep(2 * RETRY_INTERVAL)  # the host has looked at the restored directory
            assert late.identity.exists()
            await call(browser, "session")


async def test_reset_clears_silenced_rooms(site: Site, tmp_path: Path) -> None:
    account = account_of("bob", site.bus.url, tmp_path)
    assert account.profile
    room = await site.ada.create_room("alarms")
    path = f"rooms/{room.id}/notifications/set_level"

    async def wait_level(browser: ClientSession, level: str) -> None:
        expected: list[object] = [(level, [])]
        await wait_state(
            browser, lambda state: [(room["level"], room["snoozes"]) for room in state["rooms"]] == expected
        )

    async with serve_phones(account, host_users=1) as ui:
        host = replace(site, ui=ui)
        thief = await host.join("uncle")
        await room.add("uncle")
        await wait_level(thief, "all")
        await call(thief, path, level="backup")
        await call(thief, f"rooms/{room.id}/notifications/snooze", seconds=86400)
        pairings = HostedPairings(*hosted_profiles(account.profile))
        phone = (await host.enter("pair?confirm", pairings.reset()[0]))[2]
        await wait_level(phone, "all")
        await call(phone, path, level="mentions")
    async with serve_phones(Account(account.profile), host_users=1) as ui:  # a reset applies only once
        phone = await ui.browser(phone.headers["Cookie"])
        await wait_level(phone, "mentions")
        await asyncio.sleep(2 * POLL_INTERVAL)
        await wait_level(phone, "mentions")
    code = pairings.reset()[0]  # while the host is stopped
    async with serve_phones(Account(account.profile), host_users=1) as ui:
        await wait_level((await replace(site, ui=ui).enter("pair?confirm", code))[2], "all")


async def test_no_route_reaches_another_user(site: Site, gran: ClientSession) -> None:
    thief, phone = await site.join("mallory"), await site.ui.pair("phone")
    shared = await site.ada.create_room("family")
    await shared.add("gran")
    await wait_state(gran, lambda state: state["rooms"])
    for victim, room in ((gran, shared.id), (phone, await call(site.ui.local, "rooms", name="private"))):
        blob = json.loads((await fetch(victim, "POST", f"rooms/{room}/files?name=a", data=b"secret"))[1])
        position = await call(victim, f"rooms/{room}/messages", id="m", text="secret", blob=blob)
        ids = {"room": room, "blob": blob, "id": "m", "position": position}
        for method, path in (route for route in ROUTES if "{room}" in route[1]):
            statuses = set()
            for params in (
                *({}, {"near": position}, {"position": position}, {"after": position}, {"query": "secret"}),
                *({"start": position, "positions": position}, {"id": "n"}, {"level": "none"}),
                {"near": position, "whole_frame": "true"},
                {"near": position, "reply": position},
                {"seconds": 60},
                {"through": [1, 0]},
                *({"handle": "mallory"}, {"text": "mine"}, {"max_age": 60, "max_bytes": 2**20}),
            ):
                options = {"params" if method == "GET" else "json": params}
                statuses.add((await fetch(thief, method, path.format(**ids), **options))[0])
            assert {404} <= statuses <= {400, 404}, path

    reachable: dict[ClientSession, set[str]] = {thief: set(), phone: set()}
    for browser, paths in reachable.items():
        for method, path in ROUTES:
            status, text = await fetch(browser, method, re.sub("[{}]", "", path))
            assert browser is phone or not re.search("secret|private|unibus |epoch|\\bkey\\b", text), path
            if status == 200 or not re.match("40[45]: ", json.loads(text)["message"]):
                paths.add(path)
    hosted = {route.path.removeprefix("/api/") for route in routes if audience_of(route.handler) is Audience.HOSTED}
    assert reachable[thief] ^ reachable[phone] == hosted | {"browsers/add"}
    await call(thief, "preferences/set_theme", theme="dark")
    states = [await wait_phase(browser, "ready") for browser in (thief, gran, site.ui.local)]
    assert [(state["me"]["handle"], state["theme"], len(state["rooms"])) for state in states] == [
        ("mallory", "dark", 0),
        ("gran", "system", 1),
        ("bob", "system", 1),
    ]
    assert len({(await call(browser, "session"))["push_key"] for browser in (thief, gran, phone)}) == 3


async def test_reset_cuts_off_a_thief(site: Site) -> None:
    token = await site.invite("aunt")
    thieves = [(await site.enter("join", token))[2]]
    while (response := await fetch(thieves[0], "POST", "browsers/add"))[0] == 200:
        code = json.loads(response[1])
        assert (await site.enter("pair", code))[1] == {"handle": "aunt"}
        thieves.append((await site.enter("pair?confirm", code))[2])
    assert len(thieves) == MAX_HOSTED_BROWSERS
    pairings = HostedPairings(hosted_profile(site.profile, read_token(token).id))
    pairings.remove("Browser 5")
    spare, first = (
        json.loads((await fetch(thieves[0], "POST", "browsers/add"))[1]),
        next(iter(pairings.browsers().values())),
    )
    operator = CliUser(site.profile.identity.parent, site.bus.url)
    operator.environment["UNIBUS_IDENTITY"] = str(site.profile.identity)
    advice = operator.run_error("ui", "hosted", "reset", "bob")
    listing = operator.run_ok(*advised(advice, "ui hosted list"))
    assert re.search(r"aunt +4 ", listing)
    async with thieves[0].get("/api/events") as stream:
        (link,) = await asyncio.to_thread(operator.run_json, "ui", "hosted", "reset", "aunt")
        with pytest.raises(ClientError):
            await stream.read()
    with pytest.raises(ForbiddenError):  # a request that was already past the guard
        pairings.add_for(first)
    assert {(await fetch(thief, "GET", "session"))[0] for thief in thieves} == {401}
    assert [(await site.enter(*attempt))[0] for attempt in (("pair?confirm", spare), ("join", token))] == [401, 403]
    browser = (await site.enter("pair?confirm", link["code"]))[2]
    assert (await wait_phase(browser, "ready"))["me"]["handle"] == "aunt"
    assert (await site.enter("pair?confirm", link["code"]))[0] == 401


async def test_one_user_cannot_exhaust_the_host(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    hog, other, room = await site.join("hog"), await site.join("other"), await site.ada.create_room("large")
    for handle, browser in (("hog", hog), ("other", other)):
        await room.add(handle)
        await wait_state(browser, lambda state: state["rooms"] and state["rooms"][0]["loaded"])
    files, size = f"rooms/{room.id}/files?name=a", spool.MAX_FILE_BYTES

    async with AsyncExitStack() as stack:

        async def stall(length: int) -> asyncio.StreamReader:
            reader, writer = await asyncio.open_connection("127.0.0.1", int(site.ui.url.rpartition(":")[2]))
            stack.callback(writer.close)
            headers = PAGE | {"Host": "a", "Cookie": hog.headers["Cookie"], "Content-Length": str(length)}
            writer.write(
                "\r\n".join([f"POST /api/{files} HTTP/1.1", *map(": ".join, headers.items()), "", "a"]).encode()
            )
            return reader

        assert b" 413 " in await (await stall(size + 1)).readline()
        status, text = await fetch(hog, "POST", "preview", json={"text": "a" * hosting.MAX_BODY_BYTES})
        assert (status, "send it in parts" in text) == (413, True)
        assert (await fetch(hog, "POST", files, data=b"a" * 2**16, compress=True))[0] == 411
        monkeypatch.setattr(disk_reserve, "reserve_size", lambda total: total)
        assert (await fetch(hog, "POST", files, data=b"a" * (disk_reserve.MEMORY_BYTES + 1)))[0] == 503
        monkeypatch.setattr("unibus.apps.ui.routes.files.IDLE_TIMEOUT", 0.01)
        assert b" 408 " in await (await stall(2)).readline()
        monkeypatch.undo()
        for _ in range(hosting.MAX_OPEN_REQUESTS):
            await stall(size)

        async def is_refused() -> bool:
            return (await fetch(hog, "GET", "session"))[0] == 503

        await eventually(is_refused)
        assert (await fetch(other, "POST", files, data=b"a"))[0] == 200
        # Only the bytes that have arrived count: one for each running upload.
        monkeypatch.setattr(spool, "MAX_TOTAL_BYTES", hosting.MAX_RUNNING_TRANSFERS + 1)
        assert (await fetch(other, "POST", files, data=b"a"))[0] == 200
        assert (await fetch(other, "POST", files, data=b"ab"))[0] == 503

    first, *_, last = [await room.send("@other ".ljust(HOSTED_RECENT_BYTES // 2, "a")) for _ in range(4)]
    state = await wait_state(other, lambda state: state["rooms"][0]["last"] == f"{last.sequence}.{last.offset}")
    assert (
        await call(other, f"rooms/{room.id}/newer?live=true&after={first.sequence}.{first.offset}") is None
    )  # not in memory
    assert state["rooms"][0]["important"] == 3
    assert len((await call(other, f"rooms/{room.id}/older"))["messages"]) == 4
    large = await room.send("a" * HOSTED_RECENT_BYTES)  # it is the only one in memory
    await wait_state(other, lambda state: state["rooms"][0]["last"] == f"{large.sequence}.{large.offset}")
    await (await room.history(1))[0].delete()
    state = await wait_state(other, lambda state: state["rooms"][0]["deleted"])
    assert state["rooms"][0]["last"] == f"{last.sequence}.{last.offset}"


async def open_room(site: Site, handle: str) -> tuple[ClientSession, Room]:
    """Return the browser of a new hosted user, and their only room."""
    browser = await site.join(handle)
    room = await site.ada.create_room(f"with {handle}")
    await room.add(handle)
    await wait_state(browser, lambda state: state["rooms"] and state["rooms"][0]["loaded"])
    return browser, room


async def test_slow_markdown_is_charged_to_its_sender(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    browser, room = await open_room(site, "viewer")
    monkeypatch.setattr("unibus.apps.ui.views.messages.SENDER_QUOTAS", render_worker.SenderQuotas())
    for name, value in (("NORMAL_MESSAGE_SECONDS", 0), ("QUOTA_BURST", 0), ("SENDER_RATE", 1e-12)):
        monkeypatch.setattr(render_worker, name, value)  # so every sender has time for one message
    await room.send("**one**", content_type="text/markdown")
    await room.send("**two**", content_type="text/markdown")
    last = await call(browser, f"rooms/{room.id}/messages", id="three", text="**three**", markdown=True)
    await wait_state(browser, lambda state: state["rooms"][0]["last"] == last)
    for expected in ([True, False, True], [False, False, False]):
        page = await call(browser, f"rooms/{room.id}/older")
        assert ["<strong>" in message["html"] for message in page["messages"]] == expected

    await room.send_question("Run this?", ["viewer"], code="true\n" * (MAX_QUESTION_CHARS // 4), timeout=3600)
    await wait_state(browser, lambda state: state["rooms"][0]["last"] != last)
    page = await call(browser, f"rooms/{room.id}/older")
    assert page["messages"][-1]["question"]["for_me"]


async def test_sending_does_not_wait_for_rendering(site: Site) -> None:
    browser, room = await open_room(site, "writer")
    release = threading.Event()
    busy = asyncio.create_task(render_worker.run_job(release.wait))
    try:
        async with asyncio.timeout(30):
            await call(browser, f"rooms/{room.id}/messages", id="hello", text="hello")
    finally:
        release.set()
        await busy


@pytest.mark.parametrize("flood", ["pings", "large"])
async def test_flood_does_not_reset_the_unread_count(site: Site, flood: str) -> None:
    browser, room = await open_room(site, flood)
    for number in range(5):
        await room.send(f"please read {number}")
    if flood == "pings":
        ping = Alert("", status="resolved", sequence_id="backup", expect=3600)
        *_, last = await asyncio.gather(*(room.send(ping) for _ in range(RECENT_MESSAGES)))
        expected = 5
    else:
        last = await room.send("a" * HOSTED_RECENT_BYTES)
        expected = 6
    state = await wait_state(browser, lambda state: state["rooms"][0]["last"] == f"{last.sequence}.{last.offset}")
    assert state["rooms"][0]["unread"] == expected


async def test_another_event_stream_ends_the_oldest(site: Site) -> None:
    browser = await site.join("tabs")
    async with AsyncExitStack() as stack:
        count = hosting.MAX_EVENT_STREAMS + 1
        oldest, *others = [await stack.enter_async_context(browser.get("/api/events")) for _ in range(count)]
        with pytest.raises(ClientError):
            await oldest.read()
        await call(browser, "preferences/set_theme", theme="dark")
        for stream in others:
            await stream.content.readuntil(b'"dark"')


async def test_searches_take_turns_and_let_other_requests_pass(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    browser = await site.join("seeker")
    room = await site.ada.create_room("archive")
    await room.add("seeker")
    await wait_state(browser, lambda state: state["rooms"] and state["rooms"][0]["loaded"])
    started: asyncio.Queue[None] = asyncio.Queue()
    release = asyncio.Event()

    async def read_slowly(*_: object, **_options: object) -> list[object]:
        started.put_nowait(None)
        await release.wait()
        return []

    monkeypatch.setattr("unibus.client.room.Room.history", read_slowly)
    paths = [f"rooms/{room.id}/search?query=a", f"rooms/{room.id}/messages/a?near=1.0&exhaustive=true"] * 2
    searches = asyncio.gather(*(fetch(browser, "GET", path) for path in paths))
    await started.get()
    await call(browser, "preview", text="a")
    release.set()
    assert [status for status, _ in await searches] == [200, 404] * 2


async def test_codes_for_another_browser_have_a_rate_limit(site: Site) -> None:
    browser = await site.join("codes")
    statuses = [(await fetch(browser, "POST", "browsers/add"))[0] for _ in range(2 * ATTEMPT_BURST)]
    assert set(statuses) == {200, 429}


async def test_pages_and_abandoned_sends_are_bounded(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    reader, room = await site.join("reader"), await site.ada.create_room("logs")
    sent = [await room.send("a" * 600_000) for _ in range(5)]
    await room.add("reader")
    await wait_state(reader, lambda state: state["rooms"] and state["rooms"][0]["loaded"])
    path, positions = f"rooms/{room.id}", [f"{item.sequence}.{item.offset}" for item in sent]
    pages = [await call(reader, f"{path}/older{query}") for query in ("", *(f"?before={p}" for p in positions[3::-2]))]
    assert [([item["position"] for item in page["messages"]], page["older"]) for page in pages] == [
        (positions[3:], True),
        (positions[1:3], True),
        (positions[:1], False),
    ]
    assert len(await call(reader, f"{path}/newer?after=0.0")) == 2
    assert (await call(reader, f"{path}/search?query=a"))["next"] == positions[3]
    assert await call(reader, f"{path}/search?query=z") == {"messages": [], "searched": 5, "next": None}
    monkeypatch.setattr("unibus.apps.pager.rooms.sender.MAX_SENDS", 0)
    assert (await fetch(reader, "POST", f"{path}/messages", json={"id": "m"}))[0] == 503


@pytest.mark.parametrize("place", ["headers", "closing"])
async def test_many_short_header_values_count_as_memory(site: Site, place: str) -> None:
    reader, room = await site.join(place), await site.ada.create_room(place)
    members = {"headers": {f"{number:x}": "ab" for number in range(1400)}, "closing": [{}] * 5000}
    await asyncio.gather(*(room.send_nowait(TextWithMembers("a", **{place: members[place]})) for _ in range(40)))
    await room.add(place)
    await wait_state(reader, lambda state: state["rooms"] and state["rooms"][0]["loaded"])
    page = await call(reader, f"rooms/{room.id}/older")
    assert (len(page["messages"]) < 15, page["older"]) == (True, True)
    assert (await call(reader, f"rooms/{room.id}/search?query=z"))["searched"] == 40


async def test_handle_that_is_invited_again_ends_the_user_whom_a_restore_lost(site: Site, tmp_path: Path) -> None:
    account = account_of("bob", site.bus.url, tmp_path)
    assert account.profile
    new_identity((lost := hosted_profile(account.profile, "lost")).identity)  # the directory does not know it
    (pairings := HostedPairings(lost)).set_handle("niece")
    pairings.set_invited(invited=True)
    cookie = f"{COOKIE}={pairings.redeem_invite()}"
    async with serve_phones(account, host_users=1) as ui:
        restored, token = replace(site, ui=ui), await site.invite("niece")
        assert (await restored.enter("join", token, cookie))[0] == 409
        assert (await restored.enter("host", token))[0] == 200

        async def can_join() -> bool:
            return (await restored.enter("join", token, cookie))[0] == 200

        await eventually(can_join)
    assert not pairings.handle  # or `reset` could pick this one, and leave a thief signed in
    assert lost.identity.exists()  # no record has revoked it


async def test_joining_survives_a_kill_at_each_step(site: Site, tmp_path: Path) -> None:
    account = account_of("bob", site.bus.url, tmp_path)
    assert account.profile
    tokens = [read_token(await site.invite(f"step{step}")) for step in range(5)]
    for step, token in enumerate(tokens[:4]):
        profile = hosted_profile(account.profile, token.id)
        identity = new_identity(profile.identity) if step >= 1 else None
        if step >= 2:
            HostedPairings(profile).set_invited(invited=True)
        if identity and step >= 3:
            await redeem_token(token, identity, None, state=profile.state_path)
    hosted_profile(account.profile, "damaged").identity.touch(0o600)
    async with serve_phones(Account(account.profile), host_users=4) as ui:
        restarted = replace(site, ui=ui)
        assert {(await restarted.enter("invite", token.text))[0] for token in tokens} == {200}  # the page asks first
        browsers = [(await restarted.enter("join", token.text))[2] for token in tokens[:4]]
        for step, browser in enumerate(browsers):
            assert (await wait_phase(browser, "ready"))["me"]["handle"] == f"step{step}"
        assert (await restarted.enter("host", tokens[4].text))[0] == 409
        state = hosted_profile(account.profile, tokens[0].id).state_path
        state.with_name(f"{state.name}.ui-browsers").write_text("{")
        await call(browsers[3], "session")
    async with serve_phones(Account(account.profile)) as ui:  # hosting is off by default
        assert (await replace(site, ui=ui).enter("host", tokens[4].text))[0] == 401
        assert (await fetch(await ui.browser(browsers[3].headers["Cookie"]), "GET", "session"))[0] == 401
