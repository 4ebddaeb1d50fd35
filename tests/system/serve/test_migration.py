"""A whole server follows docs/how-to/migrate.md into a cluster. `unibus serve` stands in for its systemd service."""

import asyncio
import json
import re
import shutil
import subprocess
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest

from tests.support.cluster import open_cluster
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.support.push_service import PushService, Subscriber, run_push_service
from tests.support.server import TIMEOUT, Server
from tests.system.deploy.runbook import parse_commands
from tests.system.serve.proxied_server import (
    OPTIONS,
    ORIGIN,
    PARTS,
    call,
    pair,
    read,
    replace_machine,
    restore,
    sign_in,
    wait_for_backup,
)

pytestmark = [pytest.mark.timeout(600), pytest.mark.deadlines("long")]
GUIDE = parse_commands((ROOT / "docs/how-to/migrate.md").read_text())["Move a whole server"]


class Household:
    """A server with a token, and the phones of its owner and of a hosted user."""

    def __init__(self, directory: Path, push_service: PushService) -> None:
        self.server = Server(directory / "server")
        self.backups = directory / "backups"
        self._token = self.server.create_bus()
        self._push_service = push_service
        self._phones: dict[str, Subscriber] = {}  # by cookie
        self._room = ""
        self._titles: list[str] = []

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        running = self.server.running(
            *OPTIONS,
            f"--backups={self.backups}",
            SSL_CERT_FILE=str(self._push_service.ca),
            UNIBUS_UI_FLAGS=f"--push-service={self._push_service.url}",
        )
        with ExitStack() as stack:
            await asyncio.to_thread(stack.enter_context, running)
            await asyncio.to_thread(self.server.wait_healthy, *PARTS)
            yield

    async def run(self, command: str) -> str:
        shell = self.server.shell
        environment = shell.environment | {"PATH": f"{shell.program.parent}:/usr/bin:/bin"}
        process = await asyncio.create_subprocess_shell(
            command, cwd=shell.home, env=environment, stdout=subprocess.PIPE
        )
        output, _ = await process.communicate()
        assert process.returncode == 0, command
        return output.decode()

    def add_phones(self) -> None:
        server = self.server
        (self._room,) = (room["room"] for room in server.shell.run_json("room", "list") if room["name"] == "ops")
        request = json.dumps({"handle": "gran", "via": ORIGIN, "rooms": [self._room]})
        invite = call(server, pair(server, "laptop", "--admin"), "invites/create_link", request)
        gran = sign_in(server, "join", X_Invite=json.loads(invite.body)["link"].partition("=")[2])
        for cookie in pair(server, "phone"), gran:
            phone = self._push_service.subscribe(read(server, cookie, "session")["push_key"])
            assert call(server, cookie, "subscribe", json.dumps(phone.to_json())).status == 200
            self._phones[cookie] = phone

    async def assert_pages(self, title: str) -> None:
        """Send an alert with the token. Both phones must be notified, and still have every earlier alert."""
        headers = {"Authorization": f"Bearer {self._token}", "Title": title, "Priority": "urgent"}
        await asyncio.to_thread(
            wait_until,
            lambda: self.server.request("POST", "/ops", title, **headers).status == 200,
            lambda: self.server.log,
        )
        self._titles.append(title)
        for cookie, phone in self._phones.items():
            await wait_for_push(phone, title)
            await asyncio.to_thread(self._wait_for_history, cookie)

    def _wait_for_history(self, cookie: str) -> None:
        """A new alert notifies even before a slow history has loaded."""

        def list_missing() -> list[str]:
            history = str(read(self.server, cookie, f"rooms/{self._room}/older"))
            return [title for title in self._titles if title not in history]

        wait_until(lambda: not list_missing(), list_missing)


async def wait_for_push(phone: Subscriber, title: str) -> None:
    async with asyncio.timeout(TIMEOUT):
        while True:
            with suppress(TimeoutError):
                if title in str(await phone.receive()):
                    return


@pytest.mark.slow
async def test_running_server_moves_to_three_nodes(tmp_path: Path) -> None:
    stop, export, copy_ca, save, start, back_up, clean_up = GUIDE[:7]
    assert (stop, start) == ("systemctl --user stop unibus-server", "systemctl --user start unibus-server")
    async with run_push_service(tmp_path / "push") as push_service, open_cluster(tmp_path / "cluster") as cluster:
        household = Household(tmp_path, push_service)
        server = household.server
        async with household.running():
            await asyncio.to_thread(household.add_phones)
            await household.assert_pages("on one node")
            first_backup = await asyncio.to_thread(wait_for_backup, server)

        checksum = (await household.run(export)).split()[-1]
        assert "profile save --url URL --ca FILE" in server.shell.run_error("serve", *OPTIONS)
        cluster["n1"].env |= {"UNIBUS_IMPORT": str(server.shell.home / "bus.export"), "UNIBUS_IMPORT_SHA256": checksum}
        await asyncio.gather(*(node.start() for node in cluster.nodes))
        await cluster.wait_for(lambda health: health["status"] == "ok" and health["initialized"], timeout=TIMEOUT)
        shutil.copy(cluster.ca, server.shell.home / "ca.crt")
        await household.run(copy_ca)
        await household.run(re.sub(r"https://n1\.example\S+", cluster.urls(), save))

        async with household.running():
            assert "node" not in server.pids()
            await household.assert_pages("on three nodes")
            await household.run(back_up)
            wait_for_backup(server, after=first_backup.succeeded_at)
            await household.run(clean_up)
            await household.assert_pages("without the old data")

        # The new backup brings the server back, even without the only node that its profiles name.
        await cluster["n1"].kill()
        code = (server.shell.home / "recovery-code").read_text()
        household.server = replace_machine(server, tmp_path / "new")
        result = await asyncio.to_thread(restore, household.server, household.backups, code)
        assert result.status == 0, result
        async with household.running():
            await household.assert_pages("on a new machine")
        assert not household.server.layout.data_dir.exists()
