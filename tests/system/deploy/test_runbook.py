"""Checks that `test_runbook_hosts.py` covers every command in the runbook."""

import ast
import re
from pathlib import Path

from tests.support.paths import ROOT
from tests.system.deploy.runbook import parse_commands

TEXT = (ROOT / "deploy/cluster/README.md").read_text()
TEST_MODULE = Path(__file__).with_name("test_runbook_hosts.py")
CONVERSION = "Convert a server's nightly backup"  # tests/system/serve/test_two_servers.py runs this section
SUITE = "make chaos"


def literals(path: Path) -> dict[str, set[str]]:
    """Return the string literals in each `with section(operator, TITLE)` block, by title."""
    by_title: dict[str, set[str]] = {}
    for node in ast.walk(ast.parse(path.read_text())):
        match node:
            case ast.With(items=[ast.withitem(ast.Call(ast.Name("section"), [_, ast.Constant(str(title))])), *_]):
                by_title[title] = {
                    text for child in ast.walk(node) if isinstance(text := getattr(child, "value", None), str)
                }
    return by_title


def test_every_command_is_covered() -> None:
    covered = literals(TEST_MODULE)
    sections = parse_commands(TEXT)
    del sections[CONVERSION]
    assert set(covered) == set(sections)
    for title, expected in sections.items():
        assert {part for command in expected for part in command.split(" | ")} <= covered[title], title


def test_commands_are_fenced() -> None:
    prose = re.sub(r"^```sh\n.*?^```$", "", TEXT, flags=re.MULTILINE | re.DOTALL)
    assert "```" not in prose
    spans = re.findall(r"`([^`]+)`", prose)
    programs = r"(\.venv/bin/|deploy/cluster/[a-z-]+ |(make|ssh|sudo|systemctl|git|rsync|unibus [a-z]) ?)"
    assert {span for span in spans if " " in span and re.match(programs, span)} == {SUITE}
