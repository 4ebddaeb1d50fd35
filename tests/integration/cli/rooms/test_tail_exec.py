"""`unibus tail --durable NAME --exec -- PROGRAM` gives every message to a program."""

import json
import signal

from tests.support.cli import CliUser
from tests.support.polling import wait_until


def tail(room: str, *options: str) -> tuple[str, ...]:
    return "tail", room, "--durable", "loader", "--since", "start", *options, "--exec", "--"


def test_only_status_0_moves_the_cursor(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, stdin=b"one\ntwo\nthree\n")
    assert ada.run_ok(*tail(room, "--raw", "--limit", "1"), "cat") == "one\n"
    second = ada.run_json("tail", room, "--no-follow")[1]["position"]
    for script, reason in (
        ("cat >/dev/null; exit 3", "exited with status 3"),
        ("kill -9 $$", "was killed by signal 9"),
    ):
        error = ada.run_error(*tail(room), "sh", "-c", script)
        assert f"sh {reason}, so the next run begins again with message {second}" in error
    assert ada.run_ok(*tail(room, "--raw", "--no-follow"), "cat") == "two\nthree\n"
    assert ada.run_ok(*tail(room, "--no-follow"), "false") == ""


def test_program_reads_the_format_of_a_pipe(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, "--whole", stdin="Größe\n\x1b[31m".encode())
    for name, options in {"text": ["--positions"], "json": ["--json"]}.items():
        read = ("tail", room, *options, "--since", "start", "--no-follow")
        assert ada.run_ok(*read, "--durable", name, "--exec", "--", "cat", "--", "-") == ada.run_ok(*read)


def test_failure_in_one_of_several_rooms_ends_the_command(ada: CliUser, room: str) -> None:
    other = f"{room}-other"
    ada.run_ok("room", "create", other)
    ada.run_ok("send", other, "only here")
    assert "false exited with status 1" in ada.run_error(*tail(room, other), "false")
    output = ada.run_ok(*tail(room, other, "--json", "--no-follow"), "cat")
    assert [(line["room"], line["text"]) for line in map(json.loads, output.splitlines())] == [(other, "only here")]


def test_stopping_ends_the_program_and_keeps_its_batch(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, "unfinished")
    script = "trap 'touch stopped; exit 0' TERM; touch started; while :; do sleep 0.05; done"
    process = ada.start(*tail(room), "sh", "-c", script)
    wait_until((ada.home / "started").exists)
    process.terminate()
    assert ada.finish(process).status == 128 + signal.SIGTERM
    assert (ada.home / "stopped").exists()
    assert ada.run_ok(*tail(room, "--raw", "--no-follow"), "cat") == "unfinished\n"


def test_usage_errors(ada: CliUser, room: str) -> None:
    for arguments, advice in {
        ("--durable", "a", "--exec", "cat"): "as in --exec -- ./load.sh",
        ("--exec", "--", "cat"): "needs --durable",
        ("--durable", "a", "--at-most-once", "--exec", "--", "cat"): "omit --at-most-once",
        ("--durable", "a", "--exec", "--", "./missing"): "cannot run ./missing",
    }.items():
        assert advice in ada.run_error("tail", room, *arguments, status=2)
