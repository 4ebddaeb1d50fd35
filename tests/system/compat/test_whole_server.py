"""What older clients show and do on today's whole server. Run by `make test-compat`."""

import json
import secrets
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

import unibus.sync
from tests.frozen.scenario import Home
from tests.support.cli import COMMAND_TIMEOUT
from tests.support.polling import wait_until
from tests.support.server import Reply, Server
from tests.system.compat.releases import OLDEST, PREVIOUS, against, version_of
from unibus import Alert
from unibus.cli.rooms.queue import FAILED_STATUS

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]
PRINT_STATUSES = """\
import datetime, sys, unibus.sync
with unibus.sync.connect() as client:
    for state in client.room(sys.argv[1]).open_items().questions.values():
        print(state.status(datetime.datetime.now(datetime.UTC)))
"""


class SharedRoom:
    """A room of the server's owner ada, with a member who has joined through the one address with an old release."""

    def __init__(self, server: Server, ada: unibus.sync.Client, old: Path, home: Path) -> None:
        self.version = version_of(old)
        self.has_open_items = self.version != OLDEST
        self.name = f"room-{secrets.token_hex(4)}"
        self.handle = f"bob-{secrets.token_hex(4)}"
        self.new = Home(server.shell.home, "", [server.shell.program.parent])
        self.old = Home(home, "", [old])
        (invite,) = server.shell.run_json("user", "invite", f"--handle={self.handle}")
        self.run_old(f"join {invite['token']}")
        self.room = ada.create_room(self.name)
        self.room.add(self.handle)

    def run_old(self, command: str) -> list[Any]:
        return self.old.run(command, "bob")

    def read_old(self) -> list[Any]:
        """Return the messages as the old client shows them. It must not warn of any."""
        result = self.old.user("bob").run("--json", "tail", self.name, "--since=start", "--no-follow")
        assert result.status == 0, result
        assert [note for note in result.err.splitlines() if "readable by" not in note] == []
        return result.json

    def list_alerts(self, *, old: bool) -> dict[str, Any]:
        items = self.run_old("pending") if old else self.new.run("pending", "default")
        return {item["title"]: item for item in items if item["type"] == "alert" and item["room"] == self.name}

    def wait_for_question(self, text: str) -> unibus.sync.Message:
        def find() -> list[unibus.sync.Message]:
            return [message for message in self.room.history() if message.text.startswith(text)]

        wait_until(find)
        return find()[0]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    server = Server(tmp_path_factory.mktemp("server"))
    server.create_bus()
    with server.running():
        server.wait_healthy("gateway", "interface")
        yield server


@pytest.fixture
def shared(server: Server, old: Path, tmp_path: Path) -> Iterator[SharedRoom]:
    with unibus.sync.connect(server.layout.node_url, server.shell.identity) as ada:
        yield SharedRoom(server, ada, old, tmp_path / "bob")


def test_alerts_with_parts_heartbeats_and_flapping(shared: SharedRoom) -> None:
    def fire(name: str, text: str, **options: Any) -> str:
        return shared.room.send(Alert(text, title=name, priority=5, sequence_id=name, status="firing", **options)).id

    def resolve(name: str, **options: Any) -> None:
        shared.room.send(Alert("ok", title=name, priority=2, sequence_id=name, status="resolved", **options))

    def acknowledge(message_id: str) -> None:
        shared.run_old(f"send {shared.name} --reply-to {message_id} ack")

    def list_owners(*, old: bool) -> dict[str, str | None]:
        return {title: alert["acknowledged_by"] for title, alert in shared.list_alerts(old=old).items()}

    now = datetime.now(UTC)
    earlier = now - timedelta(hours=1)
    acknowledge(fire("number", "91% full", parts=[("db1", earlier)]))
    fire("number", "92% full", parts=[("db1", earlier)])
    acknowledge(fire("outage", "down", parts=[("web1", earlier)]))
    fire("outage", "down", parts=[("web1", now)])
    fire("recovered", "down", parts=[("web2", earlier)])
    resolve("recovered")
    for _ in range(3):
        fire("flap", "down")
        resolve("flap")
    acknowledge(fire("flap", "down"))
    resolve("flap")
    fire("flap", "down")
    resolve("punctual", expect=86400)
    resolve("late", expect=1)
    resolve("failed", expect=86400)
    fire("failed", "exit status 1")

    wait_until(lambda: "late is overdue" in shared.list_alerts(old=False))
    bob = shared.handle
    assert list_owners(old=False) == {
        "number": bob,
        "outage": None,
        "flap": bob,
        "late is overdue": None,
        "failed": None,
    }
    assert shared.list_alerts(old=False)["flap"]["flapping"]
    shown = shared.read_old()
    assert [line["text"] for line in shown] == [message.text for message in shared.room.history()]
    assert [line["headers"]["priority"] for line in shown if line["text"] == "ok"] == ["2"] * 8
    if shared.has_open_items:
        assert list_owners(old=True) == list_owners(old=False)


def test_question_with_a_block_is_shown_whole(shared: SharedRoom) -> None:
    long = [f"echo line {number}." for number in range(400)]
    for heading, option, lines in (("Run?", "--code", long), ("Apply?", "--diff", ["-old line", "+new line"])):
        arguments = (shared.name, heading, f"--from={shared.handle}", option, "\n".join(lines))
        with shared.new.running("default", "ask", *arguments) as asker:
            question_id = shared.wait_for_question(heading).id
            (shown,) = (line for line in shared.read_old() if line["id"] == question_id)
            assert shown["text"].splitlines()[2:-2] == [f"    {line}" for line in lines]
            # What makes it a question also gives it buttons, so that must hold all of the block.
            assert ("question" in shown) == shared.has_open_items
            if "question" in shown:
                assert shown["question"]["text"] == shown["text"].rpartition("\n\n")[0]
            printed = shared.old.user("bob").run("tail", shared.name, "--since=start", "--no-follow").out
            assert [line for line in lines if line not in printed] == []
            shared.run_old(f"send {shared.name} --reply-to {question_id} approve")
            assert asker.wait(COMMAND_TIMEOUT) == 0


def test_old_client_denies_with_a_reason(shared: SharedRoom) -> None:
    ada = shared.new.user("default")
    with ada.start("--json", "ask", shared.name, "Deploy?", f"--from={shared.handle}", "--timeout=120") as asker:
        question = shared.wait_for_question("Deploy?")
        shared.run_old(f"send {shared.name} --reply-to {question.id} 'deny, use staging'")
        result = ada.finish(asker)
    assert result.status == FAILED_STATUS
    assert (result.json[0]["status"], result.json[0]["reason"]) == ("refused", "use staging")
    assert shared.read_old()[-1]["text"].startswith(f"Denied by {shared.handle}")
    if shared.has_open_items:
        bob = shared.old.user("bob")
        command = [str(bob.program.with_name("python")), "-c", PRINT_STATUSES, shared.name]
        status = subprocess.check_output(command, env=bob.environment, text=True, timeout=COMMAND_TIMEOUT)
        assert status.strip() == "decided"


@against(PREVIOUS)
def test_old_asker_takes_no_reason_for_an_approval(shared: SharedRoom) -> None:
    bob = shared.old.user("bob")
    with bob.start("--json", "ask", shared.name, "Deploy?", "--from=ada", "--timeout=120") as asker:
        question = shared.wait_for_question("Deploy?")
        shared.room.send("deny, approve only on staging", reply_to=question)
        result = bob.finish(asker)
    assert (result.status, result.json[0]["status"]) == (FAILED_STATUS, "refused")


def test_marks_and_the_room_of_a_hosted_user(server: Server, shared: SharedRoom) -> None:
    def post(path: str, body: object = None, **headers: str) -> Reply:
        headers |= {"Origin": server.origin, "X_Requested_With": "unibus"}
        reply = server.request("POST", f"/api/{path}", json.dumps(body), **headers)
        assert reply.status == 200, reply
        return reply

    assert f'"{server.origin}/bus"' in (shared.old.path / ".config/unibus/profiles/bob.json").read_text()
    gran = shared.handle.replace("bob", "gran")
    invite = shared.room.client.admin.invite_user(handle=gran, host=server.origin)
    cookie = post("join", X_Invite=invite.text).headers["Set-Cookie"].partition(";")[0]
    headers = {"Origin": server.origin, "X_Requested_With": "unibus", "Cookie": cookie}
    wait_until(lambda: server.request("GET", "/api/users", **headers).status == 200)
    garden = json.loads(post("rooms", {"name": f"garden-{gran}"}, Cookie=cookie).body)
    post(f"rooms/{garden}/add", {"handle": shared.handle}, Cookie=cookie)
    post(f"rooms/{garden}/messages", {"id": "first", "text": "welcome"}, Cookie=cookie)

    shared.run_old(f"room accept {garden}")
    shared.run_old(f"send {garden} thanks")
    shown = shared.run_old(f"tail {garden} --since start --no-follow")
    assert [line["text"] for line in shown] == ["welcome", "thanks"]
    wait_until(lambda: b"thanks" in server.request("GET", f"/api/rooms/{garden}/older", **headers).body)

    shared.room.add(gran)
    (room,) = shared.new.run(f"room show {shared.name}", "default")
    assert room["hosts"] == {"ada": server.origin, gran: server.origin}
    (old_room,) = shared.run_old(f"room show {shared.name}")
    assert old_room.get("hosts") == (None if shared.version == OLDEST else room["hosts"])
