"""`unibus ask`, answered with the command that `unibus tail` shows."""

import re
import shlex
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime

import pytest

import unibus.sync
from tests.support.cli import COMMAND_TIMEOUT, CliUser
from tests.support.questions import DISGUISED, LOOKALIKE_CODE, LOOKALIKE_WARNING, REVEALED, raw_question
from unibus.model.questions import compose_text
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus


@pytest.fixture
def script(bus: TemporaryBus, handle: str, tmp_path_factory: pytest.TempPathFactory) -> CliUser:
    """The user who asks."""
    return cli_user(bus, handle, tmp_path_factory)


def cli_user(bus: TemporaryBus, handle: str, tmp_path_factory: pytest.TempPathFactory) -> CliUser:
    user = CliUser(tmp_path_factory.mktemp(handle), bus.url)
    user.environment["UNIBUS_IDENTITY"] = str(bus.profile(handle).identity)
    return user


@contextmanager
def asking(
    script: CliUser, room: unibus.sync.Room, *options: str
) -> Iterator[tuple[subprocess.Popen[bytes], unibus.sync.Message]]:
    messages = room.messages(room.send("marker"), timeout=COMMAND_TIMEOUT)
    with script.start("ask", room.id, "Deploy?", "--from", "alice", *options) as process:
        try:
            yield process, next(messages)
        finally:
            messages.close()
            process.kill()


def test_tail_shows_how_to_approve(
    bus: TemporaryBus, script: CliUser, room: unibus.sync.Room, tmp_path_factory: pytest.TempPathFactory
) -> None:
    alice = cli_user(bus, "alice", tmp_path_factory)
    with asking(script, room, "--json") as (process, question):
        shown = alice.run("tail", room.id, "--no-follow")
        assert "Deploy?" in shown.out
        advice = re.search(r"^answer by .* \(approve\|deny\): unibus (send .*) ANSWER$", shown.err, re.MULTILINE)
        assert advice, shown
        alice.run_ok(*shlex.split(advice[1]), "Approve.")
        result = script.finish(process)
    _, answer, closing = room.history(3)
    (decision,) = result.json
    assert datetime.fromisoformat(decision.pop("answered_at")) == answer.sent_at
    who = {"handle": "alice", "sender": room.client.user_id, "reason": None}
    assert decision == {"id": question.id, "question": "Deploy?", "status": "approved", "answer": "approve", **who}
    assert (result.status, closing.text) == (0, "Approved by alice.")
    assert "answer by" not in alice.run("tail", room.id, "--no-follow").err


def test_block_and_reason(script: CliUser, room: unibus.sync.Room) -> None:
    with asking(script, room, "--code", "make\n" * 200) as (process, question):
        assert question.text.count("\n    make") == 200
        question.reply("deny, use staging")
        result = script.finish(process)
    assert (result.status, result.out) == (3, "deny\n")
    assert "reason: use staging" in result.err


def test_terminal_reveals_a_disguised_question(
    bus: TemporaryBus, room: unibus.sync.Room, tmp_path_factory: pytest.TempPathFactory
) -> None:
    alice = cli_user(bus, "alice", tmp_path_factory)
    room.send(raw_question(DISGUISED, room.client.user_id, ("ok", "no\u200b")), headers={"title": "Harmless"})
    for code in (LOOKALIKE_CODE, "ls"):
        text, block = compose_text("Запустить?", code, None)
        room.send(raw_question(text, room.client.user_id, block=block))
    alice.environment["COLUMNS"] = "200"
    for command in (["tail", room.id, "--no-follow"], ["pending"]):
        result = alice.run(*command)
        assert REVEALED in result.out
        assert "no⟨U+200B⟩" in result.out + result.err
        assert all(line in result.out for line in LOOKALIKE_CODE.splitlines())
        assert LOOKALIKE_WARNING in result.err
        assert result.err.count("non-ASCII") == 1
        assert "Harmless" not in result.out


@pytest.mark.parametrize(
    ("options", "answer", "status", "output"),
    [
        (["--choice", "now", "--choice", "Tonight"], "tonight", 3, "Tonight\n"),
        (["--text"], " eu-west ", 0, "eu-west\n"),
        (["--timeout", "1"], "maybe", 124, ""),
    ],
)
def test_exit_status(
    script: CliUser, room: unibus.sync.Room, options: list[str], answer: str, status: int, output: str
) -> None:
    with asking(script, room, *options) as (process, question):
        question.reply(answer)
        result = script.finish(process)
    assert (result.status, result.out) == (status, output)


def test_command_of_a_job_does_not_answer(script: CliUser, room: unibus.sync.Room, handle: str) -> None:
    question = room.send_question("Deploy?", [handle])
    for job, answer in ((question.id, "approve"), ("", "deny")):
        script.environment["UNIBUS_JOB_ID"] = job
        assert script.run("send", room.id, "--reply-to", question.id, answer).status == 0
    assert room.wait_for_decision(question.id).status == "refused"


def test_answer_to_a_missing_question_gets_a_warning(script: CliUser, room: unibus.sync.Room, handle: str) -> None:
    question = room.send_question("Which region?", [handle], choices=())
    room.history(1)[0].delete()
    assert "a deleted message" in script.run("send", room.id, "--reply-to", question.id, "eu-west").err
    assert "matches no question" in script.run("send", room.id, "--reply-to", f"{'0' * 40}-0", "Approve.").err


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_withdraws(script: CliUser, room: unibus.sync.Room, number: int) -> None:
    with asking(script, room) as (process, question):
        replies = room.messages(question.reply("what for?"), timeout=COMMAND_TIMEOUT)
        assert "did not count" in next(replies).text  # so it is waiting
        process.send_signal(number)
        assert script.finish(process).status == 128 + number
        assert next(replies).text == "Withdrawn."


def test_bad_arguments_never_exit_with_0(script: CliUser, room: unibus.sync.Room, handle: str) -> None:
    assert script.run("ask", "--help").status == 0
    for text in ("--help", "-h", "--text", "--json", "-"):
        assert script.run("ask", room.id, text, "--from", "alice").status == 2
    assert "--from" in script.run_error("ask", room.id, "Deploy?")
    assert "name someone else" in script.run_error("ask", room.id, "Deploy?", "--from", handle)
    assert "invalid timeout nan" in script.run_error("ask", room.id, "Deploy?", "--from", "alice", "--timeout", "nan")
    assert room.history() == []
