"""Linking, revoking, recovering and locking devices, from the page, on one node and on three."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
import pytest_asyncio
from playwright.async_api import Locator, Page, expect

from tests.support.bus import run_bus
from tests.support.cluster import open_cluster
from tests.system.ui.pages import (
    OpenPage,
    bodies,
    check_variants,
    open_security_details,
    press,
    say,
    see,
    submit,
    visit,
)
from unibus import connect
from unibus.admin import new_recovery_code
from unibus.apps.ui.session.account import Account
from unibus.client._config.identity_file import new_identity
from unibus.profiles import init_profile, join_profile

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(400)]


@dataclass(frozen=True)
class EmptyBus:
    """A bus without users. In a cluster, `other_url` is a node that `url` does not prefer."""

    token: str
    url: str
    other_url: str
    ca: Path | None = None


@pytest_asyncio.fixture(params=["one node", pytest.param("three nodes", marks=pytest.mark.slow)], loop_scope="module")
async def bus(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[EmptyBus]:
    if request.param == "one node":
        async with run_bus(tmp_path / "data", process=True) as node:
            yield EmptyBus(node.token, node.url, node.url)
    else:
        async with open_cluster(tmp_path / "cluster") as cluster:
            await cluster.start()
            yield EmptyBus(cluster.token_path("n1").read_text().strip(), cluster.urls(), cluster["n3"].url, cluster.ca)


def dialog(page: Page, title: str) -> Locator:
    return page.get_by_role("dialog", name=title)


def device_row(page: Page, name: str) -> Locator:
    return page.get_by_role("listitem").filter(has=page.get_by_text(name, exact=True))


async def start_linking(old: Page, new: Page, name: str) -> None:
    await press(old, "Add a device")
    await old.get_by_role("textbox", name="Name").fill(name)
    await press(old, "Continue")
    await press(new, "Link a device")
    await new.get_by_label("Link token").fill(await old.get_by_label("Link command").input_value())
    await press(new, "Continue")


async def write_down_code(page: Page) -> str:
    code = await dialog(page, "Write down").locator(".groups").inner_text()
    await press(page, "I have written it down")
    await expect(dialog(page, "Write down")).to_have_count(0)
    return "-".join(code.split())


@pytest.mark.slow
async def test_link_and_revoke(bus: EmptyBus, open_page: OpenPage, tmp_path: Path) -> None:
    profile = (await init_profile(bus.token, "ada", name="first", url=bus.url, ca=bus.ca)).profile
    first, laptop = await open_page(Account(profile)), await open_page(Account.load("laptop", {}))
    async with connect(profile=profile) as client:
        await client.create_room("ops")
    await say(first, "before linking")
    await expect(bodies(first)).to_have_text(["before linking"])
    await visit(first, "Devices")
    await press(first, "Add a device")
    await check_variants(first, "add-device", "You have no recovery code, so")
    await press(first, "Create one first")
    await check_variants(first, "create-code", "You are the only admin")
    await submit(first, "Cancel")
    await start_linking(first, laptop, "laptop")
    await check_variants(laptop, "link-question", "would become a device of ada")
    await press(laptop, "Yes, I created it")
    await expect(dialog(first, "Approve laptop")).to_be_visible()
    await submit(first, "Cancel")
    await check_variants(laptop, "link-failed", "This token was withdrawn")
    await press(laptop, "Start again")

    await start_linking(first, laptop, "laptop")
    await expect(first.get_by_alt_text("QR code")).not_to_have_js_property("naturalWidth", 0)
    await check_variants(first, "link-token", "Waiting for the new machine")
    await press(laptop, "Yes, I created it")
    await see(laptop, "Waiting for approval")
    await laptop.reload()
    await check_variants(laptop, "link-digits", "Waiting for approval")
    await first.get_by_label("Digits").press_sequentially("12345\n")
    await check_variants(first, "link-approve", "These are not the digits")
    await first.get_by_label("Digits").fill(" ".join((await laptop.locator(".groups").inner_text()).split()))
    await submit(first, "Add device")
    await expect(bodies(laptop)).to_have_text(["before linking"])
    await expect(device_row(first, "laptop")).to_contain_text("by first")
    await expect(first.locator(".banner")).to_have_count(0)

    # A thief with a copy of the first device adds a spare through a device that the user keeps, and a recovery code.
    async with connect(profile=replace(profile, state=tmp_path / "thief.state")) as thief:
        await thief.devices.add("phone", phone := new_identity(tmp_path / "phone.nk"))
        await thief.devices.set_recovery_code(new_recovery_code())
    async with connect(bus.other_url, phone, ca=bus.ca) as client:
        await client.devices.add("spare", new_identity(tmp_path / "spare.nk"))
    await see(first, "The device phone was added")
    await check_variants(laptop, "device-notices", "The device spare was added")
    await press(laptop.get_by_role("alert").filter(has_text="device phone"), "That was me")
    await visit(laptop, "Devices")
    await press(laptop, "Revoke first")
    await laptop.get_by_label("Keep phone").check()
    await check_variants(laptop, "revoke-device", "Keep spare")
    await press(laptop, "Revoke")
    await expect(dialog(laptop, "Revoked first, spare")).to_contain_text("ops has a new key")
    await check_variants(laptop, "device-revoked", "A revoked device created your recovery code")
    await laptop.get_by_label("When did you last have").fill("2020-01-31T09:00")
    await press(laptop, "Review its changes")
    await expect(dialog(laptop, "Revoked first, spare")).to_have_count(0)
    await check_variants(laptop, "device-review", "ada/phone added the device spare")
    await submit(laptop, "Close")
    await expect(laptop.get_by_role("alert")).to_contain_text(["A recovery code was created"])
    await press(laptop, "That was me")
    await expect(laptop.get_by_role("alert")).to_have_count(0)
    await expect(device_row(laptop, "phone")).to_contain_text("Active")
    await check_variants(laptop, "devices", "This device")
    await check_variants(first, "this-device-revoked", "This device was revoked")

    await visit(laptop, "ops")
    await say(laptop, "after revoking")
    await expect(bodies(laptop)).to_have_text(["before linking", "after revoking"])
    await expect(laptop.get_by_role("article").filter(has_text="since revoked")).to_contain_text(["before linking"])
    await expect(laptop.get_by_text("since revoked")).to_have_count(1)
    await check_variants(laptop, "revoked-sender", "from first, since revoked")
    await visit(laptop, "Invites")
    await see(laptop, "No invites yet")
    await visit(laptop, "Audit log")
    await laptop.get_by_label("Contains").press_sequentially("device.\n")
    await expect(laptop.get_by_role("row").filter(has_text="Revoke a device")).to_contain_text("ada using laptop")
    await check_variants(laptop, "audit-devices", "ada/spare")


@pytest.mark.slow
async def test_recovery_code_and_lock(bus: EmptyBus, open_page: OpenPage, tmp_path: Path) -> None:
    profile = (await init_profile(bus.token, "ada", name="ada", url=bus.url, ca=bus.ca)).profile
    async with connect(profile=profile) as admin:
        bobs_profile = (await join_profile(await admin.admin.invite_user(), "bob", name="bob")).profile
        room = await admin.create_room("ops")
        await room.add("bob")
        await room.send("history")
    async with connect(profile=replace(bobs_profile, state=tmp_path / "other.state")) as client:
        await client.devices.set_recovery_code(bobs_code := new_recovery_code())
    ada, bob = await open_page(Account(profile)), await open_page(Account.load("bob", {}))
    await see(bob, "A recovery code was created")

    await ada.get_by_role("link", name="You have no recovery code").click()
    await check_variants(ada, "no-recovery-code", "If you are the only admin")
    await press(ada, "Create a recovery code", "Show the code")
    await check_variants(ada, "recovery-code", "Write down your recovery code")
    old_code = await write_down_code(ada)
    await ada.get_by_role("textbox").press_sequentially(f"{bobs_code}\n")
    await check_variants(ada, "retype-code", "This is not the new code")
    await ada.get_by_role("textbox").fill(old_code.lower())
    await submit(ada, "Activate the code")
    await expect(ada.get_by_text("You have no recovery code")).to_have_count(0)
    await press(ada, "Replace the recovery code")
    await ada.get_by_role("textbox").fill(old_code)
    await press(ada, "Show the new code")
    code = await write_down_code(ada)
    await ada.get_by_role("textbox").fill(code)
    await submit(ada, "Activate the code")
    assert code[:11] not in await ada.evaluate("JSON.stringify([localStorage, sessionStorage])")

    await visit(ada, "People")
    await open_security_details(ada)
    await press(ada, "Fingerprint of bob")
    await check_variants(ada, "fingerprint-devices", "Devices: first, recovery code")
    await submit(ada, "Cancel")
    await press(ada, "Lock bob")
    await check_variants(ada, "lock", "Keep first")
    await press(ada, "Lock")
    await see(ada, "until they use their recovery code")
    await submit(ada, "Close")
    await check_variants(ada, "key-exposed", "Key exposed")
    await see(bob, "This device was revoked")
    await bob.get_by_label("Recovery code").fill(bobs_code)
    await press(bob, "Recover my user")
    await see(bob, "Welcome back, bob")
    await submit(bob, "Cancel")
    await say(bob, "back")
    await expect(bodies(bob)).to_have_text(["history", "back"])
    await expect(ada.get_by_text("Key exposed")).to_have_count(0)

    async with connect(profile="bob") as accomplice, connect(profile=profile) as thief:
        await (await accomplice.create_room("bait")).add("ada")
        await thief.accept("bait")

    bobs_row = ada.get_by_role("row", name="bob")
    await press(bobs_row, "Change role")
    await ada.get_by_role("combobox").select_option("admin")
    await press(ada, "Save")
    await ada.get_by_role("textbox").press_sequentially(f"{old_code}\n")
    await expect(dialog(ada, "Enter your recovery code").get_by_role("alert")).to_be_visible()
    await check_variants(ada, "enter-code", "This change needs your recovery code")
    await ada.get_by_role("textbox").fill(code)
    await submit(ada, "Confirm")
    await expect(bobs_row).to_contain_text("Admin")

    new = await open_page(Account.load("new", {"ca": bus.ca}))
    await press(new, "Recover")
    await new.get_by_label("Server address").fill(bus.other_url)
    await new.get_by_label("Recovery code").press_sequentially(f"{old_code}\n")
    await check_variants(new, "recover", "does not accept this recovery code")
    await new.get_by_label("Recovery code").fill(code)
    await press(new, "Recover my user")
    await check_variants(new, "recovered", "When did you last have the device")
    await see(ada, "This device was revoked")
    await submit(new, "Cancel")
    await visit(new, "ops")
    await expect(bodies(new)).to_have_text(["history", "back"])
    await visit(new, "Devices")
    await press(new, "Review first", "Review its changes")
    await see(new, "unibus user revoke bob")
    await check_variants(new, "review-again", "ada/first accepted an invitation")
    await press(new, "Leave this room")
    await see(new, "You have left this room")
    async with connect(profile="bob") as accomplice:
        assert (await accomplice.room("bait")).members == {"bob": "owner"}
