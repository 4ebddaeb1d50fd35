"""Each agent runs against a scripted model. A file shows whether its call ran. Run by `make test-slow`.

After changing a version in `install`, set RECORD_HOOK_INPUTS=1 to record the inputs that CI replays.
"""

import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.hooks import RECORDINGS, AgentAccount, load_recordings
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.system.agents.model import SUBAGENT_PROMPT, Call, ScriptedModel
from tests.system.agents.terminal import Terminal
from unibus.apps.hook.settings import find_entries
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.timeout(400)
PROGRAMS = ROOT / "build/clients/agents/node_modules/.bin"
RUN_TIMEOUT = 200  # seconds
TOUCH = "touch ran"


@dataclass(frozen=True)
class Mode:
    """How the hook is installed, how the agent is started, and its call that creates the file."""

    agent: str
    options: list[str]
    arguments: list[str]
    call: Call


CODEX = ["exec", "--skip-git-repo-check", "go"]
ESCALATION = {"cmd": TOUCH, "sandbox_permissions": "require_escalated", "justification": "It is read-only."}
BASH = ("Bash", {"command": TOUCH, "description": "Create a file"})
MODES = {
    "claude": Mode("claude", [], ["-p", "go"], BASH),
    "claude-always": Mode("claude", ["--always"], ["-p", "go", "--dangerously-skip-permissions"], BASH),
    "codex": Mode("codex", [], CODEX, ("exec_command", ESCALATION)),
    "codex-reviewed": Mode("codex", [], [*CODEX, "--approve-for-me"], ("exec_command", ESCALATION)),
    "codex-always": Mode(
        "codex", ["--always"], [*CODEX, "--dangerously-bypass-approvals-and-sandbox"], ("exec_command", {"cmd": TOUCH})
    ),
    "gemini": Mode("gemini", [], ["-m", "gemini-2.5-flash", "-p", "go", "--yolo"], ("run_shell_command", BASH[1])),
}
TERMINAL_ARGUMENTS = {
    "claude": ["go", "--permission-mode=manual"],
    "codex": ["go", "--no-daemon"],
    "gemini": ["-m", "gemini-2.5-flash", "-i", "go", "--yolo"],
}
PROMPTS = {"claude": "Do you want to", "codex": "Would you like to"}


def only(*names: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("session", names, indirect=True)


every_mode = only(*MODES)


class Session(AgentAccount):
    """An account whose agent talks to `model`."""

    def __init__(self, home: Path, bus: TemporaryBus, mode: Mode, model: ScriptedModel) -> None:
        super().__init__(home, bus, mode.agent)
        self.mode = mode
        self.model = model
        self.project = home / "project"
        self.project.mkdir()
        self.settings.parent.mkdir()
        self.environment |= {
            "PATH": f"{PROGRAMS}:{os.environ['PATH']}",
            "ANTHROPIC_BASE_URL": model.url,
            "ANTHROPIC_API_KEY": "none",
            "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
            "IS_SANDBOX": "1",  # lets root skip permissions
            "GOOGLE_GEMINI_BASE_URL": model.url,
            "GEMINI_API_KEY": "none",
            "GEMINI_CLI_TRUST_WORKSPACE": "true",
            "GEMINI_CLI_NO_RELAUNCH": "1",
        }
        if mode.agent == "gemini":
            settings = {"security": {"auth": {"selectedType": "gemini-api-key"}}}
            offline = {"privacy": {"usageStatisticsEnabled": False}, "general": {"enableAutoUpdate": False}}
            self.settings.write_text(json.dumps(settings | offline))
        self.install(*mode.options)
        self.configure_codex(trust=True)

    def configure_codex(self, *, trust: bool) -> None:
        """Choose the model, and save what trusting the hooks in Codex's own interface saves."""
        if self.agent != "codex":
            return
        provider = f'{{name = "test", base_url = "{self.model.url}/v1", wire_api = "responses"}}'
        lines = ['model = "gpt-5.5"', 'model_provider = "test"', f"model_providers.test = {provider}"]
        lines += ['notice.model_migrations."gpt-5.5" = "gpt-6-sol"', "check_for_update_on_startup = false"]
        script = "import asyncio, json; from unibus.apps.hook.checks import list_codex_hooks as hooks; "
        script += "print(json.dumps(asyncio.run(hooks())))"
        output = subprocess.check_output([sys.executable, "-c", script], cwd=self.project, env=self.environment)
        if trust:
            lines += [
                f'hooks.state."{hook["key"]}".trusted_hash = "{hook["currentHash"]}"' for hook in json.loads(output)
            ]
        self.write(".codex/config.toml", "\n".join(lines))

    @contextmanager
    def running(self, *calls: Call) -> Iterator[None]:
        """Start the agent headless, and wait for its end after the block."""
        self.model.calls = list(calls or [self.mode.call])
        self.model.results = []
        command = [str(PROGRAMS / self.agent), *self.mode.arguments]
        with subprocess.Popen(
            command, cwd=self.project, env=self.environment, stdin=subprocess.DEVNULL, process_group=0
        ) as process:
            try:
                yield
                assert process.wait(RUN_TIMEOUT) == 0
            finally:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)
        assert len(self.model.results) == len(self.model.calls)

    @contextmanager
    def at_terminal(self, call: Call, *arguments: str) -> Iterator[Terminal]:
        """Start the agent as a person does, past the questions of its first start."""
        self.model.calls = [call]
        if self.agent == "claude":
            state = {
                "hasCompletedOnboarding": True,
                "customApiKeyResponses": {"approved": ["none"]},
                "projects": {str(self.project): {"hasTrustDialogAccepted": True}},
            }
            self.write(".claude.json", json.dumps(state))
        if self.agent == "codex":
            with (self.home / ".codex/config.toml").open("a") as config:
                config.write(f'\nprojects."{self.project}".trust_level = "trusted"')
        terminal = Terminal(self.project, self.environment)
        terminal.start([str(PROGRAMS / self.agent), *TERMINAL_ARGUMENTS[self.agent], *arguments])
        try:
            yield terminal
        finally:
            terminal.close()

    def answer_after_hook(self, terminal: Terminal, cause: str) -> None:
        """Check that the hook says why it steps aside, and that the call then waits for a yes at the keyboard."""
        message = f"Answer in the terminal, because {cause}"
        if self.agent == "claude":
            wait_until(lambda: f"\x1b]9;{message}".encode() in terminal.output.read_bytes(), terminal.screen)
        else:
            terminal.wait_for(message)
        terminal.wait_for(PROMPTS[self.agent])
        assert not self.has_run()
        terminal.accept(PROMPTS[self.agent])
        wait_until(self.has_run, terminal.screen)

    def use_old_entry(self) -> None:
        """Rewrite the entry for `PermissionRequest` in the form of 0.3: no label, and no reason on standard error."""
        settings = json.loads(self.settings.read_text())
        [(_, _, handler)] = find_entries(settings)
        hook = handler["command"].partition(" >&2; ")[2].removesuffix(" || exit 2")
        reason = (
            f"The approval hook failed, so this call is blocked. Ask the user to run: unibus hook test {self.agent}"
        )
        denial = json.dumps({"decision": "deny", "reason": reason})
        handler["command"] = f"echo '{denial}' >&2; {hook} 2>/dev/null || exit 2"
        del handler["statusMessage"]
        self.settings.write_text(json.dumps(settings))
        self.configure_codex(trust=True)

    def run_agent(self, *calls: Call) -> None:
        with self.running(*calls):
            pass

    def has_run(self) -> bool:
        return (self.project / "ran").exists()

    def assert_blocked(self, reason: str = "") -> None:
        assert not self.has_run()
        assert reason in str(self.model.results)


@pytest.fixture(scope="module")
def bus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TemporaryBus]:
    with TemporaryBus(tmp_path_factory.mktemp("bus")) as bus:
        yield bus


@pytest.fixture
def session(request: pytest.FixtureRequest, bus: TemporaryBus, tmp_path: Path) -> Iterator[Session]:
    with ScriptedModel() as model:
        threading.Thread(target=model.serve_forever, daemon=True).start()
        try:
            yield Session(tmp_path, bus, MODES[request.param], model)
        finally:
            model.shutdown()


@every_mode
def test_denial_blocks_and_approval_runs(session: Session) -> None:
    with session.running(session.mode.call, session.mode.call):
        session.next_message().reply("deny, use staging")
        assert session.next_message().text == "Denied by alice."
        question = session.next_message()
        session.assert_blocked("alice denied this call: use staging")
        assert f"\n    \n    {TOUCH}\n\n" in question.text
        question.reply("approve")
    assert session.has_run()


@every_mode
def test_silence_blocks(session: Session) -> None:
    session.install(*session.mode.options, "--timeout=2")
    session.configure_codex(trust=True)
    session.run_agent()
    session.assert_blocked("nobody answered within 2 s")


@every_mode
def test_stopped_node_blocks(session: Session, bus: TemporaryBus) -> None:
    bus.stop()
    try:
        session.run_agent()
    finally:
        bus.start()
    session.assert_blocked("unibus could not ask for approval")


@every_mode
def test_killed_hook_blocks(session: Session) -> None:
    with session.running(*[session.mode.call] * 3):
        session.next_message()
        hook, shell = session.find_hook()
        os.kill(hook, signal.SIGKILL)

        session.next_message()
        hook, shell = session.find_hook()
        os.kill(shell, signal.SIGKILL)
        os.kill(hook, signal.SIGKILL)

        session.next_message()
        os.kill(session.find_hook()[0], signal.SIGTERM)
        assert session.next_message().text == "Withdrawn."
    session.assert_blocked("stopped before anyone decided")


@every_mode
def test_removed_installation_blocks(session: Session) -> None:
    session.settings.write_text(session.settings.read_text().replace(sys.executable, "/removed/python"))
    session.configure_codex(trust=True)
    session.run_agent()
    session.assert_blocked()


@only("claude")
def test_harmless_command_is_not_asked_about(session: Session) -> None:
    (session.project / "listed").touch()
    session.run_agent(("Bash", {"command": "ls"}))
    assert session.model.results == ["listed"]
    assert session.room.history(1) == []


@only("codex-always")
def test_hook_test_finds_what_codex_would_not_ask_about(session: Session) -> None:
    assert "codex features disable unified_exec_tty" in session.run_error("hook", "test", "codex")
    subprocess.run([PROGRAMS / "codex", "features", "disable", "unified_exec_tty"], env=session.environment, check=True)
    with session.running(("exec_command", {"cmd": "bash", "tty": True, "workdir": "/usr"})):
        question = session.next_message()
        assert "working directory: /usr\n" in question.text
        question.reply("approve")
        session.next_message()
    session.assert_blocked("TTY execution is disabled")

    with session.start("hook", "test", "codex") as process:
        session.next_message().reply("approve")
        assert session.finish(process).status == 0
    session.configure_codex(trust=False)
    assert "not trusted" in session.run_error("hook", "test", "codex")
    session.run_agent()
    assert session.has_run()


def file_changes(agent: str, path: str) -> list[Call]:
    """Return the calls that create a file with the line "old", and change that to "new"."""
    content = {"file_path": path, "content": "old\n"}
    change = {"file_path": path, "old_string": "old", "new_string": "new"}
    if agent == "claude":
        return [("Write", content), ("Edit", change)]
    if agent == "gemini":
        return [("write_file", content), ("replace", change | {"instruction": "Update it"})]
    patches = ["*** Add File: notes\n+old", "*** Update File: notes\n@@\n-old\n+new"]
    return [("apply_patch", f"*** Begin Patch\n{patch}\n*** End Patch\n") for patch in patches]


@only("claude", "claude-always", "codex", "codex-always", "gemini")
def test_file_changes_and_recorded_inputs(session: Session) -> None:
    log = session.home / "inputs"
    settings = json.loads(session.settings.read_text())
    event = next(iter(session.commands()))
    settings["hooks"][event].append({"hooks": [{"type": "command", "command": f"(cat; echo) >>{log}"}]})
    session.settings.write_text(json.dumps(settings))
    session.configure_codex(trust=True)
    path = session.project / "notes"
    with session.running(*file_changes(session.agent, str(path)), session.mode.call):
        for shown in ("\n    +old\n", "\n    -old\n    +new\n", TOUCH):
            question = session.next_message()
            assert shown in question.text
            question.reply("approve")
            assert session.next_message().text == "Approved by alice."
    assert path.read_text() == "new\n"

    lines = log.read_text().replace(str(session.home), "/home/dev").splitlines()
    inputs: list[Any] = [json.loads(line) for line in lines if line]
    transcript = {"transcript_path": "/home/dev/transcript.jsonl"}
    seen = {f"{session.agent} {event} {call['tool_name']}": call | transcript for call in inputs}
    if os.environ.get("RECORD_HOOK_INPUTS"):
        RECORDINGS.write_text(json.dumps(dict(sorted((load_recordings() | seen).items())), indent=2) + "\n")
    for name, call in seen.items():
        recorded = load_recordings()[name]
        assert (call.keys(), call["tool_input"]) == (recorded.keys(), recorded["tool_input"])


@only("claude-always", "codex", "codex-reviewed", "codex-always", "gemini")
def test_denial_blocks_although_the_shell_prints_a_greeting(session: Session) -> None:
    greeting = session.write("greeting", "echo Welcome\n")
    session.environment |= {"SHELL": "/bin/bash", "BASH_ENV": str(greeting)}
    with session.running():
        session.next_message().reply("deny")
    session.assert_blocked()


@only("claude", "codex", "codex-reviewed")
def test_undecided_call_runs_only_after_automatic_review(session: Session) -> None:
    """This behaviour of Codex is why the hook reads the transcript before it steps aside."""
    handler = {"type": "command", "command": "echo {}"}
    session.settings.write_text(json.dumps({"hooks": {"PermissionRequest": [{"hooks": [handler]}]}}))
    session.configure_codex(trust=True)
    session.run_agent()
    assert session.has_run() == ("--approve-for-me" in session.mode.arguments)


@only("claude", "codex", "codex-reviewed")
def test_silence_blocks_with_an_old_entry(session: Session) -> None:
    session.install("--timeout=2")
    session.use_old_entry()
    session.run_agent()
    session.assert_blocked("call is blocked")


@only("claude")
def test_auto_mode_asks_only_with_always(session: Session) -> None:
    session.mode = replace(session.mode, arguments=["-p", "go", "--permission-mode=auto"])
    session.run_agent()
    assert session.has_run()
    assert session.room.history(1) == []

    (session.project / "ran").unlink()
    session.install("--always")
    with session.running(BASH, BASH):
        session.next_message().reply("deny")
        session.next_message()
        question = session.next_message()
        session.assert_blocked("alice denied")
        question.reply("approve")
    assert session.has_run()


@only("claude", "codex")
def test_terminal_decides_after_silence(session: Session) -> None:
    session.install("--timeout=2")
    session.configure_codex(trust=True)
    with session.at_terminal(session.mode.call) as terminal:
        session.answer_after_hook(terminal, "nobody answered within 2 s")


@only("claude", "codex")
@pytest.mark.parametrize("entry", ["current", "old"])
def test_terminal_decides_while_the_node_is_stopped(session: Session, bus: TemporaryBus, entry: str) -> None:
    if entry == "old":
        session.use_old_entry()
    bus.stop()
    try:
        with session.at_terminal(session.mode.call) as terminal:
            session.answer_after_hook(terminal, "unibus could not ask for approval")
    finally:
        bus.start()


@only("claude", "codex")
def test_terminal_decides_a_long_call(session: Session) -> None:
    calls = {
        "claude": ("Write", {"file_path": str(session.project / "ran"), "content": "line\n" * 520}),
        "codex": ("exec_command", ESCALATION | {"cmd": f"{TOUCH}\n" * 520}),
    }
    with session.at_terminal(calls[session.agent]) as terminal:
        assert "is waiting in its terminal for permission" in session.next_message().text
        terminal.wait_for(PROMPTS[session.agent])
        assert not session.has_run()
        terminal.accept(PROMPTS[session.agent])
        wait_until(session.has_run, terminal.screen)


@pytest.mark.parametrize(
    ("session", "arguments"),
    [("claude-always", []), ("codex-always", []), ("codex-reviewed", ["--approve-for-me"]), ("gemini", [])],
    indirect=["session"],
)
def test_terminal_is_not_asked_in_strict_modes(session: Session, arguments: list[str]) -> None:
    session.install(*session.mode.options, "--timeout=2")
    session.configure_codex(trust=True)
    with session.at_terminal(session.mode.call, *arguments) as terminal:
        wait_until(lambda: session.model.results, terminal.screen)
    session.assert_blocked("nobody answered within 2 s")


@only("codex")
def test_silence_blocks_after_a_grant_with_strict_review(session: Session) -> None:
    session.install("--timeout=2")
    session.configure_codex(trust=True)
    request = ("request_permissions", {"permissions": {"network": {"enabled": True}}})
    with session.at_terminal(request, "--enable=request_permissions_tool") as terminal:
        session.model.calls.append(session.mode.call)
        terminal.accept("with strict auto review (r)", "r")
        wait_until(lambda: len(session.model.results) == 2, terminal.screen)
    session.assert_blocked("nobody answered within 2 s")


@only("claude-always", "codex", "gemini")
def test_terminal_shows_a_label_and_no_prompt_while_the_hook_waits(session: Session) -> None:
    with session.at_terminal(session.mode.call) as terminal:
        question = session.next_message()
        terminal.wait_for("unibus-approval" if session.agent == "gemini" else "Waiting for approval through unibus")
        for text in ("hook failed", *PROMPTS.values()):
            assert text not in terminal.screen()
        question.reply("approve")
        wait_until(session.has_run, terminal.screen)


@only("claude")
def test_terminal_prompt_of_a_background_subagent_follows_the_hook(session: Session) -> None:
    session.model.subagent_call = BASH
    arguments = {"description": "Subtask", "prompt": SUBAGENT_PROMPT, "run_in_background": True}
    with session.at_terminal(("Agent", arguments)) as terminal:
        session.next_message()
        assert PROMPTS["claude"] not in terminal.screen()
        os.kill(session.find_hook()[0], signal.SIGTERM)
        terminal.wait_for(PROMPTS["claude"])
        assert not session.has_run()


@only("claude")
def test_terminal_answer_outranks_a_later_denial(session: Session) -> None:
    command = f"touch started; until test -e denied; do sleep 0.1; done; {TOUCH}"
    with session.at_terminal(("Bash", {"command": command})) as terminal:
        question = session.next_message()
        assert "If someone answers in the terminal first, an answer here has no effect." in question.text
        terminal.accept(PROMPTS["claude"])
        wait_until((session.project / "started").exists, terminal.screen)
        question.reply("deny")
        session.next_message()
        (session.project / "denied").touch()
        wait_until(session.has_run, terminal.screen)


@only("claude", "claude-always")
def test_terminal_question_is_announced(session: Session) -> None:
    options = [{"label": name, "description": name} for name in ("SQLite", "Postgres")]
    question = {"question": "Which database?", "header": "Database", "multiSelect": False, "options": options}
    with session.at_terminal(("AskUserQuestion", {"questions": [question]})) as terminal:
        assert "is waiting in its terminal for an answer.\nWhich database?" in session.next_message().text
        terminal.accept("enter to select")
        wait_until(lambda: "SQLite" in str(session.model.results), terminal.screen)


@only("claude")
def test_terminal_plan_is_announced(session: Session) -> None:
    with session.at_terminal(("ExitPlanMode", {}), "--permission-mode=plan") as terminal:
        assert "is waiting in its terminal for approval of a plan." in session.next_message().text
        terminal.wait_for("Exit plan mode?")
