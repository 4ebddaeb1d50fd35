"""The web interface in Chromium, against real daemons."""

import asyncio
import io
import os
import re
import shutil
from pathlib import Path

import pytest
from aiohttp import web
from playwright.async_api import expect
from yarl import URL

from tests.support.bus import RunningBus
from tests.support.cluster import open_cluster
from tests.support.ui import account_of
from tests.system.ui.pages import (
    OpenPage,
    bodies,
    check_screen,
    check_variants,
    composer,
    open_security_details,
    press,
    say,
    see,
    submit,
    visit,
)
from unibus import connect
from unibus._util.version import full_version
from unibus.apps._web import serve
from unibus.apps.ui.demo import sample_bus
from unibus.apps.ui.server import serve_ui
from unibus.apps.ui.session.account import Account
from unibus.profiles import load_profile

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(400)]
SHOWS_NOTIFICATIONS = True
INJECTION = "<img src=x onerror=window.hacked=1>"


@pytest.mark.slow
async def test_every_screen(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    async with sample_bus(node.url, node.token, tmp_path) as profile:
        page = await open_page(Account(profile))
        await visit(page, "deploys")
        await see(page, "Slow responses · p99")
        await check_screen(page, "chat", "alice added opsbot as member")
        await press(page, "Settings")
        await page.get_by_label("Theme").select_option("dark")
        await expect(page.locator("html")).to_have_attribute("data-theme", "dark")
        await expect(page.get_by_text(full_version())).to_have_count(2)  # the interface's and the node's
        await check_screen(page, "settings", "Keyboard")
        await page.keyboard.press("Escape")
        await press(page, "Room details")
        await press(page, "Change the topic")
        await page.get_by_role("textbox", name="Topic").fill("On call this week: bob")
        await submit(page, "Save")
        await expect(page.locator(".conversation .bar")).to_contain_text("On call this week: bob")
        await open_security_details(page)
        await check_screen(page, "room-details-dark", "Key epoch")
        await press(page, "Fingerprint of bob")
        await check_screen(page, "fingerprint", "Ask bob")
        await submit(page, "They match")
        await see(page, "Member · verified")
        await press(page, "Settings")
        await page.get_by_label("Theme").select_option("light")
        await page.keyboard.press("Escape")

        await press(page, "Change retention")
        await page.get_by_label("Maximum age").select_option(label="30 days")
        await submit(page, "Save")
        await see(page, "30 days")
        await press(page, "Change the role of bob")
        await page.get_by_role("combobox").select_option("reader")
        await submit(page, "Save")
        await press(page, "Rotate the key")
        await submit(page, "Rotate")
        await press(page, "Archive the room")
        await submit(page, "Archive")
        await see(page, "alice changed the role of bob to reader")
        await see(page, "alice rotated the key")
        await check_screen(page, "archived", "This room is archived")

        await page.keyboard.press("Control+k")
        await page.keyboard.type("gen\n")
        await expect(page.get_by_alt_text("Preview of guest-wifi.png")).not_to_have_js_property("naturalWidth", 0)
        await say(page, "hello bot")
        await see(page, "Got it, alice")
        await page.keyboard.press("Control+Shift+F")
        await page.get_by_label("Search for").press_sequentially("bot\n")
        await check_screen(page, "search", "3 results")
        await page.keyboard.press("Alt+ArrowDown")
        await page.set_viewport_size({"width": 390, "height": 800})
        await check_screen(page, "narrow", "Disk almost full · ")
        await page.get_by_role("link", name="Menu").click()
        await check_screen(page, "narrow-menu", "Connected")
        await page.set_viewport_size({"width": 1280, "height": 800})

        await visit(page, "People")
        await press(page, "Revoke carol")
        await page.get_by_label("to confirm").press_sequentially("caro\n")
        await check_screen(page, "revoke", "does not match")
        await page.get_by_label("to confirm").fill("carol")
        await press(page, "Revoke")
        await check_screen(page, "revoked", "has a new key")
        await page.get_by_role("dialog").get_by_role("button", name="Close").click()
        await check_screen(page, "people", "Revoked")
        await visit(page, "Invites")
        await see(page, "No invites yet")
        await press(page, "Invite someone")
        await page.get_by_role("dialog").get_by_role("checkbox").first.check()
        await check_variants(page, "invite", "works only on this machine")
        await press(page, "Create invite")
        await check_variants(page, "invite-created", "this interface adds them to")
        await expect(page.get_by_label("Invite", exact=True)).to_have_value(re.compile(r"pipx[\s\S]*unibus join \S+$"))
        await submit(page, "Close")
        await press(page, "Withdraw")
        await submit(page, "Withdraw")
        await check_screen(page, "invites", "Withdrawn")
        await visit(page, "Audit log")
        await check_screen(page, "audit", "Showing the newest")
        await page.get_by_label("Contains").press_sequentially("user.revoke\n")
        await expect(page.locator("tbody tr")).to_have_count(1)
        await visit(page, "Storage")
        await check_screen(page, "storage", "Size of files")
        await expect(page.locator("[data-label='Size of messages']").first).to_have_text(re.compile(r"^[1-9].* K?i?B$"))
        await visit(page, "Cluster")
        await check_screen(page, "single-node", "Single node")
        await expect(page.locator(".status-summary h2")).to_have_text("The bus works")
        await page.evaluate("localStorage.clear()")
        await page.reload()
        await check_screen(page, "locked", "This page is locked")


@pytest.mark.slow
async def test_screens_without_a_connection(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    page = await open_page(Account(None))
    await press(page, "Set up a new bus")
    await check_screen(page, "create-bus", "Bootstrap token")
    async with serve_ui(account_of("eve", node.url, tmp_path)) as link:
        await page.goto(link)
        await check_screen(page, "cannot-connect", "Cannot connect")
        await node.bootstrap()
        await check_screen(page, "no-access", "You do not have access")
    await check_screen(page, "stopped", "unibus ui has stopped")

    async def imitate(_: web.Request) -> web.Response:
        return web.json_response({"id": "guess", "proof": "guess"})

    impostor = web.Application()
    impostor.router.add_get("/api/launch", imitate)
    async with serve(impostor, port=URL(link).port or 0):
        await see(page, "This page is locked")


async def test_deleted_messages_leave_open_pages(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    await node.bootstrap("bob")
    async with node.connect_as("ada") as client:
        room = await client.create_room("ops")
        await room.add("bob")
        receipt, *_ = await asyncio.gather(*[room.send_nowait(text) for text in ("hunter2", "second", "third")])
        await room.send("oops", reply_to=receipt)
    ada, bob = [await open_page(account_of(name, node.url, tmp_path)) for name in ("ada", "bob")]
    await expect(bob.locator(".quote")).to_contain_text("hunter2")
    await expect(bob.get_by_role("button", name="Delete")).to_have_count(0)
    await press(ada.locator(".message").first, "Delete")
    await check_screen(ada, "delete-message", "Also delete 2 other messages")
    await submit(ada, "Delete")
    await expect(bodies(bob)).to_have_text(["second", "third", "oops"])
    for page in (ada, bob):
        await expect(page.get_by_text("hunter2")).to_have_count(0)
    await press(ada.locator(".message").first, "Delete")
    await ada.get_by_label("Also delete 1 other message").check()
    await submit(ada, "Delete")
    await expect(bodies(bob)).to_have_text(["oops"])
    await say(ada, "new")
    await expect(bodies(bob)).to_have_text(["oops", "new"])
    await ada.locator(".message").last.hover()
    await check_screen(ada, "deleted-messages", "ada deleted a message")


async def test_two_users_from_first_run_to_removal(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    ada = await open_page(Account.load("ada", {}))
    await check_screen(ada, "first-run", "I have an invite")
    await press(ada, "Set up a new bus")
    for label, value in {"Server address": "localhost:1", "Bootstrap token": "x", "handle": "x"}.items():
        await ada.get_by_label(label).fill(value)
    await press(ada, "Create the bus")
    await see(ada, "is the address right")
    typed = {"Server address": node.url.removeprefix("http://"), "Bootstrap token": node.token, "handle": "@A’dá"}
    for label, value in typed.items():
        await ada.get_by_label(label).fill(f" {value} ")
    await see(ada, "This becomes ada.")
    await press(ada, "Create the bus", "Create a room")
    await ada.get_by_label("Name").fill("ops")
    await submit(ada, "Create room")
    await press(ada, "Room details", "Leave the room", "Leave")
    await see(ada, "or choose Archive the room")
    await submit(ada, "Cancel")

    bob = await open_page(Account.load("bob", {}))
    async with connect(profile=load_profile("ada")) as admin:
        await bob.get_by_label("Invite").fill(f"Paste this:\nunibus join {(await admin.admin.invite_user()).text}\nBye")
    await press(bob, "Join")
    await see(bob, "enter one under Your handle")
    await bob.get_by_label("Your handle").fill("Bob")
    await press(bob, "Join")
    await check_screen(bob, "no-rooms", "Start a conversation")
    await ada.get_by_role("link", name="People").click()
    await see(ada, "bob")
    await visit(ada, "ops")
    await press(ada, "Room details", "Add a member")
    await submit(ada, "Add")
    await see(bob, "ada added bob as member")

    await press(ada, "Format with Markdown")
    await say(ada, "**one**")
    await expect(bodies(bob).locator("strong")).to_have_text("one")
    await press(bob, "Reply")
    await say(bob, "two")
    await expect(ada.locator(".quote")).to_contain_text("one")

    # A crash, and a reload with one message in flight and another half written.
    await node.kill()
    await say(ada, "three")
    await composer(ada).fill("four")
    await ada.reload()
    await see(ada, "Waiting for the connection")
    await check_screen(ada, "offline", "Reconnecting")
    await node.start()
    await composer(ada).press("Enter")
    for page in (ada, bob):
        await expect(bodies(page)).to_have_text(["one", "two", "three", "four"])
        await expect(page.locator(".pending, .banner")).to_have_count(0)

    content = os.urandom(1000)
    transfer = await ada.evaluate_handle(
        """(bytes) => {
            const transfer = new DataTransfer();
            transfer.items.add(new File([new Uint8Array(bytes)], "a.bin"));
            return transfer;
        }""",
        list(content),
    )
    await ada.locator(".chat").dispatch_event("drop", {"dataTransfer": transfer})
    await press(ada, "Send")
    async with bob.expect_download() as download:
        await press(bob, "Download a.bin")
    await (await download.value).save_as(tmp_path / "a.bin")
    assert (tmp_path / "a.bin").read_bytes() == content

    await press(ada, "Room details", "Remove bob")
    await submit(ada, "Remove")
    await see(bob, "ada removed bob")
    await say(ada, "secret")
    await expect(bodies(ada).last).to_have_text("secret")
    await check_screen(bob, "removed", "You are no longer a member")
    await expect(composer(bob).or_(bob.get_by_text("secret"))).to_have_count(0)


async def test_hostile_member_and_server(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    await node.bootstrap("bob", "cyd")
    await node.kill()
    await asyncio.to_thread(shutil.copytree, node.data_dir, tmp_path / "old")
    await node.start()
    async with node.connect_as("bob") as bob:
        room = await bob.create_room(INJECTION)
        await room.add("ada")
        text = f"{INJECTION} [a](javascript:window.hacked=1) ![b](https://tracker.invalid/b.png) http://xn--ib9b.com"
        first = await room.send(
            text, content_type="text/markdown", headers=dict.fromkeys(("title", "priority", "tags"), INJECTION)
        )
        await room.send(INJECTION, content_type="text/html", reply_to=first)
        svg = b'<svg xmlns="http://www.w3.org/2000/svg" onload="window.hacked=1"/>'
        for name in (f"{INJECTION}.html", "a.svg", "svg.png"):
            await room.send("", attachment=await room.put_blob(io.BytesIO(svg), name))
    page = await open_page(account_of("ada", node.url, tmp_path))
    await page.get_by_role("link", name="from bob").click()
    await check_screen(page, "invitation", "bob invites you to a room")
    await press(page, "Accept")
    await expect(page.get_by_role("heading", level=1)).to_have_text(INJECTION)
    await expect(page.locator(".quote")).to_contain_text(INJECTION)
    await see(page, "not a valid image")
    await expect(page.locator("[onerror], [href^=javascript], svg, main img")).to_have_count(0)
    assert not await page.evaluate("window.hacked")

    async with node.connect_as("ada") as ada, node.connect_as("cyd") as cyd:
        await ada.admin.set_role("cyd", "admin")
        await (await cyd.create_room(INJECTION)).add("ada")
    await expect(page.locator(".rooms a")).to_have_count(2)
    await page.keyboard.press("Control+k")
    await page.get_by_role("combobox").fill(INJECTION)
    await press(page, "Go")
    await see(page, "Several rooms match")
    await submit(page, "Cancel")

    await node.kill()
    node.data_dir.rename(tmp_path / "new")
    (tmp_path / "old").rename(node.data_dir)
    await node.start()
    await check_screen(page, "rollback", "The server has rolled back")


@pytest.mark.slow
async def test_history_notifications_and_retry(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    await node.bootstrap("bob")
    async with node.connect_as("ada") as ada:
        await ada.admin.set_role("bob", "admin")
    async with node.connect_as("bob") as bob:
        busy, quiet = await bob.create_room("busy"), await bob.create_room("quiet")
        for room in (busy, quiet):
            await room.add("ada")
        await asyncio.gather(*(busy.send(f"m{number}") for number in range(70)))
        await quiet.send("earlier")
        page = await open_page(account_of("ada", node.url, tmp_path))
        await press(page, "Jump to latest")
        await expect(bodies(page).last).to_be_in_viewport()
        await expect(page).to_have_title("(1) unibus")
        await page.reload()
        await expect(bodies(page).last).to_be_in_viewport()
        await page.get_by_role("log").evaluate("(log) => log.scrollTo(0, 0)")
        await expect(bodies(page)).to_have_text([f"m{number}" for number in range(70)])
        await expect(page.get_by_text("m20")).to_be_in_viewport()
        await busy.send("latest")
        await press(page, "Jump to latest")
        await expect(page.get_by_text("latest", exact=True)).to_be_in_viewport()

        await expect(page).to_have_title("(1) unibus")
        await page.evaluate(
            """() => { Notification = class extends Notification {
                constructor(...options) { console.info(super(...options).body); }
            }}"""
        )
        async with page.expect_console_message(lambda message: "ping" in message.text):
            await quiet.send("ping")
        await see(page, "2 unread")
        await visit(page, "quiet")
        await expect(page).to_have_title("unibus")

        await page.route("**/messages", lambda route: route.fulfill(status=403, json={"message": "no"}), times=1)
        await say(page, "pong")
        await check_screen(page, "failed", "Not sent")
        await press(page, "Retry")
        await expect(bodies(page)).to_have_text(["earlier", "ping", "pong"])


@pytest.mark.slow
async def test_cluster_view_shows_a_killed_node(open_page: OpenPage, tmp_path: Path) -> None:
    async with open_cluster(tmp_path / "cluster") as cluster:
        await cluster.start()
        await cluster.bootstrap()
        page = await open_page(account_of("ada", cluster.urls(), tmp_path, cluster.ca))
        await visit(page, "Cluster")
        await see(page, "3 of 3 nodes")
        await expect(page.locator(".node").get_by_text("Leader", exact=True)).to_have_count(1)
        await cluster["n1"].kill()
        await expect(page.get_by_label("Node n1")).to_contain_text("Unreachable")
        await expect(page.locator(".node").get_by_text("Leader", exact=True)).to_have_count(1)
        await expect(page.get_by_text(re.compile("No quorum|the broker is down"))).to_have_count(0, timeout=60_000)
        await expect(page.get_by_label("Node n1")).to_contain_text("The other nodes do not hear from it")
        verdict = page.locator(".status-summary")
        await expect(verdict).to_contain_text(re.compile("^The bus works, but is degraded.*n1 does not answer"))
        await check_screen(page, "cluster", "2 of 3 nodes")

        # This interface has never heard from n1, and the others no longer advertise its address.
        (tmp_path / "later").mkdir()
        later = await open_page(account_of("ada", cluster["n2"].url, tmp_path / "later", cluster.ca))
        await visit(later, "Cluster")
        await expect(later.get_by_label("Node n1")).to_contain_text("Unreachable")
        await later.close()

        await cluster["n2"].kill()
        await expect(verdict).to_contain_text("The bus does not work")
        await expect(page.locator(".node h2")).to_have_text(["n1", "n2", "n3"])
        await check_variants(page, "no-quorum", "1 of 3 nodes")

        (tmp_path / "during").mkdir()
        during = await open_page(account_of("ada", cluster["n3"].url, tmp_path / "during", cluster.ca))
        await expect(during.locator(".notice")).to_have_text(["n1 does not answer.", "n2 does not answer."])
        await check_variants(during, "start-without-quorum", "Cannot connect to the bus")
