"""`unibus send --spool` delivers what it has saved at least once and in order, or says why it cannot."""

import asyncio
import json
import os
import re
import secrets
import shlex
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import ANY

import pytest

import unibus
from tests.integration.cli.conftest import RoomFactory, UserFactory
from tests.support.bus import RunningBus
from tests.support.cli import COMMAND_TIMEOUT, CliUser
from tests.support.cli_devices import fail, history
from tests.support.full_disk import full_disk
from tests.support.polling import eventually, wait_until
from tests.support.proxies import ProxyState, proxied_nodes
from tests.support.spools import count_waiting, read_note, save, write
from unibus.client._nats.connection import BrokerConnection
from unibus.client._sending import outbox
from unibus.client._sending.batching import MAX_MESSAGE_BYTES
from unibus.client.spool.file import MAX_SPOOL_BYTES, SavedMessage, SpoolFile
from unibus.errors import SpoolError

OFFLINE = ("--url", "http://127.0.0.1:1")
IMPATIENT = ("--retry", "1s")
NOBODY = 65534


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "spool"


@pytest.fixture
def send(room: str, path: Path) -> tuple[str, ...]:
    return "send", room, "--spool", str(path)


def execute(path: Path, statement: str) -> None:
    with closing(sqlite3.connect(path, isolation_level=None)) as db:
        db.execute(statement)


def test_lines_survive_an_offline_start_and_kills(ada: CliUser, room: str, path: Path, send: tuple[str, ...]) -> None:
    lines = [f"secret {number}" for number in range(20_000)]
    offline = ada.start(*OFFLINE, *send)
    write(offline, *lines)
    wait_until(lambda: count_waiting(path) == len(lines))
    offline.kill()
    online = ada.start(*send)
    ada.run_ok("tail", room, "--since", "start", "--limit", "1")
    online.kill()

    assert ada.run_json(*send, "last")[0]["waiting"] == 0
    assert list(dict.fromkeys(history(ada, room))) == [*lines, "last"]
    for file in path.parent.glob("spool*"):
        assert b"secret" not in file.read_bytes()
        assert file.stat().st_mode & 0o777 == 0o600


async def test_pipe_reads_during_a_cut(ada: CliUser, daemon: RunningBus, room: str, path: Path) -> None:
    async with proxied_nodes(*daemon.ports, 1) as [node]:
        pipe = ada.start("--url", node.url, "send", room, "--spool", str(path), "--retry", "1m")
        write(pipe, "before")
        await asyncio.to_thread(ada.run_ok, "tail", room, "--since", "start", "--limit", "1")
        await eventually(lambda: count_waiting(path) == 0)
        await node.set_state(ProxyState.DISCONNECTED)
        for count, line in enumerate(("one", "two"), 1):
            write(pipe, line)
            await eventually(lambda count=count: count_waiting(path) == count)  # type: ignore[misc]
        await node.set_state(ProxyState.OPEN)
        assert (await asyncio.to_thread(ada.finish, pipe)).status == 0
    assert history(ada, room) == ["before", "one", "two"]


async def test_slow_upload_is_progress(ada: CliUser, daemon: RunningBus, path: Path, send: tuple[str, ...]) -> None:
    save(path, secrets.token_bytes(MAX_MESSAGE_BYTES))
    async with proxied_nodes(*daemon.ports, 1, up=150_000) as [node]:
        [result] = await asyncio.to_thread(ada.run_json, "--url", node.url, *send, "--retry", "2s", "next")
    assert (result["sent"], result["waiting"]) == (2, 0)


async def test_unacknowledged_message_stays(ada: CliUser, daemon: RunningBus, send: tuple[str, ...]) -> None:
    async with proxied_nodes(*daemon.ports, 1) as [node]:
        await node.nats.set_state(ProxyState.STALLED)
        result = await asyncio.to_thread(ada.run, "--json", "--url", node.url, *send, *IMPATIENT, "hello")
    assert (result.status, result.json[0]["sent"], result.json[0]["waiting"]) == (0, 0, 1)
    assert "messages waiting in" in result.err


async def test_nothing_overtakes_a_frame_in_doubt(
    ada: CliUser, daemon: RunningBus, room: str, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    publish = BrokerConnection.publish
    lost: list[bytes] = []

    async def lose_first_frame(connection: BrokerConnection, subject: str, frame: bytes, reply: str) -> None:
        if not lost:
            lost.append(frame)
        if frame != lost[0]:
            await publish(connection, subject, frame, reply)

    async def give_up(sender: outbox.Outbox, in_flight: Any) -> None:
        sender._finish(in_flight, sender._error_for(in_flight))  # noqa: SLF001 - as if the lookup had failed

    monkeypatch.setattr(BrokerConnection, "publish", lose_first_frame)
    monkeypatch.setattr(outbox.Outbox, "_look_up", give_up)
    monkeypatch.setattr(outbox, "RETRY_WINDOW_MS", 1000)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(ada.home / ".config"))
    lines = [f"{number:1000}" for number in range(300)]  # several frames
    save(path, *(line.encode() for line in lines))
    async with unibus.spool(room, path, url=daemon.url, identity=ada.identity, patience=60):
        pass
    assert lost
    assert history(ada, room) == lines


def test_first_format_with_additions_is_read(path: Path) -> None:
    path.touch(0o600)
    for statement in (
        "PRAGMA application_id = 0x75627370",
        "PRAGMA user_version = 1",
        "CREATE TABLE bindings (name TEXT PRIMARY KEY, value TEXT NOT NULL)",
        "CREATE TABLE messages (id INTEGER PRIMARY KEY AUTOINCREMENT, crc32 INTEGER, payload BLOB, later TEXT)",
        "INSERT INTO messages VALUES (7, 0x7a6c86f1, CAST('one' AS BLOB), 'unknown')",
    ):
        execute(path, statement)
    with closing(SpoolFile(path)) as spool:
        spool.append([b"two"])
        assert spool.read_batch() == [SavedMessage(7, b"one"), SavedMessage(8, b"two", saved_at=ANY)]


def test_overlapping_runs_send_each_line_once(ada: CliUser, room: str, send: tuple[str, ...]) -> None:
    runs = {name: ada.start("--json", *send, "--retry", "1m") for name in "abc"}
    for number in range(200):
        for name, run in runs.items():
            write(run, f"{name}{number}")
    ada.run_ok("tail", room, "--since", "start", "--limit", "600")
    assert ada.run_json(*send, "single")[0]["sent"] == 0  # a pipe is the sender

    results = [ada.finish(run, f"{name}200\n".encode()) for name, run in runs.items()]
    assert sum(json.loads(result.out)["sent"] for result in results) == 604
    stored = history(ada, room)
    for name in runs:
        assert [line for line in stored if line[0] == name] == [f"{name}{number}" for number in range(201)]


def test_run_takes_over_from_a_sender_that_exits(ada: CliUser, room: str, path: Path, send: tuple[str, ...]) -> None:
    with closing(SpoolFile(path)) as other:
        assert other.try_become_sender()
        run = ada.start(*send, "--retry", "1m", "late")
        wait_until(lambda: other.count() == 1)
    assert ada.finish(run).status == 0
    assert history(ada, room) == ["late"]


def test_spool_refuses_another_key_room_or_bus(
    ada: CliUser, add_user: UserFactory, add_room: RoomFactory, path: Path, send: tuple[str, ...]
) -> None:
    ada.run_ok(*send, "first")
    assert "belongs to the key" in add_user("eve").run_error(*send, "text")
    assert "belongs to the room '" in ada.run_error("send", add_room(), "--spool", str(path), "text")
    assert count_waiting(path) == 0
    execute(path, "UPDATE bindings SET value = 'other' WHERE name = 'bus_id'")
    assert "belongs to the bus id 'other'" in fail(ada, *send, "text")
    assert history(ada, send[1]) == ["first"]


def test_spool_refuses_another_direct_room_with_the_same_user(ada: CliUser, add_user: UserFactory, path: Path) -> None:
    send = ("send", f"@{add_user('peer').home.name}", "--spool", str(path))
    ada.run_ok(*send, "first")
    execute(path, "UPDATE bindings SET value = 'other' WHERE name = 'room_id'")
    assert "belongs to the room id 'other'" in fail(ada, *send, "second")
    assert count_waiting(path) == 1
    assert history(ada, send[1]) == ["first"]


def test_admin_cannot_block_or_attract_a_backlog_with_a_room_of_the_same_name(
    ada: CliUser, add_user: UserFactory, room: str, path: Path, send: tuple[str, ...]
) -> None:
    machine = add_user("machine")
    own_room = machine.run_json("room", "create", room)[0]["room"]
    machine.run_ok(*send, "first")
    ada.run_ok("room", "add", room, machine.home.name)
    machine.run_ok(*send, "second")
    assert history(machine, own_room) == ["first", "second"]

    machine.run_ok("room", "archive", own_room)
    machine.run_ok("room", "leave", own_room)
    assert "redirect" not in fail(machine, *send, "third")  # following that advice would send to the admin
    assert count_waiting(path) == 1
    assert history(ada, room) == []


def test_error_says_how_to_correct_a_mistyped_room(ada: CliUser, room: str, path: Path, send: tuple[str, ...]) -> None:
    ada.run_ok(*OFFLINE, "send", "typo", "--spool", str(path), *IMPATIENT, "two\nlines")
    program, file, statement = shlex.split(ada.run_error(*send, "refused").rpartition(" with ")[2])
    assert program == "sqlite3"
    execute(Path(file), statement)
    ada.run_ok(*send, "next")
    assert history(ada, room) == ["two\nlines", "next"]


def test_room_that_is_not_utf8_is_refused(ada: CliUser, path: Path) -> None:
    assert ada.run_error("send", "\udcff", "--spool", str(path), "lost").startswith("invalid room")
    assert not path.exists()


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (("send", "typo"), "not in a room called"),
        (("send", "@ada"), "your own handle"),
        (("--url", "ftp://node", "send", "ops"), "invalid node URL"),
    ],
)
def test_usage_error_ends_an_open_pipe(ada: CliUser, path: Path, arguments: tuple[str, ...], error: str) -> None:
    pipe = ada.start(*arguments, "--spool", str(path))
    write(pipe, "line")
    assert pipe.wait(COMMAND_TIMEOUT) == 1
    assert error in ada.finish(pipe).err


def test_removal_keeps_the_messages(
    ada: CliUser, add_user: UserFactory, room: str, path: Path, send: tuple[str, ...]
) -> None:
    bob = add_user("bob")
    ada.run_ok("room", "add", room, "bob")
    pipe = bob.start(*send)
    write(pipe, "before")
    ada.run_ok("tail", room, "--since", "start", "--limit", "1")
    ada.run_ok("room", "remove", room, "bob")
    write(pipe, "after")
    pipe.wait(COMMAND_TIMEOUT)  # although its input is open
    result = bob.finish(pipe)
    assert (result.status, count_waiting(path)) == (1, 1), result
    assert "spool: 1\n" in result.err


def test_oversized_lines_are_skipped(ada: CliUser, room: str, path: Path, send: tuple[str, ...]) -> None:
    lines = [b"one", b"x" * (MAX_MESSAGE_BYTES + 1), b"three", bytes(3 * 2**20) + b"end", b"five", bytes(2**21)]
    result = ada.run("--json", *send, stdin=b"\n".join(lines))
    assert (result.status, result.json[0]["input_saved"]) == (1, True)
    assert re.findall(r"skipped line (\d+)", result.err) == ["2", "4", "6"]
    assert (history(ada, room), count_waiting(path)) == (["one", "three", "five"], 0)


def test_endless_line_is_reported_at_once_and_not_kept(
    ada: CliUser, room: str, send: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ada, "is_forked", False)
    pipe = ada.start(*send)
    write(pipe, "before")
    assert pipe.stdin is not None
    for _ in range(300):
        pipe.stdin.write(bytes(10**6))
    read_note(pipe, "skipped line 2,")
    [peak_kb] = re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{pipe.pid}/status").read_text())
    assert int(peak_kb) < 200_000
    assert ada.finish(pipe, b"\nafter\n").status == 1
    assert history(ada, room) == ["before", "after"]


def test_full_spool_refuses_and_then_drains(ada: CliUser, path: Path, send: tuple[str, ...]) -> None:
    count = MAX_SPOOL_BYTES // MAX_MESSAGE_BYTES + 1
    save(path, *[bytes(MAX_MESSAGE_BYTES)] * count)
    refused = ada.run(*OFFLINE, *send, *IMPATIENT, "single")
    assert refused.status == 1
    assert "is full" in refused.err

    pipe = ada.start(*OFFLINE, *send)
    write(pipe, "line")
    assert pipe.stderr is not None
    assert b"reading pauses" in pipe.stderr.readline()
    pipe.terminate()
    assert "saved up to line 0," in ada.finish(pipe).err

    [result] = ada.run_json(*send, "single")
    assert (result["sent"], result["waiting"]) == (count + 1, 0)
    path.unlink()


@pytest.mark.parametrize(("intact", "damaged"), [(b"pay 100", b"pay 900"), (b"text/plain", b"text/\xf0lain")])
def test_only_the_damaged_message_is_dropped(
    ada: CliUser, room: str, path: Path, send: tuple[str, ...], intact: bytes, damaged: bytes
) -> None:
    save(path, b"one")
    with closing(SpoolFile(path)) as spool:
        spool.append([b"pay 100"], "text/plain")
    save(path, b"three")
    path.write_bytes(path.read_bytes().replace(intact, damaged))
    pipe = ada.start(*send)
    read_note(pipe, "dropped message 2 ")
    assert ada.finish(pipe, b"four\n").status == 1
    assert (history(ada, room), count_waiting(path)) == (["one", "three", "four"], 0)


def test_damaged_id_is_an_error(path: Path) -> None:
    save(path, b"one", b"two", b"three")
    content = bytearray(path.read_bytes())
    content[content.index(b"two") - 11] ^= 64  # the id precedes the record's header and the checksum
    path.write_bytes(content)
    with closing(SpoolFile(path)) as spool, pytest.raises(SpoolError, match="message 3 follows message 66"):
        spool.read_batch()


@pytest.mark.parametrize("rest", [b"", bytes(4096 * 20)], ids=["truncated", "zeroed"])
def test_advice_for_damaged_pages_prints_messages(ada: CliUser, path: Path, send: tuple[str, ...], rest: bytes) -> None:
    save(path, *(b"%100d" % number for number in range(1000)))
    path.write_bytes(path.read_bytes()[: 4096 * 15] + rest)
    program, file, script = shlex.split(fail(ada, *send).rpartition(" with ")[2])
    assert program == "sqlite3"
    setting, query = script.split(";")
    printed: list[int] = []
    with closing(sqlite3.connect(file)) as db, pytest.raises(sqlite3.DatabaseError):
        printed.extend(int(payload) for [payload] in db.execute(setting).execute(query))
    assert printed[:300] == list(range(300))


def test_full_disk_discards_nothing(path: Path) -> None:
    save(path, b"one")
    with closing(SpoolFile(path)) as spool:
        with pytest.raises(SpoolError, match="free space"), full_disk():
            spool.append([b"two"])
        assert spool.read_batch() == [SavedMessage(1, b"one", saved_at=ANY)]


def test_full_disk_repeats_nothing(
    ada: CliUser, room: str, path: Path, send: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ada, "is_forked", False)  # the command inherits this process's limit
    job = "job" * 100_000
    save(path, job.encode())
    with full_disk(max_file_bytes=200_000):  # enough for the state file, but not for the journal of the deletion
        run = ada.start(*send)
    result = ada.finish(run)
    assert result.status == 1
    assert "free space" in result.err

    ada.run_ok(*send)
    assert history(ada, room).count(job) == 1


@pytest.mark.parametrize("step", [7, 30, 111, 400])
def test_sent_text_is_overwritten(path: Path, step: int) -> None:
    save(path, *[b"text" * (number * 37 % 100) for number in range(800)])
    with closing(SpoolFile(path)) as spool:
        for message_id in range(step, 800 + step, step):
            spool.delete_through(message_id)
            waiting_bytes = sum(len(message.payload) for message in spool.read_batch())
            allowed_copies = 3 * 4096 if waiting_bytes else 0  # in the pages that also hold waiting messages
            assert 4 * path.read_bytes().count(b"text") <= waiting_bytes + allowed_copies


@pytest.mark.parametrize(
    ("kind", "error"),
    [
        ("text", "is not a spool"),
        ("byte", "is not a spool"),
        ("database", "is not a spool"),
        ("truncated", "is damaged"),
        ("newer", "written by a newer unibus"),
        ("readable", "chmod 600"),
        ("link", "must be a regular file"),
        ("shared directory", "a directory of your own"),
    ],
)
def test_unusable_file_is_left_alone(ada: CliUser, path: Path, send: tuple[str, ...], kind: str, error: str) -> None:
    save(path, bytes(50_000))
    match kind:
        case "text":
            path.write_text("my notes\n" * 100)
        case "byte":
            path.write_text("\n")
        case "database":
            execute(path, "PRAGMA application_id = 0")
        case "truncated":
            path.write_bytes(path.read_bytes()[:8192])
        case "newer":
            execute(path, "PRAGMA user_version = 2")
        case "readable":
            path.chmod(0o644)
        case "link":
            path.symlink_to(path.rename(path.with_name("target")))
        case _:
            path.parent.chmod(0o1777)
    content = path.read_bytes()
    assert error in ada.run_error(*send, "text")
    assert path.read_bytes() == content


@pytest.mark.root
@pytest.mark.parametrize(("owner", "group", "mode"), [(NOBODY, 0, 0o755), (0, NOBODY, 0o775)])
def test_directory_of_another_user_or_group_is_refused(path: Path, owner: int, group: int, mode: int) -> None:
    path.parent.chmod(mode)
    save(path, b"one")  # a umask of 002 lets the user's own group write
    os.chown(path.parent, owner, group)
    with pytest.raises(SpoolError, match="a directory of your own"):
        save(path, b"two")


@pytest.mark.parametrize(
    "option", ["--title=a", "--priority=5", "--firing=a", "--file=a", "--reply-to=a", "--markdown"]
)
def test_other_kinds_of_message_are_refused(ada: CliUser, path: Path, option: str) -> None:
    assert "--spool cannot be combined" in ada.run_error("send", "ops", "--spool", str(path), option, "text", status=2)
    assert not path.exists()
