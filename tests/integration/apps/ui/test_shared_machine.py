"""Another user of the machine, who can listen on any free port of localhost, gets no way into the web interface."""

from aiohttp import ClientSession, CookieJar
from yarl import URL

from tests.integration.apps.pager.test_push import site  # noqa: F401 - a fixture
from tests.support import phones
from tests.support.ui import call, session_for
from unibus.apps.ui.instance import Instance
from unibus.apps.ui.session.account import Account
from unibus.deploy.ports import free_ports

LOCALHOST = "http://localhost:8480"
PAGE = {"Origin": LOCALHOST, "X-Requested-With": "unibus"}


async def test_a_launch_reuses_the_port_and_the_key_only_on_request(tmp_path):
    async def launch(port):
        async with Instance(tmp_path).serve(Account(None), port, lambda: None) as link, session_for(link) as http:
            return URL(link).port, await call(http, "resume-key")

    first_port, first_key = await launch(None)
    second_port, second_key = await launch(None)
    assert first_port != second_port
    assert first_key != second_key
    [fixed] = free_ports(1)
    assert await launch(fixed) == await launch(fixed)


async def test_localhost_gets_no_cookie_and_a_stored_one_is_moved(site, monkeypatch):  # noqa: F811 - a fixture
    monkeypatch.setattr(phones, "ORIGIN", LOCALHOST)
    async with site.serve() as ui, ClientSession(ui.url, headers=PAGE, cookie_jar=CookieJar(unsafe=True)) as browser:
        code = (await call(ui.local, "phones/pair", name="laptop"))["code"]
        paired = await browser.post("/api/pair", headers={"X-Pairing-Code": code})
        assert paired.ok
        assert not paired.cookies
        token = paired.headers["Unibus-Session"]
        assert (await browser.get("/api/session")).status == 401
        assert (await browser.get("/api/session", headers={"Authorization": f"Bearer {token}"})).ok

        browser.cookie_jar.update_cookies({"unibus": token}, URL(ui.url))
        resumed = await browser.get("/api/session")
        assert resumed.headers["Unibus-Session"] == token
        assert len(browser.cookie_jar) == 0
