"""`unibus serve` runs a whole server: the node, the gateway and the web interface.

A stand-in takes the place of Caddy and routes nothing, so these stories use each part's own port. tests/system/serve
has the real proxy, and the nightly backups, which need age.
"""

import asyncio
import json
import re
import shlex
import signal
import sys
from pathlib import Path

import pytest

from tests.stories.helpers import create_room, invite, open_browser, redeem, wait_for_room
from tests.support.cli import CliUser
from tests.support.cli_devices import succeed
from tests.support.phones import ORIGIN, subscribe
from tests.support.polling import wait_until
from tests.support.processes import all_exited
from tests.support.push_service import run_push_service
from tests.support.server import Server, send_request
from tests.support.ui import call

pytestmark = pytest.mark.timeout(300)


def create_server(home: Path) -> Server:
    """Return a server whose PATH has only the stand-in for Caddy."""
    server = Server(home, is_forked=False)
    programs = home / "bin"
    programs.mkdir()
    listen = [sys.executable, "-m", "http.server", "--bind=127.0.0.1", f"--directory={programs}"]
    server.shell.write("bin/caddy", f"#!/bin/sh\nexec {shlex.join(listen)} {server.ports.proxy}\n", 0o700)
    server.shell.environment["PATH"] = str(programs)
    return server


def are_all_parts_ready(server: Server) -> bool:
    report = json.loads(send_request(server.ports.interface, "GET", "/readyz").body)
    parts: dict[str, str] = report["parts"]
    return parts == {"node": "ok", "gateway": "ok", "interface": "ok"}


async def test_first_run_ends_with_a_buzzing_phone(tmp_path: Path) -> None:
    server = create_server(tmp_path / "server")
    async with (
        run_push_service(tmp_path / "push") as service,
        open_browser(server.ports.interface) as laptop,
        open_browser(server.ports.interface) as phone,
    ):
        server.shell.environment["UNIBUS_UI_FLAGS"] = f"--push-service={service.url}"
        server.shell.environment["SSL_CERT_FILE"] = str(service.ca)
        with server.running("--url", ORIGIN) as process:
            # Open the link that it prints, type a name, and type the recovery code back.
            assert f"ready at {ORIGIN}" in server.log
            wait_until(lambda: "#setup=" in server.log, lambda: server.log)
            assert b"<title>" in send_request(server.ports.interface, "GET", "/").body
            [secret] = re.findall(r"#setup=(\S+)", server.log)
            link = {"X-Setup": secret}
            sheet = await redeem(laptop, "first-run/start", link, handle="alice")
            source = await redeem(laptop, "first-run/finish", link, code=sheet["code"], retyped=sheet["code"])

            # Add a phone, and turn on its notifications.
            pairing = await call(laptop, "phones/pair", name="phone")
            await redeem(phone, "pair", {"X-Pairing-Code": pairing["code"]})
            subscriber = await subscribe(phone, service)

            # The server starts the gateway by itself, and restarts it after a crash.
            await asyncio.to_thread(wait_until, lambda: are_all_parts_ready(server), lambda: server.log)
            server.signal("gateway", signal.SIGKILL)
            await asyncio.to_thread(wait_until, lambda: "is running again" in server.log, lambda: server.log)

            # Anything that has the token can now reach the phone.
            bearer = f"Bearer {source['token']}"
            reply = send_request(server.ports.gateway, "POST", "/alerts", "Hello", Authorization=bearer)
            assert reply.status == 200
            notification = await subscriber.receive()
            assert notification["title"].endswith("] Hello"), server.log

    assert process.returncode == 0
    assert all_exited(server.shell.home)


async def test_trusted_machine_serves_phones_for_a_blind_node(alice: CliUser) -> None:
    dana = invite(alice, "dana")
    succeed(dana, "recovery", "new", "--file", "recovery-code")
    create_room(alice, "garden", "dana")
    server = create_server(dana.home)

    with server.running("--url", ORIGIN):
        assert "no node, because the bus is elsewhere" in server.log
        [pairing] = dana.run_json("ui", "pair", "phone")
        async with open_browser(server.ports.interface) as phone:
            await redeem(phone, "pair", {"X-Pairing-Code": pairing["code"]})
            await wait_for_room(phone, "garden")
