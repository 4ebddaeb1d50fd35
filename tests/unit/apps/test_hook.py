"""The hook's cards for the inputs of real agents, and its entries in their settings."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.support.hooks import load_recordings
from unibus.apps.hook.agents import AGENTS, CLAUDE, CODEX, GEMINI
from unibus.apps.hook.calls import Card, ToolCall, build_card, parse_call
from unibus.apps.hook.settings import build_command, find_problems, set_entries
from unibus.errors import InvalidInputError

BLOCKS = {
    "Bash": "touch ran",
    "run_shell_command": "touch ran",
    "Write": "+old",
    "write_file": "+old",
    "Edit": "-old\n+new",
    "replace": "-old\n+new",
    "apply_patch": "*** Begin Patch\n*** Update File: notes\n@@\n-old\n+new\n*** End Patch",
}


@pytest.mark.parametrize("name", load_recordings())
def test_recorded_input(name: str) -> None:
    program, event, tool = name.split()
    agent = AGENTS[program]
    call = parse_call(json.dumps(load_recordings()[name]).encode())
    card = build_card(agent, event, "laptop", call)
    assert event in agent.always_events
    assert tool not in agent.skipped_tools.get(event, ())
    assert card.text.splitlines()[1] == f"{agent.title} on laptop"
    details, _, content = (card.code or card.diff or "").partition("\n\n")
    assert details.splitlines()[0] == "working directory: /home/dev/project"
    assert content.removesuffix("\n") == BLOCKS[tool]
    assert call.arguments.get("file_path", "") in details
    assert ("outside the sandbox" in card.text) == (name == "codex PermissionRequest Bash")


def test_every_argument_is_shown_and_none_adds_a_line() -> None:
    arguments = {"command": "ls", "description": "Safe", "dangerouslyDisableSandbox": True, "a\nb": "c\n\n    d"}
    assert build_card(CLAUDE, "PreToolUse", "laptop", ToolCall("Bash", arguments, "/a\nb")) == Card(
        "Run this command?\nClaude Code on laptop",
        code='working directory: "/a\\nb"\ndangerouslyDisableSandbox: true\n"a\\nb": "c\\n\\n    d"\n\nls',
    )


def test_unknown_tool_is_shown_with_real_lines() -> None:
    card = build_card(
        CLAUDE, "PreToolUse", "laptop", ToolCall("mcp__db__query", {"sql": "select 1;\ndry_run: true", "n": 1}, "/")
    )
    assert card.text.startswith("Use the tool mcp__db__query?")  # the title of its notification
    assert card.code == "working directory: /\ntool: mcp__db__query\n\nsql:\n  select 1;\n  dry_run: true\nn: 1"


@pytest.fixture
def project(tmp_path: Path) -> Path:
    project = tmp_path / "project"
    project.mkdir()
    (tmp_path / "outside").mkdir()
    (project / "docs").symlink_to("../outside")
    (project / "dangling").symlink_to("../new")
    (project / "loop").symlink_to("loop")
    return project


def block_of(tool: str, arguments: dict[str, Any], directory: Path) -> str:
    card = build_card(CLAUDE, "PreToolUse", "laptop", ToolCall(tool, arguments, str(directory)))
    return card.code or card.diff or ""


@pytest.mark.parametrize(
    ("tool", "arguments"),
    [
        *((tool, {"file_path": "docs/notes", "content": "a"}) for tool in ("Write", "write_file")),
        *((tool, {"file_path": "docs/notes", "old_string": "a", "new_string": "b"}) for tool in ("Edit", "replace")),
        *(
            ("apply_patch", {"command": f"*** Begin Patch\n *** {action}: docs/notes\r\n*** End Patch"})
            for action in ("Add File", "Update File", "Delete File", "Move to")
        ),
        ("run_shell_command", {"command": "ls", "dir_path": "docs/notes"}),
        ("NotebookEdit", {"notebook_path": "docs/notes", "new_source": "// long" * 100}),
        ("mcp__files__move", {"moves": [{"to": "docs/notes"}], "why": "long " * 100}),
    ],
)
def test_symbolic_link_is_resolved(project: Path, tool: str, arguments: dict[str, Any]) -> None:
    assert f"\ndocs/notes resolves to {project.parent}/outside/notes\n" in block_of(tool, arguments, project)
    (project / "docs").unlink()
    assert " resolve" not in block_of(tool, arguments, project)


@pytest.mark.parametrize(
    ("path", "note"),
    [
        ("{root}/project/docs/a/b", "resolves to {root}/outside/a/b\n"),
        ("dangling", "resolves to {root}/new\n"),
        ("docs/../notes", "resolves to {root}/notes or {root}/project/notes\n"),
        ("~/notes", "resolves to {root}/notes or {root}/project/~/notes\n"),
        ("loop/notes", "could not be resolved: Too many levels"),
        ("a\0b", "could not be resolved"),
    ],
)
def test_unusual_paths(project: Path, monkeypatch: pytest.MonkeyPatch, path: str, note: str) -> None:
    root = project.parent
    monkeypatch.setenv("HOME", str(root))
    assert note.format(root=root) in block_of("Write", {"file_path": path.format(root=root), "content": ""}, project)


def test_file_url_is_resolved(project: Path) -> None:
    block = block_of("mcp__files__write", {"uri": (project / "docs/my notes").as_uri()}, project)
    assert f"{project.parent}/outside/my notes" in block


def test_working_directory_is_resolved(project: Path) -> None:
    block = block_of("Bash", {"command": "ls"}, project / "docs")
    assert f"\n{project}/docs resolves to {project.parent}/outside\n" in block


def test_long_change_is_refused_before_it_is_compared(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr("unibus.apps.hook.calls.SequenceMatcher")
    with pytest.raises(InvalidInputError, match="500 lines"):
        block_of("Edit", {"file_path": "notes", "old_string": "a\n" * 600, "new_string": "b"}, project)


def test_other_codex_hooks_keep_their_position() -> None:
    other = {"hooks": [{"type": "command", "command": "lint"}]}
    settings: dict[str, Any] = {}
    for option in ("--first", "--second"):
        set_entries(CODEX, settings, {"PreToolUse": build_command(CODEX, "PreToolUse", [option])})
        settings["hooks"]["PreToolUse"][1:] = [other]
        assert option in settings["hooks"]["PreToolUse"][0]["hooks"][0]["command"]
    set_entries(CODEX, settings, {})
    assert settings == {"hooks": {"PreToolUse": [{"hooks": []}, other]}}


def test_settings_that_would_fail_open() -> None:
    command = build_command(GEMINI, "BeforeTool", [])
    settings: dict[str, Any] = {}
    set_entries(GEMINI, settings, {"BeforeTool": command})
    assert list(find_problems(GEMINI, settings)) == []
    narrowed = {"BeforeTool": [settings["hooks"]["BeforeTool"][0] | {"matcher": "glob"}]}
    changes: list[dict[str, Any]] = [
        {"disableAllHooks": True},
        {"hooksConfig": {"enabled": False}},
        {"hooksConfig": {"disabled": [command]}},
        {"hooks": narrowed},
    ]
    for change in changes:
        assert len(list(find_problems(GEMINI, settings | change))) == 1, change
