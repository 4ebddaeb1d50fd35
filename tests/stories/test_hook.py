"""With `unibus hook`, a coding agent asks a person before it runs a command. Recorded calls stand in for the agents."""

import json
from pathlib import Path
from typing import Any

from tests.stories.helpers import wait_for_message
from tests.support.cli import CliUser
from tests.support.cli_devices import succeed
from tests.support.hooks import load_recordings


def ask_through_hook(alice: CliUser, agent: str, event: str, tool: str, answer: str) -> Any:
    """Install the hook, call it as the agent would, let alice answer, and return what the agent is told."""
    room = f"{agent}-room"
    [installed] = succeed(alice, "--json", "hook", "install", agent, "--room", room, "--from", "alice").json
    settings = json.loads(Path(installed["settings"]).read_text())
    command = settings["hooks"][event][0]["hooks"][0]["command"]

    tool_call = load_recordings()[f"{agent} {event} {tool}"]
    tool_call["tool_input"]["command"] = "rm -r build"
    alice.write("call.json", json.dumps(tool_call))
    shell = CliUser(alice.home, program=Path("/bin/sh"))
    hook = shell.start("-c", f"exec <call.json; {command}")
    try:
        question = wait_for_message(alice, room)
        alice.run_ok("send", room, "--reply-to", question["id"], answer)
    finally:
        result = shell.finish(hook)
    assert "rm -r build" in question["text"]
    return json.loads(result.out)


def test_claude_code_goes_ahead_after_an_approval(alice: CliUser) -> None:
    output = ask_through_hook(alice, "claude", "PermissionRequest", "Bash", answer="approve")

    assert output["hookSpecificOutput"]["decision"] == {"behavior": "allow"}


def test_codex_is_told_the_reason_for_a_denial(alice: CliUser) -> None:
    output = ask_through_hook(alice, "codex", "PermissionRequest", "Bash", answer="deny, use make clean")

    decision = output["hookSpecificOutput"]["decision"]
    assert decision == {"behavior": "deny", "message": "alice denied this call: use make clean"}


def test_gemini_cli_is_blocked_by_a_denial(alice: CliUser) -> None:
    output = ask_through_hook(alice, "gemini", "BeforeTool", "run_shell_command", answer="deny")

    assert output["decision"] == "deny"
    assert "alice denied" in output["reason"]
