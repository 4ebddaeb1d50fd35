"""A small bus with some history: how to create it, and how to check and extend it.

It uses the installed programs, so any version can play either side. The checks must keep passing on all frozen data:
check a later addition only where it exists.
"""

import json
import shlex
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from hashlib import shake_128
from itertools import cycle
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

from tests.support.cli import COMMAND_TIMEOUT, DAEMON, UNIBUS, CliUser
from tests.support.forkserver import ForkedCommand
from tests.support.paths import ROOT

CURRENT = UNIBUS.parent
REPORT = shake_128(b"report").digest(66_000)  # two chunks
HISTORY = [("ada", "first"), ("carol", "second"), ("bob", "report"), ("ada", "from the phone"), ("ada", "order")]


class Home:
    """One home directory with everybody's profiles. The installations in `bins` take turns to run its commands."""

    def __init__(self, path: Path, url: str, bins: Sequence[Path]) -> None:
        self.path, self.url = path, url
        self._users = cycle([CliUser(path, url, program=bin_dir / "unibus") for bin_dir in bins])

    def user(self, profile: str = "ada") -> CliUser:
        user = next(self._users)
        user.environment["UNIBUS_PROFILE"] = profile
        return user

    def run(self, command: str, profile: str = "ada") -> list[Any]:
        """Run a command, which must succeed, and return its JSON lines."""
        result = self.user(profile).run("--json", *shlex.split(command))
        assert result.status == 0, result
        return result.json

    def fail(self, command: str, profile: str) -> str:
        """Run a command, which must fail, and return the error's code."""
        result = self.user(profile).run("--json", *shlex.split(command))
        assert result.status == 1, result
        return str(json.loads(result.err.splitlines()[-1])["error"])

    def read(self, profile: str) -> list[tuple[str, str]]:
        """Return the senders and texts in the room ops. Reading must give no warning."""
        lines = self.user(profile).run_json("tail", "ops", "--no-follow", "--since=start")
        return [(line["handle"], line["text"]) for line in lines]

    def add_device(self, name: str) -> None:
        self.run(f"device add {name} --file {name}.nk")
        self.run(f"profile save {name} --identity {name}.nk")

    @contextmanager
    def running(self, profile: str, *arguments: str | Path, python: bool = False) -> Iterator[subprocess.Popen[bytes]]:
        """Run `unibus --json`, or else Python, during the block. It must then stop cleanly."""
        user = self.user(profile)
        command = [user.program.with_name("python")] if python else [user.program, "--json"]
        with _running([*command, *arguments], user) as process:
            yield process


@contextmanager
def run_node(base: Path, *flags: str, daemon: Path = CURRENT, clients: Sequence[Path] = (CURRENT,)) -> Iterator[Home]:
    """Run a daemon on `base`/data and on free ports, and yield `base`/home."""
    binds = ("--http-bind=127.0.0.1:0", "--nats-bind=127.0.0.1:0")
    with _running([daemon / "unibus-membershipd", "--data-dir=data", *binds, *flags], CliUser(base)) as process:
        assert process.stdout is not None
        address = next(line.split()[1] for line in process.stdout if line.startswith(b"  http"))
        url = f"http://{address.decode()}"
        while not _is_ready(url):  # the KV store opens after the ports do
            time.sleep(0.05)
        yield Home(base / "home", url, clients)


def create(home: Home, *, open_items: bool = False, spool: bool = False) -> None:
    """Create the bus on a new node, and back it up. Clients have `open_items` from 0.2.0, and a `spool` from 0.6.0."""
    home.run("init ada --token-file ../data/bootstrap-token")
    home.run("recovery new --file recovery-code")
    for handle in ("bob", "carol", "dave", "echo"):
        (invite,) = home.run(f"user invite --handle {handle}")
        home.run(f"join {invite['token']}", handle)
    home.run("room create ops")
    for handle in ("bob", "carol", "dave", "echo"):
        home.run(f"room add ops {handle}")
    home.run("room topic ops 'on call'")
    home.run("room retention ops --size 1g")

    home.run("send ops first")
    home.run("send ops second", "carol")
    home.run("room remove ops carol")
    home.run("user revoke dave")
    (home.path / "report.bin").write_bytes(REPORT)
    home.run("send ops --file report.bin report", "bob")
    (home.path / "report.bin").unlink()
    (mistake,) = home.run("send ops --file recovery-code mistake")
    home.run(f"delete ops {mistake['position']} --yes")
    home.run("tail ops --no-follow --since start --durable archive", "bob")

    home.add_device("phone")
    home.add_device("laptop")
    home.run("send ops 'from the phone'", "phone")
    home.run("device revoke phone --yes")
    home.run("room rotate ops")

    home.run("room create jobs")
    home.run("send jobs finished")
    home.run("send jobs broken")
    user = home.user()
    program = [user.program.with_name("python"), Path(__file__).with_name("program.py")]
    subprocess.run(program, env=user.environment, timeout=COMMAND_TIMEOUT, check=True)
    home.run("send jobs waiting")

    (gateway,) = home.run("gateway init --room alerts")
    (home.path / "gateway-token").write_text(gateway["token"])
    home.run("room add alerts echo")
    _use_bot_and_gateway(home, "before")
    if open_items:
        _create_open_items(home)
    if spool:
        _create_spool(home)
    with run_ui(home) as (origin, token):
        wait_for_state(origin, token)
        fetch(f"{origin}/api/preferences/set_theme", token, b'{"theme": "dark"}')
    home.run("backup bus.backup")


def check_and_extend(home: Home) -> None:
    """Check what `create` left, and then add to it."""
    assert home.read("laptop") == HISTORY
    unread = home.run("tail ops --no-follow --durable archive", "bob")
    assert [line["text"] for line in unread] == ["from the phone", "order"]
    assert [blob["name"] for blob in home.run("blob list ops", "bob")] == ["report.bin"]
    home.run("recovery check --recovery-file recovery-code")
    assert home.fail("send ops again", "carol") == "not-found"
    assert home.fail("send ops again", "dave") == "unknown-user"
    assert home.fail("send ops again", "phone") == "unknown-user"

    home.run("room rotate ops", "laptop")
    home.run("send ops later", "bob")
    home.add_device("tablet")
    assert home.read("tablet") == [*HISTORY, ("bob", "later")]
    home.run("blob get ops report.bin", "tablet")
    assert (home.path / "report.bin").read_bytes() == REPORT

    jobs = home.run("queue show jobs --queue upper")
    assert [(job["state"], job["text"]) for job in jobs] == [("failed", "broken"), ("waiting", "waiting")]
    with home.running("ada", "work", "jobs", "--queue=upper", "--", "tr", "a-z", "A-Z"):
        texts = [line["text"] for line in home.run("tail jobs --since start --limit 5")]
    assert sorted(texts) == ["FINISHED", "WAITING", "broken", "finished", "waiting"]
    rooms = {room["name"] for room in home.run("room list")}
    if "incidents" in rooms:
        _check_open_items(home)
    if "reports" in rooms:
        _check_spool(home)
    home.run("verify")


def _create_open_items(home: Home) -> None:
    home.run("room create incidents")
    home.run("room add incidents bob")
    (alert,) = home.run("send incidents --firing disk --title 'Disk full' 'no space'")
    home.run(f"send incidents --reply-to {alert['id']} ack", "bob")
    (last,) = home.run("send incidents --firing fan --title 'Fan stopped' '0 rpm'")
    with home.running("ada", "ask", "incidents", "Restart?", "--from=bob") as asker:
        (question,) = home.run(f"tail incidents --since {last['position']} --limit 1")
        home.run(f"send incidents --reply-to {question['id']} approve", "bob")
        asker.wait(COMMAND_TIMEOUT)


def _check_open_items(home: Home) -> None:
    def list_items() -> dict[str, str | None]:
        items = [it for it in home.run("pending --since start", "bob") if it.get("room") == "incidents"]
        return {it["title"]: it["acknowledged_by"] for it in items}

    assert list_items() == {"Disk full": "bob", "Fan stopped": None}
    home.run("send incidents --resolved disk cleaned")
    assert list_items() == {"Fan stopped": None}


def _create_spool(home: Home) -> None:
    """Leave two messages in a spool that has already learned the ids of its bus and room."""
    home.run("room create reports")
    home.run("send reports --spool reports.spool sent")
    offline = ("--url=http://127.0.0.1:1", "send", "reports", "--spool=reports.spool")
    (result,) = home.user().run_json(*offline, stdin=b"saved first\nsaved second\n")
    assert result["waiting"] == 2


def _check_spool(home: Home) -> None:
    assert home.fail("send ops --spool reports.spool misdirected", "ada") == "invalid-input"
    home.run("send reports --spool reports.spool later")
    texts = [line["text"] for line in home.run("tail reports --since start --no-follow")]
    assert texts == ["sent", "saved first", "saved second", "later"]


def check_programs(home: Home) -> None:
    """Check that the gateway, a bot and the web interface continue from the files that `create` left."""
    _use_bot_and_gateway(home, "after")
    texts = [line["text"] for line in home.run("tail alerts --since start --no-follow")]
    assert texts == ["/echo before", "before", "alert", "/echo after", "after", "alert"]
    with run_ui(home) as (origin, token):
        assert wait_for_state(origin, token)["theme"] == "dark"


@contextmanager
def run_ui(home: Home, *options: str) -> Iterator[tuple[str, str]]:
    """Run the web interface, and yield its origin and token."""
    with home.running("ada", "ui", "--no-browser", *options) as ui:
        origin, _, token = _read_json(ui)["url"].partition("/#token=")
        yield origin, token


def fetch(url: str, token: str = "", body: bytes | None = None) -> bytes:
    with _open(url, token, body) as response:
        return bytes(response.read())


def _open(url: str, token: str, body: bytes | None = None) -> Any:
    headers = {"Authorization": f"Bearer {token}"} | ({"Content-Type": "application/json"} if "/api/" in url else {})
    return build_opener(ProxyHandler({})).open(Request(url, body, headers), timeout=COMMAND_TIMEOUT)  # noqa: S310 - loopback


def _is_ready(url: str) -> bool:
    try:
        fetch(f"{url}/readyz")
    except HTTPError as error:
        error.close()
        return False
    return True


def _use_bot_and_gateway(home: Home, text: str) -> None:
    with home.running("echo", ROOT / "examples" / "echo.py", python=True) as bot:
        assert bot.stderr is not None
        next(line for line in bot.stderr if b"running as" in line)
        (command,) = home.run(f"send alerts '/echo {text}'")
        home.run(f"tail alerts --since {command['position']} --limit 1")
    with home.running("gateway", "gateway", "--port=0") as gateway:
        fetch(f"{_read_json(gateway)['url']}/alerts", (home.path / "gateway-token").read_text(), b"alert")


def wait_for_state(origin: str, token: str) -> Any:
    with _open(f"{origin}/api/events", token) as events:
        states = (json.loads(line.removeprefix(b"data:")) for line in events if line.startswith(b"data:"))
        return next(state for state in states if state["phase"] == "ready")


def _read_json(process: subprocess.Popen[bytes]) -> Any:
    assert process.stdout is not None
    return json.loads(process.stdout.readline())


@contextmanager
def _running(command: Sequence[str | Path], user: CliUser) -> Iterator[subprocess.Popen[bytes]]:
    pipe = subprocess.PIPE
    start = ForkedCommand if command[0] in {UNIBUS, DAEMON} else subprocess.Popen
    process = start(command, cwd=user.home, env=user.environment, stdin=pipe, stdout=pipe, stderr=pipe)
    try:
        yield process
    finally:
        process.terminate()
        result = user.finish(process)
        assert result.status == 0, result
