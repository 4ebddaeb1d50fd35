"""Where `unibus tail` begins, and sending whole inputs and files."""

import os
import pty
import re
import socket
import subprocess
import sys
from pathlib import Path

import click
import pytest

from tests.integration.cli.conftest import UserFactory
from tests.support.cli import CliUser
from tests.support.cli_devices import on_terminal

LINES = [f"line-{number:02}" for number in range(15)]


def read_texts(user: CliUser, room: str, *options: str) -> list[str]:
    return [message["text"] for message in user.run_json("tail", room, "--no-follow", *options)]


def test_starting_points(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, stdin="\n".join(LINES).encode())
    result = ada.run("--json", "tail", room, "--no-follow")
    assert [message["text"] for message in result.json] == LINES[-10:]
    assert "room" not in result.json[0]
    assert "only the last 10 messages; for any earlier ones, use --since start" in result.err
    assert read_texts(ada, room, "-n", "3") == LINES[-3:]
    assert read_texts(ada, room, "--since", "start", "--limit", "3") == LINES[:3]
    assert "use -n 3 for the last" in ada.run_error("tail", room, "--no-follow", "--limit", "3", status=2)
    assert read_texts(ada, room, "--since", "1h") == LINES
    assert read_texts(ada, room, "--since", "2200-01-31") == []


def test_several_rooms_outlive_one_that_fails(ada: CliUser, room: str) -> None:
    forged = f"{room}  ada"
    ada.run_ok("room", "create", forged)
    ada.run_ok("send", forged, "old")
    process = ada.start("tail", room, "no-such-room", forged, "--since", "start")
    assert process.stdout is not None
    assert process.stderr is not None
    try:
        assert any(b"cannot read no-such-room" in line for line in process.stderr)
        assert process.stdout.readline().decode().endswith(f"  '{forged}'  ada  old\n")
        ada.run_ok("room", "archive", forged)
        ada.run_ok("room", "leave", forged)
        assert f"cannot read {forged}" in process.stderr.readline().decode()
        ada.run_ok("send", room, "live")
        assert process.stdout.readline().decode().split()[1:] == [room, "ada", "live"]
    finally:
        process.kill()
        ada.finish(process)
    result = ada.run("--json", "tail", "no-such-room", room, "--no-follow")
    assert (result.status, [(message["room"], message["text"]) for message in result.json]) == (1, [(room, "live")])


def test_all_rooms(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, stdin=b"one\ntwo\n")
    messages = ada.run("--json", "tail", "--all", "-n", "1", "--no-follow").json
    assert [message["text"] for message in messages if message["room"] == room] == ["two"]
    assert "name a ROOM" in ada.run_error("tail", status=2)
    assert "--all cannot" in ada.run_error("tail", "--all", room, status=2)
    assert "single room" in ada.run_error("tail", "--all", "--limit", "1", status=2)
    assert "belongs to one room" in ada.run_error("tail", "--all", "--since", "17.0", status=2)


def test_terminal_shows_last_ten_and_follows(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, stdin="\n".join(LINES).encode())
    controller, terminal = pty.openpty()
    process = ada.start("tail", room, stdout=terminal)
    os.close(terminal)
    with os.fdopen(controller) as screen:
        try:
            texts = (line.split()[-1] for line in map(click.unstyle, screen) if " ada " in line)
            assert [next(texts) for _ in range(10)] == LINES[-10:]
            ada.run_ok("send", room, "live")
            assert next(texts) == "live"
        finally:
            process.kill()
            ada.finish(process)


def test_durable_tail_survives_sigkill(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, stdin=b"one\ntwo\n")
    assert read_texts(ada, room, "--durable", "job", "--since", "start", "--limit", "1") == ["one"]
    process = ada.start("--json", "tail", room, "--durable", "job", "--at-most-once")
    try:
        assert process.stdout is not None
        assert b'"two"' in process.stdout.readline()
        assert "'job' is in use by another reader" in ada.run_error("tail", room, "--durable", "job")
    finally:
        process.kill()
        ada.finish(process)
    ada.run_ok("send", room, "three")
    assert read_texts(ada, room, "--durable", "job") in (["three"], ["two", "three"])


def test_send_whole_input_and_file(ada: CliUser, room: str) -> None:
    ada.write("attached.txt", "content")
    ada.run_ok("send", room, "--whole", stdin=b"one\ntwo\n")
    ada.run_ok("send", room, "--file", "attached.txt", "see this")
    assert "--file" in ada.run_error("send", room, "--whole", stdin=bytes(2**21))
    assert "missing.txt" in ada.run_error("send", room, "--file", "missing.txt")
    whole, attached = ada.run_json("tail", room, "--no-follow")
    assert whole["text"] == "one\ntwo\n"
    assert ada.run_ok("tail", room, "--no-follow").endswith("  ada  see this [file: attached.txt, 7 bytes]\n")
    ada.run_ok("blob", "get", room, attached["attachment"]["id"], "attached-copy.txt")
    assert (ada.home / "attached-copy.txt").read_text() == "content"


def test_latest_lists_every_added_member(ada: CliUser, room: str, add_user: UserFactory) -> None:
    for handle in ("db1", "db2", "db3"):
        add_user(handle)
    added = ada.run("--json", "room", "add", room, "db1", "db2", "db1", "nobody", "db3")
    assert added.status == 1
    assert added.json == [{"room": room, "added": handle, "role": "member"} for handle in ("db1", "db2")]
    assert "not done: nobody db3" in added.err
    ada.run_ok("send", room, stdin=b"old\nnew")
    message, *others = ada.run_json("tail", room, "--latest")
    assert message["text"] == "new"
    assert others == [{"position": None, "sent_at": None, "handle": handle} for handle in ("db1", "db2")]
    line, *lines = ada.run_ok("tail", room, "--latest").splitlines()
    assert re.fullmatch(r"[\d-]{10} [\d:]{8}  ada  new", line)
    assert lines == ["no message found from db1", "no message found from db2"]
    assert ada.run_ok("tail", room, "--latest", "--raw") == "new\n"
    assert "cannot be combined" in ada.run_error("tail", room, "--latest", "--durable", "name", status=2)


def test_latest_says_when_its_search_gives_up(ada: CliUser, room: str, add_user: UserFactory) -> None:
    shop = add_user("shop")
    ada.run_ok("room", "add", room, "shop")
    shop.run_ok("send", room, "too far back")
    ada.run_ok("send", room, "later")
    shop.run_ok("queue", "submit", room, "--queue=q", "--no-wait", "--delay=1h", "hidden like a worker's event")
    program = (
        "from unibus.client._reading import latest; latest._MAX_SEARCHED_MESSAGES = 1; "
        "from unibus.cli.start import command; command()"
    )
    python = CliUser(ada.home, ada.environment["UNIBUS_URL"], program=Path(sys.executable))
    *_, last = python.run_ok("-c", program, "tail", room, "--latest").splitlines()
    assert last == "unknown for shop: any message is too far back to search"


def test_latest_expects_no_message_from_a_reader(ada: CliUser, room: str, add_user: UserFactory) -> None:
    add_user("dashboard")
    ada.run_ok("room", "add", room, "dashboard", "--role", "reader")
    assert ada.run_ok("tail", room, "--latest") == "no message found from ada\n"
    assert [row["handle"] for row in ada.run_json("tail", room, "--latest")] == ["ada"]


def test_raw_writes_only_payloads(ada: CliUser, room: str) -> None:
    payload = b"\xff\x1b[31m\r\nsecond line"
    ada.run_ok("send", room, "--whole", stdin=payload)
    assert ada.start("tail", room, "--raw", "--no-follow").communicate()[0] == payload + b"\n"
    assert ada.run("--json", "tail", room, "--raw").status == 2
    with on_terminal(ada, "tail", room, "--raw") as terminal:
        assert terminal.finish() == 2


@pytest.mark.parametrize("kind", ["pipe", "socket pair"])
def test_durable_refuses_a_pipe(ada, room, kind):
    ada.run_ok("send", room, "unseen")
    tail = ("tail", room, "--durable", "reader", "--since", "start", "--no-follow")
    ours, theirs = socket.socketpair()
    with ours, theirs:
        result = ada.finish(ada.start(*tail, stdout=subprocess.PIPE if kind == "pipe" else theirs.fileno()))
    assert (result.status, result.out) == (2, "")
    assert all(advice in result.err for advice in ("--exec -- PROGRAM", "--at-most-once", "container", "SSH"))
    assert ada.finish(ada.start(*tail, "--at-most-once")).out.endswith("unseen\n")
    assert ada.run_ok(*tail) == ""


def test_durable_writes_to_a_socket_like_the_journals(ada, room, tmp_path):
    ada.run_ok("send", room, "logged")
    with socket.socket(socket.AF_UNIX) as journal, socket.socket(socket.AF_UNIX) as output:
        journal.bind(str(tmp_path / "stdout"))
        journal.listen()
        output.connect(journal.getsockname())
        tail = ada.start("tail", room, "--durable", "log", "--since", "start", "--no-follow", stdout=output.fileno())
        assert ada.finish(tail).status == 0
        with journal.accept()[0] as reader:
            assert reader.recv(1000).endswith(b"logged\n")
