"""Tabs that stay open through restarts and outages, and next to each other."""

import re
from functools import partial
from pathlib import Path

import pytest
from aiohttp import ClientSession, web
from playwright.async_api import Route, expect
from yarl import URL

from tests.support.bus import RunningBus
from tests.support.polling import eventually
from tests.support.ui import account_of
from tests.system.ui.pages import OpenPage, bodies, check_screen, composer, press, say, see, visit, wait_until_stored
from unibus import connect
from unibus.apps._web import serve
from unibus.apps.ui.instance import Instance
from unibus.deploy.ports import free_ports

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(200)]
SHOWS_NOTIFICATIONS = True
LOG_NOTIFICATIONS = """Notification = class extends Notification {
    constructor(...options) { console.info(`notified: ${super(...options).body}`); }
}"""


async def create_rooms(node: RunningBus, *names: str) -> None:
    await node.bootstrap("bob")
    async with node.connect_as("ada") as ada:
        await ada.admin.set_role("bob", "admin")
    async with node.connect_as("bob") as bob:
        for name in names:
            await (await bob.create_room(name)).add("ada")


async def test_tab_survives_a_restart_and_tells_an_impostor_nothing(
    node: RunningBus, open_page: OpenPage, tmp_path: Path
) -> None:
    await create_rooms(node, "ops")
    launch = partial(Instance(tmp_path).serve, account_of("ada", node.url, tmp_path), *free_ports(1), lambda: None)
    async with launch() as link:
        page = await open_page(link)
        await see(page, "Connected")
    await check_screen(page, "stopped-in-room", "unibus ui has stopped")
    await expect(page).to_have_title("Stopped · unibus")
    await say(page, "queued")
    await composer(page).fill("half written")
    stored = await page.evaluate("Object.values(localStorage)")
    # Browsers write these to disk: the outbox, the end of one draft, and the next draft.
    assert not re.search("queued|half written", await wait_until_stored(page, 3))
    await expect(composer(page)).to_have_attribute("autocomplete", "off")

    received: list[web.Request] = []

    async def imitate(request: web.Request) -> web.Response:
        received.append(request)
        if len(received) == 1:
            raise web.HTTPFound("/static/app.js")  # following this would cache the impostor's answer as that script
        return web.json_response({"id": "guess", "proof": "guess"})

    impostor = web.Application()
    impostor.router.add_route("*", "/{path:.*}", imitate)
    async with serve(impostor, port=URL(link).port or 0):
        await check_screen(page, "impostor", "Another program has taken its port")
        await expect(page.locator(".plain")).to_have_text(["queued", "half written"])
        await eventually(lambda: len(received) > 2)
    assert {(request.path, request.headers.get("Authorization")) for request in received} == {("/api/launch", None)}

    async with launch() as second, ClientSession() as http:
        assert URL(second).origin() == URL(link).origin()  # which is what the permission to notify belongs to
        await expect(bodies(page)).to_have_text(["queued"])
        await expect(composer(page)).to_have_value("half written")
        for value in stored:  # what a page from the impostor could have read
            response = await http.get(URL(link).with_path("/api/users"), headers={"Authorization": f"Bearer {value}"})
            assert response.status == 401
        await page.reload()
        await expect(composer(page)).to_have_value("half written")


@pytest.mark.slow
async def test_eight_tabs_work_and_one_notifies(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    await create_rooms(node, "general", "ops")
    account = account_of("ada", node.url, tmp_path)
    async with Instance(tmp_path).serve(account, None, lambda: None) as link, node.connect_as("bob") as bob:
        tabs = [await open_page(link) for _ in range(8)]
        console: list[str] = []
        for tab in tabs:
            await tab.evaluate(f"() => {{ {LOG_NOTIFICATIONS} }}")
            tab.on("console", lambda message: console.append(message.text))
        await say(tabs[-1], "from the last tab")
        for tab in tabs:
            await expect(bodies(tab)).to_have_text(["from the last tab"])

        ops = await bob.room("ops")
        for count, text in enumerate(("first", "after the leader has closed"), 1):
            async with tabs[0].context.expect_console_message(lambda message: "notified" in message.text):
                await ops.send(text)
            for tab in tabs:
                await expect(tab).to_have_title(f"({count}) unibus")
            await tabs.pop(0).close()

        async with tabs[-1].expect_response(  # until then, the server would notify
            lambda response: ops.id in response.url and response.request.post_data == '{"watching":true}'
        ):
            await visit(tabs[-1], "ops")
        await ops.send("seen in a tab that does not lead")
        await see(tabs[-1], "seen in a tab")
        await expect(tabs[0]).to_have_title("unibus")
        notified = [text for text in console if text.startswith("notified")]
        assert len(notified) == 2, notified


@pytest.mark.slow
async def test_order_is_kept_through_failures(
    node: RunningBus, open_page: OpenPage, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.apps.ui.session.session.connect", partial(connect, send_timeout=1))
    monkeypatch.setattr("unibus.apps.ui.session.session.REQUEST_TIMEOUT", 2)
    await create_rooms(node, "ops")
    page = await open_page(account_of("ada", node.url, tmp_path))

    async def kill_node(route: Route) -> None:  # not earlier, because an interface that knows of an outage does not try
        await node.kill()
        await route.continue_()

    await page.route("**/messages", kill_node, times=1)
    await say(page, "A")
    await see(page, "Waiting for the connection")
    await page.locator("[type=file]").set_input_files({"name": "a.txt", "mimeType": "text/plain", "buffer": b"a"})
    await say(page, "file")
    await say(page, "B")
    await node.start()
    await expect(bodies(page)).to_have_text(["A", "file", "B"])

    await page.route("**/messages", lambda route: route.fulfill(status=429, json={"message": "over quota"}), times=1)
    await say(page, "C")
    await say(page, "D")
    await check_screen(page, "blocked", "Waiting for the message above")
    async with page.expect_event("dialog") as prompt:
        await page.close(run_before_unload=True)
    await (await prompt.value).dismiss()
    await page.reload()
    await press(page, "Retry")
    await expect(bodies(page)).to_have_text(["A", "file", "B", "C", "D"])
