"""The memory of a full host, which is a real process."""

import asyncio
import json
import re
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.support.bus import run_bus
from tests.support.cli import CliUser
from tests.support.phones import ORIGIN, PAGE, Interface
from tests.support.ui import account_of, session_for, wait_phase
from unibus.apps.ui.public.access import COOKIE
from unibus.deploy.ports import free_ports

USERS, ROOMS, MESSAGES = 50, 5, 100


def read_mebibytes(pid: int, field: str) -> float:
    return int(re.findall(rf"{field}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) / 1024


@pytest.mark.slow
@pytest.mark.timeout(900)
async def test_fifty_users_fit_in_200_mib(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", users=["ada", "bob"], process=True) as bus, AsyncExitStack() as stack:
        bob, (port,) = CliUser(tmp_path / "bob", bus.url), free_ports(1)
        account_of("bob", bus.url, bob.home)
        bob.environment["UNIBUS_IDENTITY"] = str(bob.home / "bob.nk")
        assert bob.run("recovery", "new", "--file", "code").status == 0
        flags = ("--public-url", ORIGIN, "--public-port", str(port), "--on-bus-host", "--host-users", str(USERS))
        bob.is_forked = False
        process = bob.start("--json", "ui", "--no-browser", *flags)
        stack.callback(bob.finish, process)
        stack.callback(process.kill)
        assert process.stdout
        link = json.loads(await asyncio.to_thread(process.stdout.readline))["url"]
        ui = Interface(await stack.enter_async_context(session_for(link)), f"http://127.0.0.1:{port}", stack)
        await wait_phase(ui.local, "ready")
        ada, browsers = await stack.enter_async_context(bus.connect_as("ada")), []
        rooms = [await ada.create_room(f"room{number}") for number in range(ROOMS)]
        for room in rooms:
            await asyncio.gather(*(room.send_nowait("some words " * 20) for _ in range(MESSAGES)))
        for number in range(USERS):
            token = await ada.admin.invite_user(handle=f"user{number}", host=ORIGIN)
            async with (await ui.browser()).post("/api/join", headers={"X-Invite": token.text}) as response:
                assert response.ok, await response.text()
                browsers.append(await ui.browser(f"{COOKIE}={response.cookies[COOKIE].value}"))
        for room in rooms:
            for number in range(USERS):
                await room.add(f"user{number}")
        for browser in browsers:  # each keeps a page open
            events = await stack.enter_async_context(browser.get("/api/events"))
            while (await events.content.readline()).count(b'"loaded": true') < ROOMS:
                pass
        before = read_mebibytes(process.pid, "VmRSS")

        for browser in browsers[:3] * 2:  # six uploads of 60 MiB that never end
            _, writer = await asyncio.open_connection("127.0.0.1", port)
            stack.callback(writer.close)
            headers = PAGE | {"Host": "a", "Cookie": browser.headers["Cookie"], "Content-Length": str(2**26)}
            lines = [f"POST /api/rooms/{rooms[0].id}/files?name=a HTTP/1.1", *map(": ".join, headers.items()), "", ""]
            writer.write("\r\n".join(lines).encode() + bytes(60 * 2**20))
            await writer.drain()
        after, peak = read_mebibytes(process.pid, "VmRSS"), read_mebibytes(process.pid, "VmHWM")
        assert (peak < 200, after - before < 20) == (True, True), (before, after, peak)
