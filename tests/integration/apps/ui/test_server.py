"""The interface in a whole server: attacks on the first run's link and on administrators' browsers."""

import asyncio
import re
import ssl
import time
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from aiohttp import ClientError, ClientSession
from yarl import URL

from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus
from tests.support.directories import read_tree
from tests.support.phones import ORIGIN, PAGE, Interface, serve_phones, subscribe
from tests.support.polling import eventually
from tests.support.push_service import PushService, run_push_service
from tests.support.ui import call, wait_phase
from unibus import Alert, Profile, connect
from unibus._errors import UnreachableError
from unibus._machine.profile_files import list_for_backup
from unibus._machine.server_layout import PORTS_VARIABLE, ServerLayout
from unibus.admin import new_recovery_code
from unibus.apps._setup_link import LINK_LIFETIME, renew_link
from unibus.apps._sources.checks import build_own_ping
from unibus.apps._sources.tokens import open_tokens
from unibus.apps.pager.phones.pairing import Pairings
from unibus.apps.pager.self_test.verdict import NOT_DELIVERING
from unibus.apps.ui.public.access import COOKIE
from unibus.apps.ui.routes import routes
from unibus.apps.ui.routes.table import Audience, audience_of
from unibus.apps.ui.session.account import Account
from unibus.client._admin.admin import Admin
from unibus.client._config.identity_file import new_identity
from unibus.client._membership.devices import Devices
from unibus.client._state.trust_store import TrustStore
from unibus.client.setup.bootstrap import create_bus
from unibus.client.setup.join import redeem_token
from unibus.crypto.invites import read_token
from unibus.errors import AccessError, UnknownUserError
from unibus.profiles import init_profile, load_identity, load_profile, resolve_profile

pytestmark = pytest.mark.asyncio(loop_scope="module")
ADDRESSES = (f"10.1.{number // 250}.{number % 250}" for number in range(10_000))
STEPS = ("describe", "start", "finish")


@dataclass
class Server:
    """A node without a bus, and the environment that `unibus serve` gives the interface."""

    bus: RunningBus
    home: Path

    @property
    def profile(self) -> Profile:
        return resolve_profile(None)

    def link(self) -> str | None:
        """Return the secret of a new link."""
        link = renew_link(ORIGIN, ServerLayout.load())
        return link and link.removeprefix(f"{ORIGIN}/#setup=")

    def serve(self, *push_services: str) -> AbstractAsyncContextManager[Interface]:
        account = Account.load(None, {})
        phase = "ready" if account.profile else "setup"
        return serve_phones(account, *push_services, phase=phase, host_users=50, in_server=True)


@asynccontextmanager
async def run_server(home: Path) -> AsyncIterator[Server]:
    async with run_bus(home / "data", process=True) as bus:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("XDG_CONFIG_HOME", str(home / "config"))
            patch.setenv("UNIBUS_DATA_DIR", str(bus.data_dir))
            patch.setenv(PORTS_VARIABLE, f"node={URL(bus.url).port}")
            yield Server(bus, home)


async def enter(ui: Interface, path: str, secret: str | None, **body: object) -> tuple[int, Any, ClientSession]:
    """Send a request without a cookie. Return the status, the body, and a browser with the response's cookie."""
    headers = dict.fromkeys(("X-Setup", "X-Invite", "X-Pairing-Code"), secret or "")
    headers["X-Forwarded-For"] = next(ADDRESSES)
    async with (await ui.browser()).post(f"/api/{path}", headers=headers, json=body) as response:
        cookie = f"{COOKIE}={response.cookies[COOKIE].value}" if response.cookies else ""
        return response.status, await response.json(), await ui.browser(cookie)


async def attempt(http: ClientSession, path: str, **body: object) -> tuple[int, Any]:
    async with http.request("POST" if body else "GET", f"/api/{path}", json=body or None) as response:
        return response.status, await response.json()


def fail_after(patch: pytest.MonkeyPatch, owner: type, name: str) -> None:
    """End the request right after a method has had its effect, as a kill would."""
    original = getattr(owner, name)

    async def method(*arguments: object, **options: object) -> None:
        await original(*arguments, **options)
        raise UnreachableError("killed")

    patch.setattr(owner, name, method)


async def test_first_run_survives_a_kill_at_each_step(tmp_path: Path) -> None:
    async def die(_store: TrustStore) -> None:
        raise UnreachableError("killed")

    async with run_server(tmp_path) as server:
        async with server.serve() as ui:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(TrustStore, "save", die)  # the node has the bus, and nothing here knows its id
                assert (await enter(ui, "first-run/start", server.link(), handle="ada"))[1]["message"] == "killed"
        async with server.serve() as ui:
            link = server.link()
            assert (await enter(ui, "first-run/describe", link))[1] == {"handle": "ada", "has_sheet": False}
            with pytest.MonkeyPatch.context() as patch:
                fail_after(patch, Admin, "add_user")
                assert (await enter(ui, "first-run/start", link, handle="ada"))[1]["message"] == "killed"
        async with server.serve() as ui:
            link = server.link()
            code = (await enter(ui, "first-run/start", link, handle="ada"))[1]["code"]
            with pytest.MonkeyPatch.context() as patch:
                fail_after(patch, Devices, "set_recovery_code")
                assert (await enter(ui, "first-run/finish", link, code=code, retyped=code))[1]["message"] == "killed"
        async with server.serve() as ui:
            link = server.link()
            assert (await enter(ui, "first-run/describe", link))[1] == {"handle": "ada", "has_sheet": True}
            other = new_recovery_code()  # of someone who has read the link in the log
            assert (await enter(ui, "first-run/start", link, handle="eve"))[0] == 409
            assert (await enter(ui, "first-run/finish", link, code=other, retyped=other))[0] == 400
            _, lost_source, lost = await enter(ui, "first-run/finish", link, retyped=code)
            _, source, browser = await enter(ui, "first-run/finish", link, retyped=code)
            assert (await attempt(lost, "session"))[0] == 401
            state = await wait_phase(browser, "ready")
            assert (state["me"]["handle"], state["me"]["admin"]) == ("ada", True)
            assert [room["members"] for room in state["rooms"] if room["name"] == "alerts"] == [2]
            tokens = open_tokens(load_profile("gateway"))
            assert (tokens.find(lost_source["token"]), bool(tokens.find(source["token"]))) == (None, True)
        assert server.link() is None


async def test_bus_that_a_command_has_created_has_no_link(tmp_path: Path) -> None:
    async with run_server(tmp_path) as server, server.serve() as ui:
        link = server.link()
        await init_profile(ServerLayout.load().token_path.read_text(), "ada", url=server.bus.url)
        assert {(await enter(ui, f"first-run/{step}", link, handle="eve"))[0] for step in STEPS} == {403}
        assert server.link() is None
        await wait_phase(ui.local, "ready")  # without a restart
        ServerLayout.load().token_path.write_text("as if the node had lost its data")
        assert server.link() is None


async def test_first_run_that_commands_have_finished_ends(tmp_path: Path) -> None:
    async with run_server(tmp_path) as server, server.serve() as ui:
        await enter(ui, "first-run/start", server.link(), handle="ada")
        code = new_recovery_code()
        await call(ui.local, "recovery-code/register", code=code, retyped=code)
        await call(await ui.pair("phone"), "session")
        assert server.link() is None  # so the backups begin


async def test_hostile_node_cannot_hand_over_its_own_bus(tmp_path: Path) -> None:
    async def lose_request(*_arguments: object, **_options: object) -> None:
        raise UnreachableError("no response")

    async with run_server(tmp_path) as server, server.serve() as ui:
        link = server.link()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("unibus.client._http.api.ControlApi.create_bus", lose_request)
            assert (await enter(ui, "first-run/start", link, handle="owner"))[0] == 503
        await server.bus.bootstrap()
        async with server.bus.connect_as("ada") as node_admin:  # it has seen the owner's card in that request
            await node_admin.admin.add_user("owner", load_identity(server.profile.identity).card(), "admin")
        for _ in range(2):
            assert "did not create" in (await enter(ui, "first-run/start", link, handle="owner"))[1]["message"]


async def test_self_test_watches_a_new_gateway_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The only probe runs before the gateway is set up, and then the gateway misses a heartbeat."""

    async def is_overdue() -> bool:
        return bool((await wait_phase(owner, "ready"))["waiting"])

    monkeypatch.setattr("unibus.apps.pager.self_test.probes.INTERVAL", 3600)
    monkeypatch.setattr("unibus.apps.pager.self_test.probes.RETRY_INTERVAL", 3600)
    monkeypatch.setattr("unibus.apps.pager.changes.MAX_INTERVAL", 0.5)
    monkeypatch.setattr("unibus.apps.pager.rules.reminders.OVERDUE_GRACE", 0)
    async with run_server(tmp_path) as server, run_push_service(tmp_path) as service:
        monkeypatch.setattr("aiohttp.connector._SSL_CONTEXT_VERIFIED", ssl.create_default_context(cafile=service.ca))
        async with server.serve(service.url) as ui:
            link = server.link()
            code = (await enter(ui, "first-run/start", link, handle="ada"))[1]["code"]
            owner = (await enter(ui, "first-run/finish", link, code=code, retyped=code))[2]
            phone = await subscribe(owner, service)
            async with connect(profile=load_profile("gateway")) as gateway:
                room = await gateway.room("gateway-heartbeat")
                await room.send(replace(build_own_ping(), expect=1))
                await eventually(is_overdue)
                await room.send(Alert("A false page would come first.", title="marker"))
            assert (await phone.receive())["title"] == "marker"

            monkeypatch.setattr("unibus.apps.pager.self_test.verdict.MAX_HEARTBEAT_AGE", 0)
            monkeypatch.setattr("unibus.apps.pager.system.status.MAX_SILENT_OUTAGE", 0)
            page = await phone.receive()
            assert (page["title"], page["requireInteraction"]) == (NOT_DELIVERING.title, True)


@dataclass
class Site:
    """A server after its first run. `owner` is the browser that has finished it, with the recovery `code`."""

    server: Server
    ui: Interface
    service: PushService
    owner: ClientSession
    code: str
    token: str

    async def pair_administrator(self, name: str) -> ClientSession:
        return (await enter(self.ui, "pair", Pairings(self.server.profile).add(name, admin=True)[0]))[2]

    async def add_phone(self, by: ClientSession, name: str) -> ClientSession:
        return (await enter(self.ui, "pair", (await call(by, "phones/pair", name=name))["code"]))[2]

    async def invite(self, by: ClientSession, handle: str) -> str:
        link: str = (await call(by, "invites/create_link", handle=handle, via=ORIGIN, rooms=["alerts"]))["link"]
        return link.partition("#invite=")[2]

    async def host(self, by: ClientSession, handle: str) -> ClientSession:
        browser = (await enter(self.ui, "join", await self.invite(by, handle)))[2]
        await wait_phase(browser, "ready")
        return browser


async def attack_link(server: Server, ui: Interface) -> str:
    """Try what a stranger can before the first run, and return a working link."""
    stranger = await ui.browser()
    assert (await attempt(stranger, "session"))[1]["error"] == "not-set-up"
    assert (await enter(ui, "first-run/start", "", handle="eve"))[0] == 403  # before any link is printed
    replaced = server.link()
    link = server.link()
    assert link
    saved = b"".join(read_tree(server.home / "config").values()).decode()
    assert link not in saved
    assert not any("setup" in path.name for path in list_for_backup(server.profile.state_path))
    bootstrap_token = ServerLayout.load().token_path.read_text().strip()
    for secret in ("", replaced, link[:-1], "é", bootstrap_token, *re.findall(r'"secret": "(\w+)"', saved)):
        assert {(await enter(ui, f"first-run/{step}", secret, handle="eve"))[0] for step in STEPS} == {403}
    for headers in ({}, PAGE | {"Origin": "https://evil.invalid"}):
        assert (await attempt(await ui.browser("", headers | {"X-Setup": link}), "first-run/start", handle="eve"))[
            0
        ] == 403
    assert (await attempt(stranger, "setup/create", url=server.bus.url, token=bootstrap_token, handle="eve"))[0] == 401
    with pytest.MonkeyPatch.context() as patch:
        clock = type("Clock", (), {"time": lambda: time.time() + LINK_LIFETIME})
        patch.setattr("unibus.apps._setup_link.time", clock)
        assert "restart the server" in (await enter(ui, "first-run/start", link, handle="eve"))[1]["message"]
    with pytest.raises(AccessError):
        await create_bus(server.bus.url, identity("eve"), link, "eve")
    for handle in ("gateway", "No Name"):
        assert (await enter(ui, "first-run/start", link, handle=handle))[0] == 400
    assert not ServerLayout.load().has_bus()
    return link


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Site]:
    home = tmp_path_factory.mktemp("server")
    async with run_server(home) as server, run_push_service(home) as service:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("aiohttp.connector._SSL_CONTEXT_VERIFIED", ssl.create_default_context(cafile=service.ca))
            async with server.serve(service.url) as ui:
                link = await attack_link(server, ui)
                code = (await enter(ui, "first-run/start", link, handle="ada"))[1]["code"]
                assert (await enter(ui, "first-run/finish", link, code=code, retyped=new_recovery_code()))[0] == 400
                assert not (await enter(ui, "first-run/describe", link))[1]["has_sheet"]
                _, source, owner = await enter(ui, "first-run/finish", link, code=code, retyped=code.lower())
                assert (await call(owner, "session"))["admin"]
                assert {(await enter(ui, f"first-run/{step}", link, retyped=code))[0] for step in STEPS} == {403}
                yield Site(server, ui, service, owner, code, source["token"])


async def test_first_run_leaves_no_secret_and_no_link(site: Site) -> None:
    saved = b"".join(read_tree(site.server.home / "config").values()).decode(errors="replace")
    for secret in (site.code, site.code.replace("-", ""), site.token, site.owner.headers["Cookie"].partition("=")[2]):
        assert secret not in saved
    assert site.server.link() is None
    async with connect(profile=site.server.profile) as client:
        assert client.devices.is_recovery_code(site.code)


@pytest.mark.changes_bus
async def test_only_an_administrator_has_its_routes(site: Site) -> None:
    phone = await site.add_phone(site.owner, "plain")
    gran = await site.host(site.owner, "gran")
    holder = await site.ui.browser(f"{COOKIE}={site.token}", PAGE | {"Authorization": f"Bearer {site.token}"})
    refusals = {holder: set(Audience), phone: {Audience.HOSTED, Audience.ADMINISTRATOR, Audience.LOCAL}}
    refusals |= {gran: {Audience.ADMINISTRATOR, Audience.LOCAL}, site.owner: {Audience.LOCAL}}
    for browser, audiences in refusals.items():
        for route in routes:
            if audience_of(route.handler) in audiences:
                async with browser.request(route.method, re.sub("[{}]", "", route.path), json={}) as response:
                    assert re.match("40[45]: |this browser is not paired", (await response.json())["message"]), route
    assert (await attempt(phone, "phones/unpair", name="First browser"))[0] == 403
    assert (await attempt(gran, "phones/unpair", name="First browser"))[0] == 404
    assert [browser["name"] for browser in (await call(gran, "phones"))["browsers"]] == ["Browser 1"]
    room = await call(gran, "rooms", name="incident")
    await call(gran, f"rooms/{room}/add", handle="ada")


@pytest.mark.changes_bus
async def test_administrator_cannot_gain_more(site: Site) -> None:
    async with connect(profile=site.server.profile) as ada:
        admin_invite = await ada.admin.invite_user("admin", handle="boss", recovery_code=site.code)
        device_invite = await ada.devices.invite("laptop")
        backup_card = new_identity(site.server.home / "backup.nk").card()
        await ada.admin.add_user("nightly", backup_card, "backup", recovery_code=site.code)
        head = ada.admin.directory.sequence
        refused: list[tuple[str, dict[str, Any]]] = [
            ("invites", {"role": "admin", "ttl": 60}),
            ("invites", {"role": "admin", "ttl": 60, "recovery_code": site.code}),
            ("invites", {"role": "backup", "ttl": 60, "recovery_code": site.code}),
            ("invites", {"role": "member", "ttl": 60, "recovery_code": site.code}),
            ("invites", {"role": "member", "ttl": 10**8}),
            ("invites/create_link", {"handle": "spy", "via": "https://10.0.0.1:8443"}),
            (f"invites/{admin_invite.id}/withdraw", {"any": 1}),
            (f"invites/{device_invite.id}/withdraw", {"any": 1}),
            ("directory/revoke_user", {"handle": "ada", "recovery_code": site.code}),
            *(("directory/revoke_user", {"handle": handle}) for handle in ("ada", ada.user_id, "gateway", "nightly")),
        ]
        for path, body in refused:
            assert (await attempt(site.owner, path, **body))[0] == 403, (path, body)
        assert (await attempt(site.owner, "invites", role="device", ttl=60))[0] == 400
        assert (await attempt(site.owner, "phones/pair", name="second", admin=True))[0] == 400
        for handle in ("ada", "gateway", "", "../identity"):
            assert (await attempt(site.owner, "hosted/reset", handle=handle))[0] == 404
        await ada.users()
        assert ada.admin.directory.sequence == head


@pytest.mark.changes_bus
async def test_thief_is_announced_and_undone(site: Site) -> None:
    phone = await site.add_phone(site.owner, "pocket")
    subscriber = await subscribe(phone, site.service)
    victim = await site.host(site.owner, "victim")
    bystander = await site.host(site.owner, "bystander")
    thief = await site.pair_administrator("stolen")
    while not (await subscriber.receive())["title"].startswith("stolen signed in as you, as an administrator"):
        pass  # the invitations are announced first, or merged into this push

    spy_phone = await site.add_phone(thief, "spy phone")
    unused_code = (await call(thief, "phones/pair", name="later"))["code"]
    mole = await site.host(thief, "mole")
    unused_link = await site.invite(thief, "sleeper")
    unused_invite = read_token((await call(thief, "invites", role="member", ttl=3600))["token"])
    reset_link = (await call(thief, "hosted/reset", handle="victim"))["link"]
    as_victim = (await enter(site.ui, "pair?confirm", reset_link.partition("#code=")[2]))[2]
    unused_reset = (await call(thief, "hosted/reset", handle="bystander"))["link"].partition("#code=")[2]
    tokens = open_tokens(load_profile("gateway"))
    alerts = next(room["id"] for room in (await wait_phase(thief, "ready"))["rooms"] if room["name"] == "alerts")
    await call(thief, "sources", name="tap", room=alerts, kind="ntfy-app")
    pairings = Pairings(site.server.profile)
    stolen = next(browser for browser in pairings.browsers().values() if browser.name == "stolen")
    for browser in (victim, bystander):
        assert (await attempt(browser, "session"))[1]["message"].startswith("ada signed out all your browsers")

    for browser in (thief, spy_phone):
        told = await call(browser, "announcements")
        await call(browser, "announcements/dismiss", last=told[-1]["id"])
    assert [item["text"] for item in await call(phone, "announcements")][-8:] == [
        "stolen signed in as you, as an administrator",
        "spy phone signed in as you, with a code from stolen",
        "stolen invited mole to alerts",
        "stolen invited sleeper to alerts",
        "stolen invited someone",
        "stolen reset victim, and got a link to their account",
        "stolen reset bystander, and got a link to their account",
        "stolen created the source tap, which reads alerts",
    ]
    while "created the source tap" not in (await subscriber.receive())["title"]:
        pass

    with suppress(ClientError):
        await call(thief, "phones/unpair", name="stolen")  # which must not erase what it has created
    assert (await attempt(thief, "invites", role="member", ttl=60))[0] == 401
    assert (await enter(site.ui, "pair", unused_code))[0] == 401
    await eventually(lambda: asyncio.sleep(0, pairings.former()[stolen.id].cancelled))
    assert (await enter(site.ui, "join", unused_link))[0] == 403
    assert (await enter(site.ui, "pair?confirm", unused_reset))[0] == 401
    with pytest.raises(AccessError):
        await redeem_token(unused_invite, new_identity(site.server.home / "late.nk"), "late", url=site.server.bus.url)

    assert (await call(spy_phone, "phones"))["to_review"] == []
    (review,) = (await call(site.owner, "phones"))["to_review"]
    assert [item["name"] for item in review["leftovers"]] == ["spy phone", "mole", "sleeper", "victim", "tap"]
    revoke = [{"kind": item["kind"], "id": item["id"]} for item in review["leftovers"] if item["name"] != "sleeper"]
    assert await call(site.owner, "phones/review", id=review["id"], revoke=revoke) == []
    assert [(await attempt(browser, "session"))[0] for browser in (spy_phone, as_victim)] == [401, 401]
    assert [token.name for token in tokens.list()] == ["scripts"]
    assert (await call(site.owner, "phones"))["to_review"] == []

    async def is_told() -> bool:
        with suppress(ClientError):
            return "An admin has revoked mole" in (await attempt(mole, "session"))[1].get("message", "")
        return False

    await eventually(is_told)


@pytest.mark.changes_bus
async def test_thiefs_accomplice_is_removed_from_rooms(site: Site) -> None:
    async def review(browser: ClientSession, name: str, *, revoke: bool) -> tuple[list[str], list[str]]:
        await call(browser, "phones/unpair", name=name)
        former = next(item for item in (await call(browser, "phones"))["to_review"] if item["name"] == name)
        chosen = [{"kind": item["kind"], "id": item["id"]} for item in former["leftovers"] if revoke]
        problems = await call(browser, "phones/review", id=former["id"], revoke=chosen)
        return [item["name"] for item in former["leftovers"]], problems

    async with connect(profile=site.server.profile) as ada:
        await ada.admin.add_user("fence", new_identity(site.server.home / "fence.nk").card())
        await call(site.owner, "users")
        diary, plans, lost = [await call(site.owner, "rooms", name=name) for name in ("diary", "plans", "lost")]
        await call(site.owner, f"rooms/{plans}/add", handle="fence", role="reader")
        thief = await site.pair_administrator("taken")
        await call(thief, f"rooms/{diary}/add", handle=ada.find_user("fence").id)
        await call(thief, f"rooms/{plans}/set_role", handle="fence", role="owner")
        await call(thief, f"rooms/{lost}/add", handle="fence", role="owner")
        await call(thief, f"rooms/{lost}/set_role", handle="ada", role="member")
        second_thief = await site.pair_administrator("taken too")
        await review(second_thief, "taken", revoke=False)  # which must not clear the record

        listed, problems = await review(site.owner, "taken too", revoke=True)
        assert listed == ["fence in diary", "fence in plans", "fence in lost"]
        assert [list((await ada.room(room)).members) for room in (diary, plans)] == [["ada"], ["ada"]]
        assert problems == [
            "fence in lost: you no longer own this room: ask an owner to remove fence, or have fence revoked"
        ]
        await call(site.owner, "directory/revoke_user", handle="fence")
        assert (await call(site.owner, "phones"))["to_review"] == []


@pytest.mark.changes_bus
async def test_disconnecting_does_not_avoid_the_announcement(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    thief = await site.pair_administrator("hasty")
    done = asyncio.Event()
    disconnected = asyncio.Event()
    invite_user = Admin.invite_user

    async def invite_slowly(*arguments: Any, **options: Any) -> object:
        token = await invite_user(*arguments, **options)
        done.set()
        await disconnected.wait()
        return token

    monkeypatch.setattr(Admin, "invite_user", invite_slowly)
    request = asyncio.create_task(call(thief, "invites", role="member", ttl=3600, handle="quiet"))
    await done.wait()
    await call(site.owner, "phones/unpair", name="hasty")
    with pytest.raises(ClientError):
        await request
    disconnected.set()

    async def is_withdrawn() -> bool:
        return any(
            (item["handle"], item["state"]) == ("quiet", "withdrawn") for item in await call(site.owner, "invites")
        )

    await eventually(is_withdrawn)
    assert (await call(site.owner, "announcements"))[-1]["text"] == "hasty invited quiet"


@pytest.mark.changes_bus
async def test_hosted_user_is_told_of_a_new_browser_and_signs_it_out(site: Site) -> None:
    aunt = await site.host(site.owner, "aunt")
    async with aunt.post("/api/browsers/add") as response:  # in a minute with the unlocked phone
        thief = (await enter(site.ui, "pair?confirm", await response.json()))[2]
    async with thief.post("/api/browsers/add") as response:
        spare = await response.json()
    assert [item["text"] for item in await call(aunt, "announcements")] == [
        "Browser 2 signed in as you, with a code from Browser 1"
    ]
    await call(aunt, "phones/unpair", name="Browser 2")
    assert (await attempt(thief, "session"))[1]["message"] == "This browser was signed out by “Browser 1”."
    assert (await enter(site.ui, "pair?confirm", spare))[0] == 401
    with suppress(ClientError):
        await call(aunt, "phones/unpair", name="Browser 1")
    assert await attempt(aunt, "session") == (401, {"error": "signed-out", "message": "You signed out."})


@pytest.mark.changes_bus
async def test_unsigned_rejection_signs_nobody_out(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    async def reject(*_arguments: object, **_options: object) -> None:
        raise UnknownUserError

    async def read_users() -> int:
        return (await attempt(site.owner, "users"))[0]

    async def is_refused() -> bool:
        return await read_users() != 200

    monkeypatch.setattr("unibus.apps.ui.session.session.REJECTION_RETRY_INTERVAL", 0.1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("unibus.client._http.api.ControlApi.get_records", reject)
        await eventually(is_refused)
        assert await read_users() == 503
        assert "rejects this server's key" in (await wait_phase(site.owner, "connecting"))["error"]
    await wait_phase(site.owner, "ready")  # with the same cookie, and without a restart
