"""The steps that several stories take."""

import json
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

import pytest
from aiohttp import ClientResponse, ClientSession

import unibus
from tests.support import forkserver
from tests.support.bus import RunningBus
from tests.support.cli import COMMAND_TIMEOUT, CliUser, CommandResult
from tests.support.cli_devices import history, succeed
from tests.support.phones import PAGE
from tests.support.polling import wait_until
from tests.support.server import send_request
from unibus.deploy.ports import free_ports


def create_admin(bus: RunningBus, homes: Path) -> CliUser:
    """Make alice the first admin of a new node."""
    wait_healthy(bus)
    wait_until((bus.data_dir / "bootstrap-token").exists)
    alice = CliUser(homes / "alice")
    succeed(alice, "--url", bus.url, "init", "alice", "--token-file", "-", stdin=bus.token.encode())
    return alice


def invite(admin: CliUser, handle: str) -> CliUser:
    """Invite a user, who joins from a new home directory."""
    [invitation] = admin.run_json("user", "invite", "--handle", handle)
    user = CliUser(admin.home.with_name(handle))
    succeed(user, "join", invitation["token"])
    return user


def create_room(admin: CliUser, name: str, *members: str) -> None:
    admin.run_ok("room", "create", name)
    for handle in members:
        admin.run_ok("room", "add", name, handle)


def write_notes(user: CliUser) -> None:
    """Create the room `notes`, with a message and a file for `assert_notes_survived`."""
    create_room(user, "notes")
    user.write("plan.txt", "plant tomatoes")
    user.run_ok("send", "notes", "--file", "plan.txt", "before")


def assert_notes_survived(user: CliUser) -> None:
    """Check that the room `notes` has kept its message and its file, and accepts a new message."""
    succeed(user, "send", "notes", "after")
    assert history(user, "notes") == ["before", "after"]
    user.run_ok("blob", "get", "notes", "plan.txt", "copy.txt")
    assert (user.home / "copy.txt").read_text() == "plant tomatoes"


def load_profile(user: CliUser) -> unibus.Profile:
    """Return the profile that a Python program would find on the user's machine."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CONFIG_HOME", str(user.home / ".config"))
        return unibus.profiles.load_profile()


def wait_for_message(user: CliUser, room: str) -> Any:
    """Wait for the room's first message."""
    [message] = succeed(user, "--json", "tail", room, "--since", "start", "--limit", "1").json
    return message


def get_health(bus: RunningBus) -> tuple[int, Any]:
    """Return the HTTP status and the body of `/healthz`."""
    reply = send_request(bus.daemon.http_port, "GET", "/healthz")
    return reply.status, json.loads(reply.body)


def wait_healthy(bus: RunningBus) -> None:
    wait_until(lambda: get_health(bus)[0] == 200, lambda: get_health(bus))


class BackgroundCommand:
    """A command that runs while the story continues. See `in_background`."""

    def __init__(self, user: CliUser, *arguments: str) -> None:
        directory = Path(mkdtemp(dir=user.home))
        self._out = directory / "out"
        self._err = directory / "err"
        self._out.touch()
        self._err.touch()
        streams = (forkserver.DEVNULL, self._out, self._err)
        self.process = forkserver.launch("unibus", arguments, user.home, user.environment, streams)

    def wait_for_output(self, text: str) -> None:
        """Wait until the command has printed `text` on either stream."""
        wait_until(lambda: text in self._read_output() or not self.process.is_alive(), self._read_output)
        assert text in self._read_output(), self._read_output()

    def finish(self) -> CommandResult:
        """Wait until the command exits."""
        status = forkserver.wait(self.process, COMMAND_TIMEOUT)
        return CommandResult(status, self._out.read_text(), self._err.read_text())

    def _read_output(self) -> str:
        return self._out.read_text() + self._err.read_text()


@contextmanager
def in_background(user: CliUser, *arguments: str) -> Iterator[BackgroundCommand]:
    """Run `unibus` as if in another terminal, at most until the block ends."""
    command = BackgroundCommand(user, *arguments)
    try:
        yield command
    finally:
        command.process.terminate()
        print(command.finish())  # noqa: T201 - pytest shows it if the story fails


@asynccontextmanager
async def start_gateway(admin: CliUser, room: str) -> AsyncIterator[ClientSession]:
    """Set up and run a gateway, and yield an HTTP client whose token may publish to a new room."""
    [source] = admin.run_json("gateway", "init", "--room", room)
    headers = {"Authorization": f"Bearer {source['token']}"}
    [port] = free_ports(1)
    url = f"http://127.0.0.1:{port}"
    with in_background(admin, "--profile", "gateway", "gateway", f"--port={port}", "--timeout=60") as gateway:
        gateway.wait_for_output(url)
        async with ClientSession(url, headers=headers, raise_for_status=_check_response) as sender:
            yield sender


async def _check_response(response: ClientResponse) -> None:
    body = await response.text()  # this also releases the connection
    assert response.ok, body


def open_browser(port: int) -> ClientSession:
    """Return an HTTP client that calls the web interface as its page does, through the port meant for the proxy."""
    return ClientSession(f"http://127.0.0.1:{port}", headers=PAGE)


async def redeem(browser: ClientSession, path: str, headers: dict[str, str], **body: str) -> Any:
    """Post a link's secret or a pairing code. Keep the cookie, which aiohttp would not send without TLS."""
    async with browser.post(f"/api/{path}", headers=headers, json=body) as response:
        assert response.ok, await response.text()
        for name, cookie in response.cookies.items():
            browser.headers["Cookie"] = f"{name}={cookie.value}"
        return await response.json()


async def wait_for_room(browser: ClientSession, name: str) -> None:
    """Wait until the page lists a room."""
    async with browser.get("/api/events") as events:
        async for line in events.content:
            if line.startswith(b"data: "):
                state = json.loads(line.removeprefix(b"data: "))
                if any(room["name"] == name for room in state.get("rooms", [])):
                    return
    raise AssertionError("the event stream ended")
