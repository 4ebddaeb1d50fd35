"""`unibus hook`, with the installed command line run as an agent runs it. tests/system/agents has the real agents."""

import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.cli import COMMAND_TIMEOUT, CliUser
from tests.support.hooks import AgentAccount, load_recordings
from unibus.apps.hook.transcript import POLL_SECONDS
from unibus.apps.pager.phones.pairing import hosted_directory
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus

BASH = load_recordings()["claude PermissionRequest Bash"]
SHELL = load_recordings()["gemini BeforeTool run_shell_command"]
CAPTIVE_PORTAL = """
import unibus, unibus.errors
def fail(*_, **__):
    raise unibus.errors.CertificateRejectedError("the certificate is for another host")
unibus.Room.messages = fail
"""
SHORT_WATCHDOG = """
from unibus import connect  # on a busy machine, importing the client later would use up the watchdog's time
import unibus.cli.apps.hook as hook
hook.CONNECT_SECONDS = 3
"""
HOSTILE_NODE = """
import logging, unibus, unibus.errors
async def fail(*_):
    logging.getLogger("unibus.client").warning("retrying: visit evil.example")
    raise unibus.errors.ForbiddenError("visit evil.example")
unibus.Client.room = fail
"""


@pytest.fixture
def claude(bus: TemporaryBus, tmp_path: Path) -> AgentAccount:
    return AgentAccount(tmp_path, bus, "claude")


@pytest.fixture
def gemini(bus: TemporaryBus, tmp_path: Path) -> AgentAccount:
    account = AgentAccount(tmp_path, bus, "gemini")
    account.install()
    return account


@contextmanager
def calling(account: AgentAccount, call: object) -> Iterator[subprocess.Popen[bytes]]:
    command = account.commands()["BeforeTool" if account.agent == "gemini" else "PermissionRequest"]
    with account.write("call.json", json.dumps(call)).open() as stdin:
        pipes: dict[str, Any] = {"stdin": stdin, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with subprocess.Popen(["/bin/sh", "-c", command], cwd=account.home, env=account.environment, **pipes) as shell:
            try:
                yield shell
            finally:
                shell.kill()


def read_decision(shell: subprocess.Popen[bytes]) -> Any:
    """Read the result as Gemini CLI does."""
    output, errors = shell.communicate(timeout=COMMAND_TIMEOUT)
    return json.loads(output or errors)


def test_install_ask_and_uninstall(claude: AgentAccount) -> None:
    own = {"model": "öpus", "hooks": {"PermissionRequest": [{"hooks": [{"type": "command", "command": "lint"}]}]}}
    dotfile = claude.write("dotfile.json", json.dumps(own), 0o644)
    claude.settings.parent.mkdir()
    claude.settings.symlink_to(dotfile)
    claude.install("--always")
    claude.install()
    assert [room["name"] for room in claude.run_json(f"--profile={claude.name}", "room", "list")] == [claude.name]
    claude.write("unibus.py", "print('{}')")  # neither the agent's project nor its environment reaches the hook
    environment = dict(claude.environment)
    claude.environment |= {"UNIBUS_URL": "http://127.0.0.1:1", "_UNIBUS_COMPLETE": "bash_source"}
    claude.environment |= dict.fromkeys(["PYTHONPATH", "PYTHONEXECUTABLE", "__PYVENV_LAUNCHER__"], str(claude.home))

    with calling(claude, BASH | {"tool_input": {"command": "make\n" * 200}}) as shell:
        question = claude.next_message()
        assert question.text.count("\n    make") == 200
        question.reply("deny, use staging")
        decision = read_decision(shell)["hookSpecificOutput"]["decision"]
    assert decision == {"behavior": "deny", "message": "alice denied this call: use staging"}

    claude.environment = environment
    claude.run_ok("hook", "uninstall", "claude")
    assert json.loads(dotfile.read_text()) == own
    assert (claude.settings.is_symlink(), dotfile.stat().st_mode & 0o777) == (True, 0o644)


def test_hook_test(gemini: AgentAccount) -> None:
    for answer, status, text in (("approve", 0, "would go ahead"), ("deny", 1, "no approval: alice denied")):
        with gemini.start("hook", "test", "gemini") as process:
            gemini.next_message().reply(answer)
            result = gemini.finish(process)
        gemini.next_message()
        assert result.status == status, result
        assert text in result.out + result.err
    gemini.settings.write_text(gemini.settings.read_text().replace("2073600000", "330"))
    assert "timeout is 330 milliseconds" in gemini.run_error("hook", "test", "gemini")


def test_failures_block(gemini: AgentAccount) -> None:
    def reason_for(call: object) -> str:
        with calling(gemini, call) as shell:
            decision = read_decision(shell)
        assert (decision["decision"], shell.returncode) == ("deny", 2)
        return str(decision["reason"])

    assert "lacks tool_name" in reason_for([])
    assert "500 lines" in reason_for(SHELL | {"tool_input": {"command": "ls\n" * 600}})
    gemini.settings.write_text(gemini.settings.read_text().replace(sys.executable, "/removed/python"))
    assert "The approval hook failed" in reason_for(SHELL)
    assert gemini.room.history(1) == []


def test_undecided_call_is_left_to_the_prompt(claude: AgentAccount) -> None:
    claude.install("--timeout=1")
    with calling(claude, BASH | {"tool_input": {"command": "ls\n" * 520}}) as shell:
        output = read_decision(shell)
    assert shell.returncode == 0
    assert output.keys() == {"systemMessage", "terminalSequence"}
    assert "500 lines" in output["systemMessage"]
    assert "is waiting in its terminal for permission to use Bash" in claude.next_message().text

    result = claude.run("hook", "test", "claude")
    assert result.status == 1
    assert "Answer in the terminal, because" in result.err


def test_dialog_is_announced_and_never_decided(claude: AgentAccount) -> None:
    claude.install("--always")
    plan = BASH | {"tool_name": "ExitPlanMode", "tool_input": {"plan": "Move to Postgres\n" * 1000}}
    with calling(claude, plan) as shell:
        assert read_decision(shell) == {}
    notice = claude.next_message().text
    assert notice.startswith("@alice Claude Code on ")
    assert "for approval of a plan.\nMove to Postgres" in notice
    assert len(notice) < 1000

    claude.settings.write_text(claude.settings.read_text().replace(claude.name, "removed"))
    with calling(claude, plan) as shell:
        assert read_decision(shell).keys() == {"systemMessage", "terminalSequence"}


def test_codex_is_blocked_by_the_exit_status_if_its_reviewer_is_unknown(bus: TemporaryBus, tmp_path: Path) -> None:
    codex = AgentAccount(tmp_path, bus, "codex")
    codex.install("--timeout=1")
    with calling(codex, load_recordings()["codex PermissionRequest Bash"]) as shell:
        _, errors = shell.communicate(timeout=COMMAND_TIMEOUT)
    assert shell.returncode == 2
    assert b"This call is blocked, because" in errors


def test_always_blocks_by_its_exit_status(claude: AgentAccount) -> None:
    """Standard output does not count if a shell's startup file has written to it."""
    claude.install("--always")
    command = ["/bin/sh", "-c", claude.commands()["PreToolUse"]]
    result = subprocess.run(command, input="[]", env=claude.environment, capture_output=True, text=True, check=False)
    assert result.returncode == 2
    assert "lacks tool_name" in result.stderr


@pytest.mark.parametrize("ending", ["SIGTERM", "the shell is killed", "the agent is gone"])
def test_abandoned_question_is_withdrawn(gemini: AgentAccount, ending: str) -> None:
    with calling(gemini, SHELL) as shell:
        gemini.next_message()
        assert shell.stdout is not None
        if ending == "SIGTERM":
            os.kill(gemini.find_hook()[0], signal.SIGTERM)
        elif ending == "the shell is killed":
            shell.kill()
        else:
            shell.stdout.close()
        assert gemini.next_message().text == "Withdrawn."


def test_answer_in_the_terminal_withdraws_the_question(claude: AgentAccount) -> None:
    def entry(role: str, **block: object) -> str:
        return json.dumps({"type": role, "message": {"content": [block]}}) + "\n"

    def use(call_id: str, arguments: object) -> str:
        return entry("assistant", type="tool_use", id=call_id, name="Bash", input=arguments)

    def result(call_id: str) -> str:
        return entry("user", type="tool_result", tool_use_id=call_id)

    claude.install()
    earlier = use("earlier", BASH["tool_input"]) + result("earlier")
    path = claude.write("transcript", earlier + use("other", {"command": "ls"}) + use("this", BASH["tool_input"]))
    with calling(claude, BASH | {"transcript_path": str(path)}), path.open("a") as transcript:
        question = claude.next_message()
        print(result("other"), result("this")[:20], sep="", end="", file=transcript, flush=True)
        time.sleep(3 * POLL_SECONDS)
        assert claude.room.history(1)[0].id == question.id
        print(result("this")[20:], end="", file=transcript, flush=True)
        assert claude.next_message().text == "Withdrawn."


def run_hook_after(account: AgentAccount, setup: str, event: str = "PreToolUse") -> subprocess.Popen[bytes]:
    """Start Claude Code's hook in a process that has first run the Python code `setup`."""
    words = shlex.split(account.commands()[event])
    arguments = words[words.index(event) : words.index("||")]
    script = f"{setup}\nimport runpy; runpy.run_module('unibus', run_name='__main__')"
    command = [sys.executable, "-c", script, "hook", "run", "claude", *arguments]
    with account.write("call.json", json.dumps(BASH)).open() as stdin:
        return subprocess.Popen(
            command, env=account.environment, stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE
        )


def test_nodes_text_reaches_neither_output(claude: AgentAccount) -> None:
    claude.install("--always")
    with run_hook_after(claude, HOSTILE_NODE) as hook:
        outputs = hook.communicate(timeout=COMMAND_TIMEOUT)
    assert hook.returncode == 2
    for output in outputs:
        assert b"(forbidden)" in output
        assert b"evil" not in output


def test_denial_outlasts_sleep(claude: AgentAccount) -> None:
    claude.install("--always", "--timeout=5")
    with run_hook_after(claude, SHORT_WATCHDOG) as hook:
        question = claude.next_message()
        hook.send_signal(signal.SIGSTOP)
        try:
            question.reply("deny")
            time.sleep(8)  # past the question's deadline, and the watchdog's
        finally:
            hook.send_signal(signal.SIGCONT)
        assert "alice denied this call" in str(read_decision(hook))
    assert claude.next_message().text == "Denied by alice."


def test_captive_portal_leaves_no_open_question_to_the_prompt(claude: AgentAccount) -> None:
    claude.install()
    with run_hook_after(claude, CAPTIVE_PORTAL, "PermissionRequest") as hook:
        assert read_decision(hook)["hookSpecificOutput"]["decision"]["behavior"] == "deny"


@pytest.mark.slow
def test_unread_denial_is_not_left_to_the_prompt(claude: AgentAccount, bus: TemporaryBus) -> None:
    claude.install("--timeout=5")
    with calling(claude, BASH) as shell:
        question = claude.next_message()
        time.sleep(1)  # for the node's receipt to reach the hook
        hook, _ = claude.find_hook()
        os.kill(hook, signal.SIGSTOP)
        try:
            bus.stop()  # or the denial would wait in the hook's socket
            bus.start()
            question.reply("deny")
            bus.stop()
        finally:
            os.kill(hook, signal.SIGCONT)
        output, _ = shell.communicate(timeout=3 * COMMAND_TIMEOUT)
    decision = json.loads(output)["hookSpecificOutput"]["decision"]
    assert decision["behavior"] == "deny"
    assert "could not check" in decision["message"]


def test_killed_hook_approves_nothing(gemini: AgentAccount) -> None:
    with calling(gemini, SHELL) as shell:
        abandoned = gemini.next_message()
        hook, _ = gemini.find_hook()
        os.kill(hook, signal.SIGSTOP)  # or the hook could notice that its shell is gone, and withdraw the question
        shell.kill()
        os.kill(hook, signal.SIGKILL)
        assert read_decision(shell)["decision"] == "deny"
    abandoned.reply("approve")
    with calling(gemini, SHELL) as shell:
        gemini.next_message().reply("deny")
        assert read_decision(shell)["decision"] == "deny"
    assert not any(message.text.startswith("Approved") for message in gemini.room.history(10))


def test_install_refuses_and_warns(bus: TemporaryBus, tmp_path: Path) -> None:
    user = CliUser(tmp_path, bus.url)
    options = ["gemini", "--room=ops", "--name=warned"]
    install = ["hook", "install", *options]
    assert "add --invite TOKEN" in user.run_error(*install, "--from=alice")
    user.environment["UNIBUS_IDENTITY"] = str(bus.profile("alice").identity)
    (tmp_path / ".gemini").mkdir()
    settings = user.write(".gemini/settings.json", "// mine\n{}")
    assert "remove any comments" in user.run_error(*install, "--from=alice")
    settings.write_text("{}")
    assert "cannot answer" in user.run("--json", *install, "--from=nobody").err
    assert settings.read_text() == "{}"

    result = user.run("hook", "install", *options, "--from=alice", "--from=bob")
    assert bus.room.client.user.fingerprint in result.out
    assert "and so approve as alice" in result.err
    assert "approve as bob" not in result.err

    hosted = hosted_directory(replace(bus.profile("alice"), identity=user.identity, state=None)) / "invite.nk"
    hosted.parent.mkdir()
    shutil.copy(bus.profile("bob").identity, hosted)
    invite = user.run_json("user", "invite")[0]["token"]
    del user.environment["UNIBUS_IDENTITY"]
    assert "approve as bob" in user.run(*install, "--from=bob").err
    assert "as warned: omit --invite" in user.run_error(*install, "--from=bob", f"--invite={invite}")
