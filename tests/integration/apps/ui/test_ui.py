"""Attacks on the web interface's local server, and its behaviour without a browser."""

import asyncio
import json
import os
import re
import signal
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio
from aiohttp import ClientSession, web
from yarl import URL

from tests.support.bus import run_bus
from tests.support.clients import BusEndpoint
from tests.support.polling import eventually
from tests.support.ui import account_of, call, session_for, wait_phase
from unibus.apps.ui.routes import routes
from unibus.apps.ui.server import serve_ui

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def bus(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[BusEndpoint]:
    async with run_bus(tmp_path_factory.mktemp("ui") / "data", users=["ada", "bob", "carol"], process=True) as node:
        yield node


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def http(bus: BusEndpoint) -> AsyncIterator[ClientSession]:
    async with serve_ui(account_of("ada", bus.url, bus.data_dir.parent)) as link, session_for(link) as session:
        await wait_phase(session, "ready")
        yield session


@pytest.mark.parametrize("credentials", ["", "Bearer wrong", "Bearer é"])
async def test_every_route_needs_the_token_in_the_header(http: ClientSession, credentials: str) -> None:
    token = http.headers["Authorization"].split()[1]
    headers = {"Authorization": credentials, "Cookie": f"token={token}"}
    for route in routes:
        assert isinstance(route, web.RouteDef)
        path = re.sub(r"\{(?:\w+:)?(\w+).*?\}", r"\1", route.path)
        async with http.request(route.method, path, headers=headers, params={"token": token}) as response:
            assert response.status == 401, path


@pytest.mark.parametrize(
    "headers",
    [
        {"Host": "rebound.invalid"},
        {"Origin": "https://evil.invalid"},
        {"Origin": "http://127.0.0.1:1"},
        {"Origin": "null"},
    ],
)
async def test_rebinding_and_csrf_fail_even_with_the_token(http: ClientSession, headers: dict[str, str]) -> None:
    for method, path in (("GET", "/"), ("POST", "/api/invites"), ("OPTIONS", "/api/invites")):
        async with http.request(method, path, headers=headers, json={}) as response:
            assert response.status == 403
            assert "Access-Control-Allow-Origin" not in response.headers
    assert await call(http, "invites") == []


async def test_public_page_has_a_strict_policy_and_no_secret(http: ClientSession) -> None:
    async with http.get("/") as response:
        policy = response.headers["Content-Security-Policy"]
        assert policy.startswith("default-src 'none'")
        assert "unsafe" not in policy
        assert not response.cookies
        assert http.headers["Authorization"].split()[1] not in await response.text()
    async with http.get(URL("/static/..%2fserver.py", encoded=True)) as response:
        assert response.status == 404


@pytest.mark.parametrize(
    ("path", "body", "status"),
    [
        ("directory/backup", '{"path": "x"}', 404),
        ("directory/set_role", '{"handle": "bob", "role": "king"}', 400),
        ("rooms", "[", 400),
        ("rooms", '{"other": 1}', 400),
        ("setup/join", '{"invite": "x", "handle": "x"}', 422),
    ],
)
async def test_invalid_calls_are_rejected(http: ClientSession, path: str, body: str, status: int) -> None:
    async with http.post(f"/api/{path}", data=body) as response:
        assert response.status == status


async def test_rule_that_the_node_enforces_is_worded_for_the_page(http: ClientSession) -> None:
    room = await call(http, "rooms", name="last-owner")
    async with http.post(f"/api/rooms/{room}/leave", json={}) as response:
        assert response.status == 422
        assert (await response.json())["message"].endswith("or choose Archive the room")


@pytest.mark.parametrize("name", ["a.svg", "a.html"])
async def test_active_content_is_never_served_with_its_type(http: ClientSession, name: str) -> None:
    files = f"/api/rooms/{await call(http, 'rooms', name=name)}/files"
    async with http.post(files, params={"name": name}, data=b"<script>") as response:
        blob = await response.json()
    async with http.get(f"{files}/{blob}") as response:
        assert (response.content_type, await response.read()) == ("application/octet-stream", b"<script>")
    async with http.get(f"{files}/{blob}?preview") as response:
        assert response.status == 400


async def test_a_preview_is_not_written_to_disk(
    http: ClientSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files, image = f"/api/rooms/{await call(http, 'rooms', name='previews')}/files", os.urandom(500_000)
    async with http.post(files, params={"name": "a.png"}, data=image) as response:
        blob = await response.json()
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    async with http.get(f"{files}/{blob}?preview") as response:
        assert await response.read() == image


async def test_retry_finds_a_stored_message_but_not_an_imitation(http: ClientSession, bus: BusEndpoint) -> None:
    room = await call(http, "rooms", name="retries")
    await call(http, f"rooms/{room}/add", handle="bob")
    for name in ("ada", "bob"):
        draft = {"id": name, "reply_to": {"id": "invalid", "near": "0.0"}}
        async with http.post(f"/api/rooms/{room}/messages", json=draft) as response:
            assert response.status == 400
        async with bus.connect_as(name) as client:
            await (await client.room(room)).send(f"Stored by {name}", idempotency_key=name)
        retry = {"id": name, "text": "stored again", "attempted": True}
        await asyncio.gather(*(call(http, f"rooms/{room}/messages", **retry) for _ in range(2)))
    results = (await call(http, f"rooms/{room}/search?query=STORED"))["messages"]
    assert [message["summary"] for message in results] == ["stored again", "Stored by bob", "Stored by ada"]


@pytest.mark.changes_bus
async def test_preferences_persist_and_revocation_shows(http: ClientSession, bus: BusEndpoint, tmp_path: Path) -> None:
    account = account_of("carol", bus.url, tmp_path)
    async with serve_ui(account) as first, session_for(first) as carol:
        await wait_phase(carol, "ready")
        await call(carol, "preferences/set_theme", theme="dark")
    async with serve_ui(account) as second, session_for(second) as carol:
        assert URL(first).fragment != URL(second).fragment
        assert (await wait_phase(carol, "ready"))["theme"] == "dark"
        await call(http, "directory/revoke_user", handle="carol")
        assert "rooms" not in await wait_phase(carol, "revoked")


@pytest.mark.root
async def test_demo_has_samples_and_keeps_the_token_off_the_command_line(tmp_path: Path) -> None:
    env = os.environ | {"BROWSER": "echo", "TMPDIR": str(tmp_path), "XDG_CONFIG_HOME": str(tmp_path)}
    command = Path(sys.executable).with_name("unibus"), "ui", "--demo", "--json"
    process = await asyncio.create_subprocess_exec(*command, env=env, stdout=asyncio.subprocess.PIPE)
    assert process.stdout is not None
    try:
        printed = json.loads(await process.stdout.readline())
        link = printed["url"]
        file = tmp_path / (await process.stdout.readline()).decode().strip().removeprefix("file://")
        assert link in file.read_text()
        assert file.stat().st_mode & 0o077 == 0
        assert "&route=/attention&latest=" in link
        async with session_for(link.partition("&")[0]) as http:
            assert len((await wait_phase(http, "ready"))["rooms"]) == 6

            async def shows_question_and_alert() -> bool:
                waiting = str((await call(http, "attention"))["messages"])
                return "Deploy api 2.15 to production?" in waiting and "Disk almost full" in waiting

            await eventually(shows_question_and_alert)
            curl = await asyncio.create_subprocess_shell(printed["curl"])
            assert await curl.wait() == 0

            async def shows_all_states() -> bool:
                sources = (await call(http, "status"))["sources"]
                return [source["state"] for source in sources] == ["ok", "ok", "failed", "new", "firing"]

            await eventually(shows_all_states)
        assert not (tmp_path / "unibus").exists()  # where a real gateway's profile would be
    finally:
        process.terminate()
        await process.communicate()
    assert process.returncode == 0
    assert not file.parent.exists()


async def test_demo_starts_no_text_browser_and_cleans_up_when_its_terminal_closes(tmp_path: Path) -> None:
    lynx = tmp_path / "lynx"
    lynx.write_text("#!/bin/sh\necho a text browser has started >&2\n")
    lynx.chmod(0o700)
    (tmp_path / "www-browser").symlink_to(lynx)
    home = tmp_path / "home"
    home.mkdir()
    env = {"PATH": f"{tmp_path}:{os.defpath}", "TERM": "xterm", "HOME": str(home), "TMPDIR": str(home)}
    # Under nohup, the demo would inherit an ignored SIGHUP.
    command = "env", "--default-signal=HUP", Path(sys.executable).with_name("unibus"), "ui", "--demo"
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*command, env=env, stdout=pipe, stderr=pipe)
    assert process.stderr is not None
    try:
        notes = await process.stderr.readuntil(b"browser")
    finally:
        process.send_signal(signal.SIGHUP)
        output, _ = await process.communicate()
    assert b"cannot start a graphical browser" in notes
    assert b"/#token=" in output
    assert list(home.iterdir()) == []
