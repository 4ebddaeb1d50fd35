"""Tests for `unibus send` and `unibus tail`."""

import asyncio
import base64
import json
import os
import re
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.support.bus import RunningBus
from tests.support.cli import COMMAND_TIMEOUT, UNIBUS, CliUser, interrupt, no_such_option
from tests.support.internals import context_of, directory_of, state_of
from tests.support.saved_text import WINDOWS_FORMS, Form
from unibus import connect
from unibus.client._config.identity_file import load_identity, state_path
from unibus.crypto.frames import FrameContent, seal_frame
from unibus.model.subjects import room_messages


def test_round_trip(ada: CliUser, room: str) -> None:
    sent = re.fullmatch(r"sent ([0-9]+\.0)\n", ada.run_ok("send", room, "hello", "there"))
    assert sent
    (line,) = ada.run_ok("tail", room, "--since", "start", "--limit", "1").splitlines()
    assert line[8:] == "  ada  hello there"
    (message,) = ada.run_json("tail", room, "--since", "start", "--limit", "1")
    assert message["position"] == sent[1]
    assert message["text"] == "hello there"
    assert message["handle"] == "ada"
    assert message["sender"] == next(row["user"] for row in ada.run_json("user", "list") if row["handle"] == "ada")


def test_text_may_start_with_dash(ada: CliUser, room: str) -> None:
    texts = ["-5.2", "-", "--- noon ---", "-happy-", "-40 °C\nhere"]
    for text in texts:
        ada.run_ok("send", room, text)
    ada.run_ok("send", room, "--", "--force")
    ada.run_ok("signal", room, "-5.2")
    assert ada.run_error("request", room, "zoe", "-5.2", "--timeout", "9").startswith("'zoe' is not in this room")
    messages = ada.run_json("tail", room, "--since", "start", "--no-follow")
    assert [message["text"] for message in messages] == [*texts, "--force"]
    assert ada.run_error("send", room, "--force", status=2).startswith(no_such_option("--force"))
    assert ada.run_error("send", room, "-m", "a text", status=2).startswith(no_such_option("-m"))
    assert "-1.0 is not in the range" in ada.run_error("request", room, "zoe", "hi", "--timeout", "-1", status=2)


@pytest.mark.parametrize(
    "command",
    [
        "send ROOM shutdown -h now",
        "send ROOM --help",
        "queue submit ROOM --queue q --no-wait shutdown -h now",
        "signal ROOM df -h",
        "request ROOM bot df -h",
        "room topic ROOM -h",
        "work ROOM --queue q df -h",
        "service install bot disk df -h",
    ],
)
def test_help_option_in_a_text_is_no_success(ada: CliUser, room: str, command: str) -> None:
    error = ada.run_error(*command.replace("ROOM", room).split(), status=2)
    assert f"put -- before the text: see unibus {command.split(maxsplit=1)[0]}" in error


def test_an_option_between_two_words_is_refused(ada, room):
    assert ada.run_error("send", room, "convert", "--title", "x", "file", status=2).startswith(
        "--title is inside the text"
    )
    ada.run_ok("send", room, "--title", "before", "two", "words", "--priority", "4")
    ada.run_ok("send", room, "--", "curl", "--json", "x")
    assert [message["text"] for message in ada.run_json("tail", room, "--no-follow")] == ["two words", "curl --json x"]


def test_help_option_can_be_sent(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, "--title", "-h", "--", "shutdown", "-h", "now")
    (message,) = ada.run_json("tail", room, "--no-follow")
    assert (message["headers"]["title"], message["text"]) == ("-h", "shutdown -h now")


@pytest.mark.parametrize("form", WINDOWS_FORMS, ids=str)
def test_text_from_windows(ada: CliUser, room: str, form: Form) -> None:
    saved = form.save('A-17\n{"job": "läuft"}\n')
    ada.run_quiet("send", room, stdin=saved)
    ada.run_quiet("send", room, "--whole", "--title", "alert", stdin=saved)
    ada.run_quiet("send", room, "--whole", stdin=saved)
    *texts, whole = ada.run_json("tail", room, "--no-follow")
    assert [message["text"] for message in texts] == ["A-17", '{"job": "läuft"}', 'A-17\r\n{"job": "läuft"}\r\n']
    assert (whole["text"].encode() if "text" in whole else base64.b64decode(whole["base64"])) == saved


def test_lines_arrive_in_order(ada: CliUser, room: str) -> None:
    lines = [f"line {number} é" for number in range(1000)]
    (sent,) = ada.run_json("send", room, stdin="\n".join(lines).encode())
    assert (sent["room"], sent["sent"]) == (room, 1000)
    messages = ada.run_json("tail", room, "--since", "start", "--limit", "1000")
    assert [message["text"] for message in messages] == lines
    middle = messages[499]["position"]
    rest = ada.run_json("tail", room, "--since", middle, "--limit", "500")
    assert [message["text"] for message in rest] == lines[500:]


def test_stdin_is_streamed(ada: CliUser, room: str) -> None:
    sender = ada.start("send", room)
    reader = ada.start("tail", room, "--since", "start", "--limit", "1")
    assert sender.stdin is not None
    sender.stdin.write(b"the first\n")
    sender.stdin.flush()
    assert ada.finish(reader).out.endswith("the first\n")  # while the sender still waits for a second line
    assert ada.finish(sender).out.startswith("sent ")


def test_failure_exits_while_stdin_is_open(ada: CliUser, room: str) -> None:
    process = ada.start("send", room)
    assert process.stdin is not None
    process.stdin.write(b"stored\n")
    process.stdin.flush()
    ada.run_ok("tail", room, "--since", "start", "--limit", "1")
    ada.run_ok("room", "archive", room)
    process.stdin.write(b"not stored\n")
    process.stdin.flush()
    assert process.wait(COMMAND_TIMEOUT) == 1  # with its input still open
    result = ada.finish(process)
    assert result.out == ""
    assert result.err.splitlines() == [
        "messages stored before the error: 1",
        f"unibus: cannot send to room '{room}': it is archived",
    ]


def test_confirm_answers_each_line_while_stdin_is_open(ada: CliUser, room: str) -> None:
    process = ada.start("--json", "send", room, "--confirm")
    results = []
    for line in (b"one\n", b"\n", b"three\n"):
        process.stdin.write(line)
        process.stdin.flush()
        results.append(json.loads(process.stdout.readline()))
    end = ada.finish(process)
    assert (end.status, end.out) == (0, "")
    messages = ada.run_json("tail", room, "--since", "start", "--no-follow")
    assert [message["text"] for message in messages] == ["one", "", "three"]
    assert [result["id"] for result in results] == [message["id"] for message in messages]
    assert "--spool" in ada.run_error("send", room, "--confirm", "--spool", "lines.spool", status=2)


def test_failure_is_reported_once(ada: CliUser, room: str) -> None:
    ada.run_ok("room", "archive", room)
    assert "it is archived" in ada.run_error("send", room, stdin=b"one\ntwo\nthree\n")


def test_empty_input(ada: CliUser, room: str) -> None:
    assert ada.run_ok("send", room) == "nothing to send\n"
    assert ada.run_json("send", room) == [{"room": room, "sent": 0, "position": None, "id": None}]


def test_stdin_from_regular_file(ada: CliUser, room: str) -> None:
    path = ada.write("lines.txt", "one\ntwo\n")
    with path.open("rb") as file:
        result = subprocess.run(
            [UNIBUS, "send", room],
            stdin=file,
            env=ada.environment,
            capture_output=True,
            check=True,
        )
    assert re.fullmatch(rb"sent 2 messages, the last at [0-9]+\.1\n", result.stdout)


@pytest.mark.parametrize("since", ["yesterday", "1", "-1.0", "９.0"])
def test_rejects_invalid_position(ada: CliUser, since: str) -> None:
    output = ada.run_error("tail", "any", "--since", since)
    assert output.startswith("invalid position ")


def test_future_position_is_not_reported_as_rollback(ada: CliUser, room: str) -> None:
    output = ada.run_error("tail", room, "--since", "999999.0")
    assert output.endswith("frames are missing, or the position is from another bus")


def test_oversized_message_keeps_earlier_ones(ada: CliUser, room: str) -> None:
    result = ada.run("send", room, stdin=b"before\n" + b"x" * 2_000_000 + b"\nafter\n")
    assert result.status == 1
    assert result.out == ""
    first, second = result.err.splitlines()
    assert first == "messages stored before the error: 1"
    assert second.startswith("unibus: a message is at most ")
    assert ada.run_ok("tail", room, "--since", "start", "--limit", "1").endswith("  ada  before\n")


def test_control_characters_are_escaped(ada: CliUser, room: str) -> None:
    hostile = "\x1b]0;owned\x07\x1b[2J\x9b31m\u202eabc\u2028\rada: gone\x7f\\"
    ada.run_ok("send", room, hostile)
    line = ada.run_ok("tail", room, "--since", "start", "--limit", "1")
    assert line.endswith("  ada  \\x1b]0;owned\\x07\\x1b[2J\\x9b31m\\u202eabc\\u2028\\rada: gone\\x7f\\\n")
    raw = ada.run_ok("--json", "tail", room, "--since", "start", "--limit", "1")
    assert raw.removesuffix("\n").isprintable()
    assert ada.run_json("tail", room, "--since", "start", "--limit", "1")[0]["text"] == hostile


def test_no_follow_stops_at_last_message(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, stdin=b"one\ntwo\n")
    assert [line[10:] for line in ada.run_ok("tail", room, "--since", "start", "--no-follow").splitlines()] == [
        "ada  one",
        "ada  two",
    ]
    output = ada.run_error("tail", room, "-n", "3", "--since", "1h", status=2)
    assert output == "-n cannot be combined with --since: see unibus tail --help"
    output = ada.run_error("tail", room, "--no-follow", "--signals", status=2)
    assert output == "signals are not stored, so --no-follow does not apply: see unibus tail --help"


def test_date_line_when_day_changes(ada: CliUser, daemon: RunningBus, room: str) -> None:
    async def send_as_of(*times: datetime) -> None:
        async with connect(daemon.url, load_identity(ada.identity), state=state_path(ada.identity)) as client:
            target = await client.room(room)
            key, epoch = (
                await context_of(client).keyring.get_current_key(state_of(target)),
                state_of(target).epoch_ref(len(state_of(target).epochs)),
            )
            heads = state_of(target).head, directory_of(client).head
            connection = await context_of(client).connections.acquire(target.id, write=True)
            for number, sent_at in enumerate(times):
                content = FrameContent(int(sent_at.timestamp() * 1000), *heads, (b"a message",))
                frame = seal_frame(
                    context_of(client).identity.signing, key, epoch, b"a session of its"[:16], number, content
                ).data
                await connection.request(room_messages(target.id, client.user_id), frame, COMMAND_TIMEOUT)

    noon = datetime(2026, 3, 1, 12, tzinfo=UTC)
    asyncio.run(send_as_of(noon, noon + timedelta(hours=1), noon + timedelta(days=1)))
    ada.run_ok("send", room, "today")
    *past, _, today = ada.run_ok("tail", room, "--since", "start", "--no-follow").splitlines()
    assert past == [
        "2026-03-01",
        "12:00:00  ada  a message",
        "13:00:00  ada  a message",
        "2026-03-02",
        "12:00:00  ada  a message",
    ]
    assert today.endswith("  ada  today")
    assert all(
        message.keys() >= {"sent_at"} for message in ada.run_json("tail", room, "--since", "start", "--no-follow")
    )


def test_a_cut_character_damages_only_itself(ada: CliUser, room: str) -> None:
    cut = "ä Größe ❌".encode()[1:]
    ada.run_ok("send", room, "--whole", b"--title=" + cut, stdin=cut)
    ada.run_ok("send", room, stdin=cut)
    alert, line = ada.run_json("tail", room, "--since", "start", "--no-follow")
    assert alert["headers"]["title"] == alert["text"] == line["text"] == "¤ Größe ❌"


def test_binary_round_trip(ada: CliUser, room: str) -> None:
    assert "not UTF-8" in ada.run("send", room, b"\xff\x01").err
    assert "not UTF-8" in ada.run("send", room, stdin=b"\x00\xff\n").err
    first, second = ada.run_json("tail", room, "--since", "start", "--limit", "2")
    assert (base64.b64decode(first["base64"]), base64.b64decode(second["base64"])) == (b"\xff\x01", b"\x00\xff")
    assert "text" not in first


def test_ctrl_c_stops_tail_quietly(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, "a sign that it reads")
    process = ada.start("tail", room, "--since", "start")
    assert process.stdout is not None
    assert process.stdout.readline()
    interrupt(process)
    result = ada.finish(process)
    assert (result.status, result.out, result.err) == (130, "", "\n")  # the newline after ^C


def test_ctrl_c_stops_idle_send(ada: CliUser, room: str) -> None:
    process = ada.start("send", room)
    assert process.stdin is not None
    process.stdin.write(b"a line\n")
    process.stdin.flush()
    ada.run_ok("tail", room, "--since", "start", "--limit", "1")
    interrupt(process)
    assert process.wait(COMMAND_TIMEOUT) == 130  # with its input still open
    result = ada.finish(process)
    assert (result.out, result.err) == ("", "\n")


def test_closed_stdout_exits_quietly(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, stdin=b"".join(b"line %d\n" % number for number in range(5000)))
    process = ada.start("tail", room, "--since", "start")
    assert process.stdout is not None
    assert process.stdout.readline().endswith(b"line 0\n")
    process.stdout.close()
    assert process.stdin is not None
    assert process.stderr is not None
    with process.stdin, process.stderr:
        assert process.stderr.read() == b""
        assert process.wait(COMMAND_TIMEOUT) == 1


def test_full_disk_is_one_line_error(ada: CliUser) -> None:
    full = os.open("/dev/full", os.O_WRONLY)
    try:
        result = ada.finish(ada.start("user", "list", stdout=full))
    finally:
        os.close(full)
    assert (result.status, result.err) == (74, "unibus: no space left on device\n")


def test_alert_options(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, "--title", "Größe", "--priority", "urgent", "--tag", "a", "--tag", "b", "disk full")
    (message,) = ada.run_json("tail", room, "--since", "start", "--no-follow")
    assert (message["text"], message["headers"]) == ("disk full", {"title": "Größe", "priority": "5", "tags": "a,b"})


def test_text_is_converted_from_the_locale(ada: CliUser, room: str, tmp_path: Path) -> None:
    characters = "".join(f"<U{ord(bytes([code]).decode('latin9')):04X}> \\x{code:02x}\n" for code in range(256))
    (tmp_path / "charmap").write_text(f"<code_set_name> ISO-8859-15\nCHARMAP\n{characters}END CHARMAP\n")
    (tmp_path / "definition").write_text("LC_CTYPE\nEND LC_CTYPE\n")
    define = ["/usr/bin/localedef", "--force", "-f", "./charmap", "-i", "./definition", "./latin"]
    subprocess.run(define, cwd=tmp_path, capture_output=True, check=False)  # it warns of the missing categories
    latin = CliUser(tmp_path / "user", ada.environment["UNIBUS_URL"])
    latin.environment |= {"UNIBUS_IDENTITY": str(ada.identity), "LOCPATH": str(tmp_path), "LC_ALL": "latin"}
    latin.environment["PYTHONDONTWRITEBYTECODE"] = "1"  # any such variable starts a new interpreter, in this locale
    latin.run_ok("room", "topic", room, b"caf\xe9 \xa4")
    assert ada.run_ok("room", "topic", room) == "café €\n"
    latin.run_ok("send", room, b"caf\xe9")
    latin.run_ok("send", room, stdin=b"\xa4\ncaf\xe9\ncaf\xc3\xa9\ncaf\xe9")
    latin.run_ok("send", room, "--whole", "--title=alert", stdin=b"caf\xe9")
    latin.run_ok("send", room, "--whole", stdin=b"\xff\xd8")
    *texts, binary = ada.run_json("tail", room, "--no-follow")
    assert [message.get("text") for message in texts] == ["café", "€", *["café"] * 4]
    assert base64.b64decode(binary["base64"]) == b"\xff\xd8"


def test_markdown_and_link(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, "--link", "https://ci.example/42", "--markdown", "- **red**")
    (message,) = ada.run_json("tail", room, "--no-follow")
    assert (message["text"], message["content_type"]) == ("- **red**", "text/markdown")
    assert message["headers"] == {"click": "https://ci.example/42"}
    assert ada.run_ok("tail", room, "--no-follow").endswith("  ada  - **red** https://ci.example/42\n")


def test_an_unusable_option_is_named_and_the_rest_sent(ada: CliUser, room: str) -> None:
    options = ("--priority=5", "--priority=loud", "--priority=1", "--link=ftp://a:secret@b", f"--tag={'t' * 20_000}")
    result = ada.run("send", room, *options, b"--title=\xff", "x")
    (message,) = ada.run_json("tail", room, "--no-follow")
    notes = ["ignored priority: loud", "ignored link: ftp://b", f"ignored tags (too long): {'t' * 199}…"]
    assert (result.status, message["text"].splitlines()) == (0, ["x", *notes])
    assert message["headers"] == {"title": "ÿ", "priority": "5"}
    assert all(note in result.err for note in notes)


@pytest.mark.slow
def test_title_alone(ada: CliUser, room: str) -> None:
    result = ada.finish(ada.start("send", room, "--title", "from a pipe"))
    assert (result.out, 'add "" as TEXT' in result.err) == ("nothing to send\n", True)
    ada.run_ok("send", room, "--title", "as advised", "")
    command = [str(UNIBUS), "send", room, "--title", "from null"]
    subprocess.run(command, stdin=subprocess.DEVNULL, env=ada.environment, check=True)
    titles = [message["headers"]["title"] for message in ada.run_json("tail", room, "--no-follow")]
    assert titles == ["as advised", "from null"]


@pytest.mark.slow
def test_title_alone_in_cron(ada: CliUser, room: str, tmp_path: Path) -> None:
    """A real cron waits for the next minute. Like it, this one starts a new session, with a pipe as input."""
    (cron := tmp_path / "cron").symlink_to("/bin/sh")
    send = f"{UNIBUS} send {room}"
    job = f"true | {send} --title pipeline; {send} --title input; {send} --title nothing $empty; true"
    subprocess.run([cron, "-c", f"echo text | setsid sh -c '{job}'; true"], env=ada.environment, check=True)
    messages = ada.run_json("tail", room, "--no-follow")
    assert [(item["headers"]["title"], item["text"]) for item in messages] == [("input", "text"), ("nothing", "")]


def test_firing_and_resolved(ada: CliUser, room: str) -> None:
    assert "either" in ada.run_error("send", room, "--firing=a", "--resolved=a", status=2)
    ada.run_ok("send", room, "--firing=backup", "--title=Backup", "no space")
    ada.run_ok("send", room, "--resolved=backup", "--priority=5")
    firing, resolved = ada.run_json("tail", room, "--no-follow")
    assert (firing["status"], firing["headers"]["sequence-id"]) == ("firing", "backup")
    assert (resolved["status"], resolved["headers"]) == ("resolved", {"priority": "2", "sequence-id": "backup"})
    lines = [line[15:] for line in ada.run_ok("tail", room, "--no-follow").splitlines()]
    assert lines == ["[firing] Backup: no space", "[resolved]: Resolved: backup"]


def test_send_reply(ada: CliUser, room: str) -> None:
    (question,) = ada.run_json("send", room, "may I?")
    assert "needs a message id" in ada.run_error("send", room, "--reply-to", question["position"], "yes", status=2)
    ada.run_ok("send", room, "--reply-to", question["id"], "yes")
    assert [message.get("reply_to") for message in ada.run_json("tail", room, "--no-follow")] == [None, question["id"]]


def test_everyday_commands_print_no_notes(ada: CliUser, room: str) -> None:
    """cron mails whatever a job prints on standard error."""
    ada.write("report.txt", "all is well")
    ada.run_quiet("send", room, "hello")
    ada.run_quiet("send", room, "--file", "report.txt", "today's report")
    ada.run_quiet("tail", room, "--no-follow")
    ada.run_quiet("room", "show", room)
    ada.run_quiet("room", "list")
    ada.run_quiet("user", "list")
    ada.run_quiet("whoami")
