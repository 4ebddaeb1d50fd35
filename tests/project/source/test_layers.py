"""The import contracts in `.importlinter` are met and detect violations, and only flags read the environment."""

import ast
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.paths import ROOT

SOURCE = ROOT / "src" / "unibus"
LINT = Path(sys.executable).parent / "lint-imports"
CONFIG_PACKAGE = SOURCE / "server" / "daemon" / "config"


def lint(source: Path) -> subprocess.CompletedProcess[str]:
    """Run import-linter on the `unibus` package in `source`."""
    command: list[str | Path] = [LINT, "--config", ROOT / ".importlinter", "--no-cache"]
    environment = {"PYTHONPATH": str(source), "PYTHONDONTWRITEBYTECODE": "1"}
    return subprocess.run(command, cwd=source, env=environment, capture_output=True, text=True, check=False)


def test_import_contracts_are_met() -> None:
    result = lint(ROOT / "src")
    assert result.returncode == 0, result.stdout


FORBIDDEN_IMPORTS = (
    ("unibus.model", "unibus.server.services"),
    ("unibus.crypto", "unibus.model"),
    ("unibus.client._logs", "unibus.server.store"),
    ("unibus.server.daemon", "unibus.client._http"),
    ("unibus.apps", "unibus.client._logs"),
    ("unibus.cli.rooms", "unibus.client._nats"),
    ("unibus.apps.gateway", "unibus.ops.systemd"),
    ("unibus.ops.backups", "unibus.apps.ui.server"),
    # Within a package.
    ("unibus.server.store", "unibus.server.services"),
    ("unibus.server.http", "unibus.server.broker"),
    ("unibus.client._sending", "unibus.client.room"),
    # Third-party libraries.
    ("unibus.server.services", "nats"),
    ("unibus.server.backup", "aiosqlite"),
    ("unibus.server.broker", "aiohttp"),
)


def test_violations_are_detected(tmp_path: Path) -> None:
    shutil.copytree(SOURCE, tmp_path / "unibus", ignore=shutil.ignore_patterns("__pycache__"))
    for package, imported in FORBIDDEN_IMPORTS:
        directory = tmp_path.joinpath(*package.split("."))
        (directory / "runtime_import.py").write_text(f"import {imported}\n")
        (directory / "typing_import.py").write_text(
            f"from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    import {imported}\n"
        )
    result = lint(tmp_path)
    assert result.returncode == 1, result.stdout
    report = " ".join(result.stdout.split())  # undo line wrapping
    for package, imported in FORBIDDEN_IMPORTS:
        assert f"{package}.runtime_import -> {imported} (" in report
        assert f"{package}.typing_import -> {imported} (" in report


def reads_environment(tree: ast.AST) -> bool:
    """Return whether the code uses `os.environ` or `os.getenv`, however it was imported."""
    names = {"environ", "environb", "getenv", "getenvb"}
    return any(
        (isinstance(node, ast.Attribute) and node.attr in names)
        or (isinstance(node, ast.ImportFrom) and node.module == "os" and names & {name.name for name in node.names})
        for node in ast.walk(tree)
    )


def test_only_configuration_reads_the_environment() -> None:
    sources = {path: path.read_text("utf-8") for path in SOURCE.rglob("*.py")}
    suspects = {path: text for path, text in sources.items() if "environ" in text or "getenv" in text}
    readers = [path for path, text in suspects.items() if reads_environment(ast.parse(text))]
    passes_it_on = SOURCE / "cli/rooms/job_process.py", SOURCE / "apps/ui/instance.py"  # to a child process
    client = SOURCE / "client/_config/profiles.py"
    one_per_program = CONFIG_PACKAGE / "flags.py", client, SOURCE / "ops/systemd/host.py"
    whole_server = SOURCE / "_machine/server_layout.py", SOURCE / "cli/serve.py", SOURCE / "ops/serve/container.py"
    finds_the_agents = SOURCE / "apps/hook/agents.py"
    assert set(readers) - {finds_the_agents} <= {
        *one_per_program,
        *whole_server,
        *passes_it_on,
        SOURCE / "ops/serve/spares.py",  # only replaces it, as `exec` would
        SOURCE / "_machine/sd_notify.py",
        SOURCE / "_machine/working_directory.py",  # only the shell's PWD
        SOURCE / "client/_http/line.py",  # only UNIBUS_ALLOW_PLAINTEXT, which applies to every profile
    }
    assert reads_environment(ast.parse("import os\nx = os.environ['A']"))
    assert reads_environment(ast.parse("from os import getenv as g"))
    assert not reads_environment(ast.parse("import os\nos.getpid()"))
