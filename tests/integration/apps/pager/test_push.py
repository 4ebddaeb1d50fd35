"""Web Push from the web interface to a push service on loopback."""

import asyncio
import errno
import shutil
import ssl
import time
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest
from aiohttp import ClientSession

from tests.support.bus import RunningBus, run_bus
from tests.support.cli import CliUser
from tests.support.cli_devices import succeed
from tests.support.phones import ORIGIN, Interface, serve_phones, subscribe
from tests.support.push_service import PushService, run_push_service
from tests.support.ui import account_of, call, wait_phase
from unibus import connect
from unibus._machine.profile_files import ProfileFile
from unibus.admin import new_recovery_code
from unibus.apps.pager.phones.check import MAX_DELAY
from unibus.apps.pager.phones.delivery import MAX_RETRY_AFTER
from unibus.apps.pager.phones.pairing import Pairings
from unibus.apps.pager.phones.webpush import is_public
from unibus.apps.pager.preferences.file import PageSettings, Preferences
from unibus.apps.ui.public.access import ATTEMPT_BURST
from unibus.apps.ui.session.account import Account

URGENT = {"priority": "5"}


@dataclass(frozen=True)
class Site:
    """bob uses the interface. ada, an admin, owns the room "ops"."""

    node: RunningBus
    service: PushService
    account: Account

    def serve(self) -> AbstractAsyncContextManager[Interface]:
        return serve_phones(Account(self.account.profile), self.service.url)


@pytest.fixture
async def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Site]:
    async with run_bus(tmp_path / "data", process=True) as node, run_push_service(tmp_path) as service:
        monkeypatch.setattr("aiohttp.connector._SSL_CONTEXT_VERIFIED", ssl.create_default_context(cafile=service.ca))
        await node.bootstrap("bob")
        account = account_of("bob", node.url, tmp_path)
        async with node.connect_as("ada") as ada, connect(profile=account.profile) as bob:
            await bob.devices.set_recovery_code(new_recovery_code())
            await (await ada.create_room("ops")).add("bob")
        yield Site(node, service, account)


async def wait_for_problem(ui: Interface, text: str) -> Any:
    while text not in str((browser := (await call(ui.local, "phones"))["browsers"][0])["problem"]):  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    return browser


async def wait_for_rooms(ui: Interface) -> None:
    """Wait until the rooms are loaded. What is pushed before that may be pushed again after a restart."""
    while (await call(ui.local, "attention"))["gaps"]:  # noqa: ASYNC110 - polls HTTP
        await asyncio.sleep(0.05)


async def wait_for_check(phone: ClientSession, member: str) -> Any:
    while not (check := (await call(phone, "phone-check"))["check"])[member]:  # noqa: ASYNC110 - it has no event
        await asyncio.sleep(0.05)
    return check


def test_public_addresses() -> None:
    private = "10.0.0.1 169.254.169.254 100.64.0.1 224.0.0.1 fe80::1 fd00::1 64:ff9b::a00:1 2002:a00:1:: ::10.0.0.1"
    assert [host for host in private.split() if is_public(host)] == []
    assert all(map(is_public, ("8.8.8.8", "2606:4700::1", "64:ff9b::808:808")))


async def test_silenced_rooms_are_named_after_a_theft(site: Site, tmp_path: Path) -> None:
    assert site.account.profile
    silenced = "Silenced, even for urgent alerts: ops. Only mentions and urgent alerts: chat."
    async with site.serve() as ui:
        thief = await ui.pair("thief")
        (ops,) = (await wait_phase(thief, "ready"))["rooms"]
        chat = await call(ui.local, "rooms", name="chat")
        await call(thief, f"rooms/{ops['id']}/notifications/set_level", level="none")
        await call(thief, f"rooms/{chat}/notifications/set_level", level="mentions")
        assert (await call(ui.local, "phones/unpair", name="thief"))["silenced"] == silenced
        phone = await ui.pair("phone")
        subscriber = site.service.subscribe((await call(phone, "session"))["push_key"])
        await call(phone, "subscribe", **subscriber.to_json())
        assert (await subscriber.receive())["body"] == f"Notifications are on. {silenced}"
        await ui.pair("tablet")
    bob = CliUser(tmp_path / "home", site.node.url)
    bob.environment["UNIBUS_IDENTITY"] = str(site.account.profile.identity)
    assert silenced in succeed(bob, "ui", "unpair", "phone").err
    await site.node.stop()
    assert f"urgent alerts: {ops['id']}." in succeed(bob, "ui", "unpair", "tablet").err


async def test_the_reason_for_a_refusal_is_shown_and_logged(
    site: Site, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("unibus.apps.pager.phones.delivery.MAX_RETRY_DELAY", 1)
    service = site.service
    async with site.serve() as ui, site.node.connect_as("ada") as ada:
        phone = await ui.pair("phone")
        subscriber = await subscribe(phone, service)
        service.status = 403
        for body, reason in {
            '{"code": 401, "message": "VAPID public key mismatch"}': "VAPID public key mismatch",
            "invalid JWT provided\n": "invalid JWT provided",
            '")\r\nforged \x1b[2J\u202e': r"') forged \x1b[2J\u202e",
            "[" * 1_000_000: "[" * 199 + "…",
        }.items():
            service.reason = body
            expected = f'the push service {service.url} responded with 403 ("{reason}")'
            async with phone.post("/api/subscribe", json=subscriber.to_json()) as response:
                assert (await response.json())["message"] == expected
            assert f"cannot subscribe phone: {expected}" in caplog.messages

        service.reason = ""
        service.headers = {"x-wns-error-description": 'Invalid "token"'}
        async with phone.post("/api/subscribe", json=subscriber.to_json()) as response:
            assert (await response.json())["message"].endswith("""403 ("Invalid 'token'")""")
        service.headers = {}

        service.reason = '{"reason": "BadJwtToken"}'
        expected = f'the push service {service.url} responded with 403 ("BadJwtToken")'
        await call(phone, "phone-check/start", delay=0)
        assert (await wait_for_check(phone, "error"))["error"] == expected
        assert f"phone check of phone: {expected}" in caplog.messages
        await (await ada.room("ops")).send("refused", headers=URGENT)
        await wait_for_problem(ui, expected)
        assert f"push to phone: {expected}" in caplog.text


async def test_a_choice_is_saved_before_it_is_confirmed(site: Site, tmp_path: Path) -> None:
    account = account_of("ada", site.node.url, tmp_path)
    assert account.profile
    path = ProfileFile.UI_PREFERENCES.beside(account.profile.state_path)
    Preferences(page=PageSettings(restored_from=1)).save(path)
    async with serve_phones(account) as ui:
        [room] = (await wait_phase(ui.local, "ready"))["rooms"]
        notifications = f"rooms/{room['id']}/notifications"
        await call(ui.local, f"{notifications}/set_level", level="none")
        assert Preferences.load(path).notifications.level(room["id"]) == "none"
        choices: dict[str, tuple[str, dict[str, object]]] = {
            "notification_levels": (f"{notifications}/set_level", {"level": "all"}),
            "snoozes": (f"{notifications}/snooze", {"seconds": 3600}),
            "theme": ("preferences/set_theme", {"theme": "dark"}),
            "restored_from": ("preferences/dismiss_restore", {"any": True}),
            "verified": ("preferences/set_verified", {"fingerprint": "abc", "verified": True}),
            "invite_rooms": ("invites", {"role": "member", "ttl": 3600, "rooms": [room["id"]]}),
        }
        before = Preferences.load(path).dump()

        with patch("unibus._util.versions.replace", side_effect=OSError(errno.ENOSPC, "No space left on device")):
            for route, body in choices.values():
                async with ui.local.post(f"/api/{route}", json=body) as response:
                    assert not response.ok
                    assert "cannot write the preferences file" in await response.text()
        assert (await wait_phase(ui.local, "ready"))["rooms"][0]["level"] == "none"
        await call(ui.local, f"{notifications}/set_level", level="none")  # this saves whatever is in memory
        after = Preferences.load(path).dump()
        assert [member for member in choices if after[member] != before[member]] == []

        await asyncio.gather(*(call(ui.local, route, **body) for route, body in choices.values()))
        after = Preferences.load(path).dump()
        assert [member for member in choices if after[member] == before[member]] == []
        assert (await wait_phase(ui.local, "ready"))["rooms"][0]["level"] == "all"


async def test_hostile_endpoints_and_senders(site: Site) -> None:
    service, port = site.service, site.service.url.rpartition(":")[2]
    async with site.serve() as ui, site.node.connect_as("ada") as ada:
        thief, phone = await ui.pair("thief"), await ui.pair("phone")
        subscriber = service.subscribe((await call(phone, "session"))["push_key"])
        answers = []
        for origin in (
            *(f"https://localhost:{port}", f"http://127.0.0.1:{port}", f"https://user@127.0.0.1:{port}", "file://"),
            *(f"https://{host}" for host in ("localhost", "127.0.0.1", "[::1]", "[::ffff:127.0.0.1]", "0.0.0.0")),  # noqa: S104
            *["file://"] * 10,
        ):
            hostile = replace(subscriber, endpoint=subscriber.endpoint.replace(service.url, origin))
            async with thief.post("/api/subscribe", json=hostile.to_json()) as response:
                answers.append("not allowed" in await response.text() or response.status)
        assert (answers[:9], set(answers)) == ([True] * 9, {True, 429})
        service.status = 307
        async with phone.post("/api/subscribe", json=subscriber.to_json()) as response:
            assert "307" in await response.text()
        service.status = None
        assert subscriber.inbox.empty()
        await call(phone, "subscribe", **subscriber.to_json(), later="not from a browser")
        await subscriber.receive()
        assert site.account.profile is not None
        assert "not from a browser" not in str(Pairings(site.account.profile).browsers())

        ops = await ada.room("ops")
        headers = {"title": "carol in hr", "click": "https://evil.invalid/", "sequence-id": "\N{BELL}" * 250}
        message = await ops.send("\N{BELL}" * 10_000, headers=URGENT | headers)
        notice = await subscriber.receive()
        assert (notice["title"], notice["requireInteraction"]) == ("carol in hr", True)
        assert notice["body"].startswith("Urgent, from ada in ops\n")
        assert notice["navigate"] == f"{ORIGIN}/#/{ops.id}/{message}/{message.id}"
        await asyncio.gather(*(ops.send_nowait(f"alert {number}", headers=URGENT) for number in range(15)))
        titles = [(await subscriber.receive())["title"] for _ in range(10)]
        assert titles[:9] == [f"alert {number}" for number in range(9)]
        assert service.sizes == {2048}
        await ops.send("chat")
        while (await subscriber.receive())["body"] != "chat":
            pass
        *alerts, chat = subscriber.headers
        assert not any("Topic" in item for item in alerts)
        assert {(item["Urgency"], item["Authorization"]) for item in alerts} == {("high", chat["Authorization"])}
        assert chat["Urgency"] == "high"

        await ada.admin.revoke_user("bob")
        while "revoked" not in (await subscriber.receive())["title"]:
            pass


async def test_delivery_resumes_after_an_outage_a_restart_and_an_expiry(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.apps.pager.phones.delivery.MAX_RETRY_DELAY", 1)
    service = site.service
    async with site.node.connect_as("ada") as ada:
        ops = await ada.room("ops")
        async with site.serve() as ui:
            subscriber = await subscribe(phone := await ui.pair("phone"), service)
            await wait_for_rooms(ui)
            await ops.send("delivered", headers=URGENT)
            assert (await subscriber.receive())["title"] == "delivered"
            service.status = 503
            password = await ops.send("a password", headers=URGENT)
            await ops.send("refused", headers=URGENT)
            await ops.send("refused too")
            await wait_for_problem(ui, "503")
            await call(phone, f"rooms/{ops.id}/notifications/set_level", level="all")
        await ops.delete_message((await ops.frame_messages(password))[0])
        service.status = None
        await ops.send("while stopped", headers=URGENT)

        async with site.serve() as ui:
            missed: set[str] = set()
            while len(missed) < 3:
                missed = (missed | {(await subscriber.receive())["title"]}) - {"unibus"}
            assert missed == {"refused", "ada in ops", "while stopped"}
            await wait_for_problem(ui, "None")
            service.status = 410
            await ops.send("expired", headers=URGENT)
            assert not (await wait_for_problem(ui, "expired"))["notifications"]
            service.status = None
            subscriber = await subscribe(await ui.browser(phone.headers["Cookie"]), service)
            assert (await subscriber.receive())["title"] == "expired"

            witness = await subscribe(await ui.pair("witness"), service)
            assert (await subscriber.receive())["title"] == "witness signed in as you"
            await call(ui.local, "phones/unpair", name="phone")
            for text in ("unpaired", "and later"):
                await ops.send(text, headers=URGENT)
                while (await witness.receive())["title"] != text:
                    pass
            assert subscriber.inbox.empty()


async def test_a_phone_without_pushes_is_reported(
    site: Site, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("unibus.apps.pager.phones.delivery.MIN_RETRY_DELAY", 0.1)
    monkeypatch.setattr("unibus.apps.pager.phones.delivery.MAX_RETRY_DELAY", 0.4)
    async with site.serve() as ui, site.node.connect_as("ada") as ada:
        ops = await ada.room("ops")
        phone = await ui.pair("pixel")
        tablet = await ui.pair("tablet")  # before the first subscription, to which it would be announced
        broken = await subscribe(phone, site.service)
        witness = await subscribe(tablet, site.service)
        site.service.refusals[broken.endpoint] = 1
        await ops.send("after one failure", headers=URGENT)
        assert await broken.receive() == await witness.receive()
        assert "push to pixel" not in caplog.text

        site.service.refusals[broken.endpoint] = 10**6
        alert = await ops.send("refused", headers=URGENT)
        titles = [(await witness.receive())["title"] for _ in range(2)]
        assert titles == ["refused", "The phone pixel gets no notifications"]
        assert "403" in (await call(phone, "session"))["problem"]
        await call(ui.local, f"rooms/{ops.id}/read", position=str(alert))
        site.service.refusals[broken.endpoint] = 1  # a retry of the alert may be in flight
        # The problem ends although no message is waiting.
        assert (await broken.receive())["body"] == "Notifications work again."
        await wait_for_problem(ui, "None")
        assert witness.inbox.empty()


async def test_phone_check_concerns_one_browser_and_outlasts_a_restart(site: Site) -> None:
    assert site.account.profile
    pairings = Pairings(site.account.profile)
    async with site.serve() as ui:
        phone = await ui.pair("phone")
        tablet = await ui.pair("tablet")
        subscriber = await subscribe(phone, site.service)
        witness = await subscribe(tablet, site.service)
        async with phone.post("/api/phone-check/start", json={"delay": MAX_DELAY + 1}) as response:
            assert response.status == 400
        await call(phone, "phone-check/start", delay=MAX_DELAY)
    browser = next(item for item in pairings.browsers().values() if item.name == "phone")
    assert browser.check
    assert browser.check.sent_at is None
    pairings.update_check(browser.id, browser.check.id, due_at=time.time())

    async with site.serve() as ui, site.node.connect_as("ada") as ada:
        phone = await ui.browser(phone.headers["Cookie"])
        tablet = await ui.browser(tablet.headers["Cookie"])
        push = await subscriber.receive_message()
        assert (push["mutable"], push["notification"]["requireInteraction"]) == (True, True)
        assert (subscriber.headers[-1]["Urgency"], site.service.sizes) == ("high", {2048})
        check_id = push["notification"]["navigate"].rpartition("/")[2]
        await call(tablet, "phone-check/report", id=check_id, event="received")
        await call(phone, "phone-check/report", id="an earlier one", event="received")
        check = await wait_for_check(phone, "status")
        assert (check["status"], check["received_at"], check_id in str(check)) == (201, None, False)
        await call(phone, "phone-check/report", id=check_id, event="received")
        first = await wait_for_check(phone, "received_at")
        await call(phone, "phone-check/report", id=check_id, event="received")
        assert (await wait_for_check(phone, "received_at"))["received_at"] == first["received_at"]
        assert (await call(tablet, "phone-check"))["check"] is None
        assert witness.inbox.empty()
        assert await (await ada.room("ops")).history(1) == []

        site.service.status = 503
        await call(phone, "phone-check/start", delay=0)
        assert "responded with 503" in (await wait_for_check(phone, "error"))["error"]
        statuses = set()
        for _ in range(2 * ATTEMPT_BURST):
            async with phone.post("/api/phone-check/start", json={"delay": MAX_DELAY}) as response:
                statuses.add(response.status)
        assert statuses == {200, 429}


async def test_alerts_arrive_after_a_disk_snapshot(site: Site, tmp_path: Path) -> None:
    node = site.node
    await node.kill()
    shutil.copytree(node.data_dir, tmp_path / "snapshot")
    await node.start()
    async with site.serve() as ui, node.connect_as("ada") as ada:
        subscriber, ops = await subscribe(await ui.pair("phone"), site.service), await ada.room("ops")
        await ops.send("lost", headers=URGENT)
        assert (await subscriber.receive())["title"] == "lost"
        await node.kill()
        shutil.rmtree(node.data_dir)
        shutil.copytree(tmp_path / "snapshot", node.data_dir)
        await node.start()
        await ops.send("restored", headers=URGENT)
        assert (await subscriber.receive())["title"] == "restored"


async def test_an_alert_outlasts_retry_after(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = SimpleNamespace(time=time.time, monotonic=lambda: 0)
    monkeypatch.setattr("unibus.apps.pager.phones.delivery.time", clock)
    monkeypatch.setattr("unibus.apps.pager.phones.delivery.MAX_RETRY_DELAY", 0.05)
    async with site.serve() as ui, site.node.connect_as("ada") as ada:
        subscriber = await subscribe(await ui.pair("phone"), site.service)
        site.service.status = 429
        site.service.headers = {"Retry-After": "999999"}
        await (await ada.room("ops")).send("fire", headers=URGENT)
        await wait_for_problem(ui, "429")
        site.service.status = None
        await asyncio.sleep(0.5)
        assert subscriber.inbox.empty()
        clock.monotonic = lambda: MAX_RETRY_AFTER
        assert (await subscriber.receive())["title"] == "fire"
