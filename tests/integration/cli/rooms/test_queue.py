"""`unibus work` and `unibus queue`."""

import base64
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path

import pytest

from tests.support.advice import advised
from tests.support.cli import COMMAND_TIMEOUT, UNIBUS, CliUser
from tests.support.polling import wait_until
from tests.support.saved_text import POWERSHELL
from unibus.testing import TemporaryBus

SCRIPT = """
read -r job
case $job in
    fail) test -e fixed || { echo starting >&2; echo "disk full" >&2; exit 3; }; echo fixed ;;
    flood) yes ;;
    hang) sleep 600 & echo $! > child; wait ;;
    quiet) ;;
    meter) printf '10%%\\r20%%\\runibus-progress: 20\\r' >&2; until test -e measured; do sleep 0.05; done
        printf '30%%\\rdisk full\\r\\n' >&2; exit 1 ;;
    export) echo "$UNIBUS_JOB_LOOKUP_ID $UNIBUS_JOB_ATTEMPT" >&2; echo 'unibus-progress: {"done": 4}' >&2
        until test -e exported; do sleep 0.05; done; exit 1 ;;
    deploy) trap 'echo TERM >&2' TERM; echo "started ${NOTIFY_SOCKET-}" >&2; until test -e go; do sleep 0.05; done ;;
    server) nohup sh -c 'until test -e go; do sleep 0.05; done; echo late; echo alive >&2; exec sleep 60' & echo $! ;;
    file) basename "${UNIBUS_JOB_FILE-none}"; cat "${UNIBUS_JOB_FILE-/dev/null}" ;;
    *) echo "$job from $UNIBUS_JOB_SENDER, $UNIBUS_JOB_ID" ;;
esac
"""


@contextmanager
def worker(user: CliUser, room: str, *flags: str) -> Iterator[subprocess.Popen[bytes]]:
    with user.start("work", room, "--queue", "q", *flags, "--", "sh", "-c", SCRIPT) as process:
        try:
            yield process
        finally:
            process.terminate()
            result = user.finish(process)
    assert (result.status, result.out, "Traceback" in result.err) == (0, "", False)


@pytest.fixture
def temporary(ada: CliUser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty directory for the temporary files of ada's commands."""
    (directory := tmp_path / "temporary").mkdir()
    monkeypatch.setitem(ada.environment, "TMPDIR", str(directory))
    return directory


def wait_for_summary(user: CliUser, room: str, summary: str) -> str:
    deadline = time.monotonic() + COMMAND_TIMEOUT
    while not (result := user.run("queue", "show", room, "--queue", "q")).out.endswith(f"{summary}\n"):
        assert time.monotonic() < deadline, result
    return result.out


def test_each_line_is_a_job_with_its_id(ada: CliUser, room: str) -> None:
    lines = [f"job {number}" for number in range(300)] + ["", " "]
    stdin = "".join(f"{line}\r\n" for line in lines).encode()
    result = ada.run("queue", "submit", room, "--queue=q", "--no-wait", "--lines", stdin=stdin)
    assert (result.status, result.err) == (0, "line 301 is blank: each blank line becomes a job too\n")
    jobs = ada.run_json("queue", "show", room, "--queue=q")
    assert [(job["job_id"], job["text"]) for job in jobs] == list(zip(result.out.split(), lines, strict=True))
    assert [queue["queue"] for queue in ada.run_json("queue", "list", room)] == ["q"]


def test_lines_are_answered_at_once_and_each_has_its_own_delay(ada: CliUser, room: str) -> None:
    process = ada.start("queue", "submit", room, "--queue=q", "--no-wait", "--lines", "--delay=1h")
    for _ in range(2):
        written_at = time.time()
        process.stdin.write(b"later\n")
        process.stdin.flush()
        job_id = process.stdout.readline().decode().strip()
        (job,) = ada.run_json("queue", "show", room, job_id, "--queue=q")
        assert datetime.fromisoformat(job["due_at"]).timestamp() >= written_at + 3600
    assert ada.finish(process).status == 0


def test_lines_stop_at_the_first_failure(ada: CliUser, room: str) -> None:
    submit = ("queue", "submit", room, "--queue=q", "--lines")
    result = ada.run(*submit, "--no-wait", stdin=b"one\ntwo\n" + b"x" * 2_000_000 + b"\nfour\n")
    note, error = result.err.splitlines()
    assert (result.status, note) == (1, "stopped at line 3")
    assert error.startswith("unibus: a message is at most ")
    for flags in ((), ("--no-wait", "text"), ("--no-wait", "--idempotency-key=k"), ("--no-wait", "--file=f")):
        assert "--lines needs --no-wait" in ada.run_error(*submit, *flags, stdin=b"five\n", status=2)
    assert "at most 366 days" in ada.run_error(*submit, "--no-wait", "--delay=400d", stdin=b"six\n")
    assert [job["job_id"] for job in ada.run_json("queue", "show", room, "--queue=q")] == result.out.split()


def test_lines_that_are_stored_without_an_id_are_named(ada: CliUser, room: str) -> None:
    shell = CliUser(ada.home, ada.environment["UNIBUS_URL"], program=Path("/bin/sh"))
    submit = (str(UNIBUS), "queue", "submit", room, "--queue=q", "--no-wait", "--lines")
    result = shell.run("-c", '"$@" >/dev/full', "sh", *submit, stdin=b"1\n2\n3\n4\n5\n")
    assert result.status == 74
    assert result.err.splitlines()[:2] == ["stopped at line 1", "unconfirmed lines that are stored: 1-5"]
    assert len(ada.run_json("queue", "show", room, "--queue=q")) == 5


def test_a_job_keeps_its_bytes_unless_the_input_has_a_mark(ada: CliUser, room: str) -> None:
    submit = ("queue", "submit", room, "--queue=q", "--no-wait")
    name = b"caf\xe9.jpg"
    ada.run_ok(*submit, "--lines", stdin=name + b"\n")
    ada.run_ok(*submit, name)
    ada.run_ok(*submit, "--lines", stdin=POWERSHELL.save("café.jpg\n"))
    line, argument, marked = ada.run_json("queue", "show", room, "--queue=q")
    assert line.get("base64") == argument.get("base64") == base64.b64encode(name).decode()
    assert marked["text"] == "café.jpg"


def test_submit_without_waiting_and_show_the_job(ada: CliUser, room: str) -> None:
    submit, show = ("queue", "submit", room, "--queue=q"), ("queue", "show", room, "--queue=q")
    job_id = ada.run_ok(*submit, "--no-wait", "hello").strip()
    (job,) = ada.run_json(*show, job_id)
    assert (job["job_id"], job["state"], job["reply"]) == (job_id, "waiting", None)
    with worker(ada, room):
        ada.run_ok(*submit, "quiet")
    _, row, reply = ada.run_ok(*show, job_id).splitlines()
    assert (row.split()[1], reply) == ("done", f"hello from ada, {job['id']}")
    assert "invalid job id" in ada.run_error(*show, "17.0")
    assert ada.run(*submit, "--no-wait", "--timeout=1", "hello").status == 2


def test_work_show_and_retry(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, stdin=b"fail\nflood\nquiet\nhello\n")
    with worker(ada, room, "--attempts", "2", "--backoff", "0", "--concurrency", "2"):
        assert "exit status 3: disk full" in wait_for_summary(ada, room, "0 waiting, 0 running, 2 failed")
        jobs = ada.run_json("queue", "show", room, "--queue", "q")
        assert [(job["text"], job["attempts"], job["error"].partition(";")[0]) for job in jobs] == [
            ("fail", 2, "exit status 3: disk full"),
            ("flood", 1, "the output exceeds 1,000,000 bytes"),
        ]
        ada.write("fixed", "")
        error = ada.run_error("queue", "retry", room, "--queue", "q", "1.9")
        assert "no failed job at 1.9" in error
        assert jobs[0]["position"] in ada.run_ok(*error.split("`")[1].split()[1:])
        assert ada.run_ok("queue", "retry", room, "--queue", "q", jobs[0]["position"]) == "retrying 1 job\n"
        wait_for_summary(ada, room, "0 waiting, 0 running, 1 failed")
    *sent, greeting, fixed = ada.run_json("tail", room, "--no-follow")
    assert (len(sent), fixed["text"], fixed["reply_to"]) == (4, "fixed", sent[0]["id"])
    assert greeting["text"] == f"hello from ada, {sent[-1]['id']}"
    upload = advised(jobs[1]["error"], "blob put", ROOM=room, NAME="flood")
    assert ada.run_ok(*upload, stdin=bytes(1_000_001)).startswith("stored flood")


def test_timeout_ends_the_commands_children(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, "hang")
    with worker(ada, room, "--attempts", "2", "--backoff", "0", "--timeout", "1"):
        wait_for_summary(ada, room, "0 waiting, 0 running, 1 failed")
        (job,) = ada.run_json("queue", "show", room, "--queue", "q")
        assert (job["attempts"], job["error"].partition(";")[0]) == (2, "timed out after 1 s")
        child = Path("/proc", (ada.home / "child").read_text().strip(), "cmdline")
        assert not child.exists() or not child.read_bytes()


def test_maximum_age(ada: CliUser, room: str) -> None:
    assert "invalid duration '60'" in ada.run_error("work", room, "--queue", "q", "--max-age", "60", "--", "true")
    with worker(ada, room, "--max-age", "1h"):
        assert ada.run("queue", "submit", room, "--queue", "q", "hello").out.startswith("hello from ada")


@pytest.mark.slow
def test_attachment_is_a_temporary_file(
    ada: CliUser, room: str, temporary: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ada.write("my photo.png", "pixels")
    ada.write("deleted.png", "other pixels")
    for job in (["file", "--file", "my photo.png"], ["file"], ["flood", "--file", "my photo.png"]):
        ada.run_ok("send", room, *job)
    ada.run_ok("send", room, "file", "--file", "deleted.png")
    ada.run_ok("blob", "remove", room, "deleted.png")
    monkeypatch.setitem(ada.environment, "UNIBUS_JOB_FILE", "inherited")
    with worker(ada, room, "--attempts", "2", "--backoff", "0"):
        wait_for_summary(ada, room, "0 waiting, 0 running, 2 failed")
        assert list(temporary.iterdir()) == []
    failed = ada.run_json("queue", "show", room, "--queue", "q")[-1]
    assert (failed["attempts"], failed["error"]) == (1, "the attachment 'deleted.png' was deleted or has expired")
    replies = ada.run_json("tail", room, "--no-follow")[4:]
    assert [reply["text"] for reply in replies] == ["my photo.png\npixels", "none"]
    assert "unknown variable" not in ada.run("whoami").err  # a job's command may run unibus itself


def test_commands_and_attachments_go_with_a_killed_worker(ada: CliUser, room: str, temporary: Path) -> None:
    ada.write("secret", "plaintext")
    ada.run_ok("send", room, "--file", "secret")
    script = "sleep 120 & sleep 0.5; echo $! >&2; wait"
    with ada.start("work", room, "--queue", "q", "--", "sh", "-c", script) as process:
        assert process.stderr is not None
        child = int(next(line for line in process.stderr if line.startswith(b"job ")).split()[-1])
        modes = [path.parent.stat().st_mode & 0o777 for path in temporary.glob("*/secret")]
        process.kill()
    assert modes == [0o700]
    wait_until(lambda: not is_running(child), "the end of the command", COMMAND_TIMEOUT)
    wait_until(lambda: not any(temporary.iterdir()), "the removal of the attachment", COMMAND_TIMEOUT)


def test_killed_worker_takes_only_its_running_command(ada: CliUser, room: str) -> None:
    """Both jobs have the same watchdog, which must have forgotten the first."""
    ada.run_ok("send", room, "exit")
    ada.run_ok("send", room, "wait")
    script = "sleep 120 >/dev/null 2>&1 & read -r step; sleep 0.5; echo $! >&2; $step"
    with ada.start("work", room, "--queue", "q", "--", "sh", "-c", script) as process:
        survivor, victim = (int(read_until(process, "job ").split()[-1]) for _ in range(2))
        process.kill()
    try:
        wait_until(lambda: not is_running(victim), "the end of the running command")
        assert is_running(survivor)
    finally:
        os.kill(survivor, signal.SIGKILL)


def is_running(pid: int) -> bool:
    with suppress(FileNotFoundError, ProcessLookupError):
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())  # empty for a zombie
    return False


def read_until(process: subprocess.Popen[bytes], text: str) -> str:
    assert process.stderr is not None
    return next(line for line in map(bytes.decode, process.stderr) if text in line)


@pytest.mark.slow
def test_shutdown_lets_jobs_finish_and_then_terminates_them(
    ada: CliUser, room: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    ada.run_ok("send", room, stdin=b"deploy\nquiet\n")
    with worker(ada, room, "--shutdown-timeout", "0", "--attempts", "1") as process:
        read_until(process, "started")
        process.terminate()
        for step in ("get 0 s to finish", "go back to the queue", "sending SIGTERM", ": TERM", "sent SIGKILL"):
            read_until(process, step)
        process.wait()
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{ada.home}")
        systemd.settimeout(COMMAND_TIMEOUT)
        monkeypatch.setitem(ada.environment, "NOTIFY_SOCKET", f"@{ada.home}")
        with worker(ada, room, "--attempts", "1") as process:
            assert read_until(process, "started").endswith("started\n")
            process.terminate()
            assert systemd.recv(100) == b"EXTEND_TIMEOUT_USEC=330000000"
            go = ada.write("go", "")
            process.wait()
            go.unlink()
    assert [job["text"] for job in ada.run_json("queue", "show", room, "--queue", "q")] == ["quiet"]


def test_job_ends_with_its_command(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, "server")
    with worker(ada, room) as process:
        read_until(process, "left a process running")
        wait_for_summary(ada, room, "0 waiting, 0 running, 0 failed")
        go = ada.write("go", "")
        read_until(process, "alive")
        go.unlink()
    os.kill(int(ada.run_json("tail", room, "--no-follow")[-1]["text"]), signal.SIGKILL)  # it outlives the worker


def test_submit_cancel_purge_and_list(ada: CliUser, room: str) -> None:
    queue = (room, "--queue", "q")
    (ada.home / "fixed").unlink(missing_ok=True)  # the tests share this directory
    with worker(ada, room, "--attempts", "1") as process:
        read_until(process, "working on queue")
        assert ada.run_ok("queue", "submit", *queue, stdin=b"hello\n").startswith("hello from ada")
        assert "exit status 3: disk full" in ada.run_error("queue", "submit", *queue, "fail", status=3)
        error = ada.run_error("queue", "submit", *queue, "hang", "--timeout", "0", status=124)
        ada.run_ok("send", room, "quiet")
        wait_for_summary(ada, room, "1 waiting, 1 running, 1 failed")
        (listed,) = ada.run_json("queue", "list", room)
        counts = {"workers": ["ada"], "waiting": 1, "running": 1, "failed": 1, "delayed": 0}
        assert listed == {"queue": "q", **counts, "rows": [counts | {"oldest_age": pytest.approx(0, abs=600)}]}
        assert ada.run_ok("queue", "purge", *queue) == "purged 1 job\n"
        assert ada.run_ok("queue", "cancel", *queue, error.split()[1]) == "cancelled 1 job\n"
        read_until(process, "sending SIGTERM")


def test_list_counts_the_messages_that_wait_for_the_first_worker(ada: CliUser, room: str) -> None:
    for text in ("tea", "coffee"):
        ada.run_ok("send", room, text)
    ada.run_ok("queue", "submit", room, "--queue=mail", "--no-wait", "hello")
    result = ada.run("queue", "list", room)
    rows = [line.split()[:3] for line in result.out.splitlines()[1:]]
    assert rows == [["*", "(none)", "2"], ["mail", "(none)", "1"]]
    assert "no worker has started" in result.err


def test_list_needs_no_workers_and_shows_a_mistyped_queue(
    ada: CliUser, add_user: Callable[[str], CliUser], room: str
) -> None:
    bob = add_user("bob")
    pool = add_user("pool")
    for handle in ("bob", "pool"):
        ada.run_ok("room", "add", room, handle)
    assert "no worker has started" in bob.run("queue", "list", room).err
    with worker(pool, room) as process:
        read_until(process, "working on queue")
    bob.run_ok("queue", "submit", room, "--queue=q", "--no-wait", "hello")
    job_id = bob.run_ok("queue", "submit", room, "--queue=qq", "--no-wait", "lost").strip()

    header, served, mistyped = (line.split() for line in bob.run_ok("queue", "list", room).splitlines())
    assert header == ["QUEUE", "WORKERS", "WAITING", "RUNNING", "FAILED", "DELAYED", "OLDEST"]
    assert (served[:5], served[-1]) == (["q", "pool", "1", "0", "0"], "s")
    assert mistyped[:5] == ["qq", "(none)", "1", "0", "0"]
    assert [queue["waiting"] for queue in bob.run_json("queue", "list", room)] == [None, None]
    assert [queue["waiting"] for queue in bob.run_json("queue", "list", room, "--worker=pool")] == [1, None]
    assert "not a user" in bob.run_error("queue", "list", room, "--worker=nobody")

    (job,) = bob.run_json("queue", "show", room, "--queue=qq")
    assert (job["job_id"], job["state"], job["age"] > 0) == (job_id, "waiting", True)
    assert bob.run_ok("queue", "cancel", room, "--queue=qq", job_id) == "cancelled 1 job\n"
    assert "start a worker first" in bob.run_error("queue", "show", room, "--queue=qq")
    assert "qq" not in bob.run_ok("queue", "list", room)

    label, _, row, total = bob.run_quiet("queue", "show", room, "--queue=q").splitlines()
    assert (label, row.split()[-1], total) == ("workers: pool", "hello", "1 waiting, 0 running, 0 failed")
    (job,) = bob.run_json("queue", "show", room, "--queue=q")
    assert job["workers"] == ["pool"]
    assert "if you trust pool" in bob.run_error("queue", "show", room, job["job_id"], "--queue=q")

    ada.run_ok("queue", "workers", room, "--queue=q", "pool")
    assert [queue["waiting"] for queue in bob.run_json("queue", "list", room)] == [1]
    assert bob.run_json("queue", "show", room, job["job_id"], "--queue=q")[0]["state"] == "waiting"

    bob.run_ok("queue", "submit", room, "--queue=qq", "--no-wait", "lost")
    bob.run_ok("queue", "submit", room, "--queue=qq", "--no-wait", "--delay=1d", "lost")
    assert "only a room owner" in bob.run_error("queue", "purge", room, "--queue=qq")
    assert ada.run_ok("queue", "purge", room, "--queue=qq", "--delayed") == "purged 2 jobs\n"
    assert "qq" not in bob.run_ok("queue", "list", room)
    assert "start a worker first" in ada.run_error("queue", "purge", room, "--queue=qq")


def test_watch_refuses_bad_options(ada: CliUser, room: str) -> None:
    watch = ("queue", "watch", room)
    assert "would be a job" in ada.run_error(*watch, f"--alerts={room}")
    ada.run_ok("room", "create", f"{room}-alerts")
    assert "invalid queue name" in ada.run_error(*watch, f"--alerts={room}-alerts", "--queue=A B")
    assert "invalid duration" in ada.run_error(*watch, f"--alerts={room}-alerts", "--late=soon")


def test_retry_and_cancel_take_a_job_id(ada: CliUser, room: str) -> None:
    queue = (room, "--queue", "q")
    (ada.home / "fixed").unlink(missing_ok=True)  # the tests share this directory
    job_id = ada.run_ok("queue", "submit", *queue, "fail", "--no-wait").strip()
    with worker(ada, room, "--attempts", "1"):
        wait_for_summary(ada, room, "0 waiting, 0 running, 1 failed")
    assert ada.run_ok("queue", "retry", *queue, job_id) == "retrying 1 job\n"
    assert ada.run_ok("queue", "cancel", *queue, job_id) == "cancelled 1 job\n"
    assert ada.run_ok("queue", "cancel", *queue, job_id) == "cancelled 1 job\n"
    unknown = f"1-{'0' * 40}-0"
    assert f"no unfinished job at {unknown}" in ada.run_error("queue", "cancel", *queue, unknown)


def test_usage_errors(ada: CliUser, room: str) -> None:
    assert "no such executable" in ada.run_error("work", room, "--queue", "q", "--", "./missing")
    assert "invalid queue name" in ada.run_error("work", room, "--queue", "Q!", "--", "true")
    assert "start a worker first" in ada.run_error("queue", "show", room, "--queue", "q")
    assert "or --all" in ada.run_error("queue", "retry", room, "--queue", "q", status=2)


@pytest.mark.slow
def test_worker_waits_for_the_bus(tmp_path: Path) -> None:
    with TemporaryBus(tmp_path) as bus:
        bob, sent = CliUser(tmp_path / "home", bus.url), bus.room.send("hello")
        bob.environment["UNIBUS_IDENTITY"] = str(bus.profile("bob").identity)
        bus.stop()
        with worker(bob, "ops") as process:
            assert process.stderr is not None
            assert b"cannot reach" in process.stderr.readline()
            bus.start()
            assert next(bus.room.messages(sent, timeout=60)).text.startswith("hello from alice")


def test_delayed_jobs(ada: CliUser, room: str) -> None:
    submit = ("queue", "submit", room, "--queue=q")
    reminder = (*submit, "--no-wait", "--delay=1d", "--idempotency-key=reminder-17", "tomorrow")
    job_id = ada.run_ok(*reminder).strip()
    assert ada.run_ok(*reminder).strip() == job_id
    ada.write("note.txt", "attached")
    with worker(ada, room):
        assert ada.run_ok(*submit, "--delay=1s", "--file=note.txt", "file") == "note.txt\nattached\n"
    _, row, _ = wait_for_summary(ada, room, "0 waiting, 0 running, 0 failed, 1 delayed").splitlines()
    (job,) = ada.run_json("queue", "show", room, job_id, "--queue=q")
    assert (job["state"], row.split()[1]) == ("waiting", "delayed")
    assert row.endswith(f"due {job['due_at'][:19].replace('T', ' ')}")
    assert [(queue["waiting"], queue["delayed"]) for queue in ada.run_json("queue", "list", room)] == [(0, 1)]
    assert ada.run_ok("queue", "purge", room, "--queue=q", "--delayed") == "purged 1 job\n"
    assert "invalid time 'tomorrow'" in ada.run_error(*submit, "--at=tomorrow", "job")
    assert "at most 366 days" in ada.run_error(*submit, "--at=2999-01-31T09:00", "job")


def test_command_reports_progress_and_knows_its_attempt(ada: CliUser, room: str) -> None:
    job_id = ada.run_ok("queue", "submit", room, "--queue=q", "--no-wait", "export").strip()
    show = ("queue", "show", room, job_id, "--queue=q")
    with worker(ada, room, "--attempts=2", "--backoff=0", "--shutdown-timeout=0"):
        wait_until(lambda: 'progress: {"done": 4}' in ada.run_ok(*show))
        assert ada.run_json(*show)[0]["progress"] == {"done": 4}
        ada.write("exported", "")
        assert f"exit status 1: {job_id} 2" in wait_for_summary(ada, room, "0 waiting, 0 running, 1 failed")


def test_a_meter_hides_neither_progress_nor_the_error(ada: CliUser, room: str) -> None:
    job_id = ada.run_ok("queue", "submit", room, "--queue=q", "--no-wait", "meter").strip()
    show = ("queue", "show", room, job_id, "--queue=q")
    with worker(ada, room, "--attempts=1", "--shutdown-timeout=0"):
        wait_until(lambda: ada.run_json(*show)[0]["progress"] == 20)
        ada.write("measured", "")
        wait_for_summary(ada, room, "0 waiting, 0 running, 1 failed")
    assert ada.run_json(*show)[0]["error"] == "exit status 1: disk full"
