"""Tests for help, usage errors, exit statuses and the demo."""

import asyncio
import itertools
import json
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from tests.support.cli import DAEMON, UNIBUS, CliUser, no_such_option
from tests.support.daemon import run_until_exit
from tests.support.processes import all_exited
from unibus._util.version import full_version
from unibus.cli.demo import StepFailedError, demo_timeout
from unibus.cli.main import PROGRAM, group
from unibus.cli.output import with_global_options

SUGGESTION = ". Did you mean 'health'? see unibus --help"  # only newer releases of click suggest commands


@pytest.fixture
def cli_user(tmp_path: Path) -> CliUser:
    return CliUser(tmp_path / "home")


@pytest.mark.parametrize(
    "arguments",
    [["--help"], ["-h"], ["room", "--help"], ["user", "--help"], ["identity", "--help"], ["send", "--help"]],
)
def test_help(cli_user: CliUser, arguments: list[str]) -> None:
    out = cli_user.run_ok(*arguments)
    assert out.startswith("Usage: unibus ")


def test_help_lists_commands(cli_user: CliUser) -> None:
    out = cli_user.run_ok("--help")
    for name in ("demo", "health", "identity", "init", "join", "room", "send", "tail", "user"):
        assert f"\n  {name} " in out
        assert cli_user.run_ok(name, "--help").startswith(f"Usage: unibus {name}")


def _groups(command: click.Command, *path: str) -> Iterator[tuple[str, ...]]:
    if isinstance(command, click.Group):
        yield path
        context = click.Context(command)
        for name in command.list_commands(context):
            subcommand = command.get_command(context, name)
            assert subcommand is not None
            yield from _groups(subcommand, *path, name)


def test_command_summaries_fit_on_one_line() -> None:
    lines = []
    for path in _groups(group):
        help_text = CliRunner().invoke(group, [*path, "--help"], terminal_width=78).output
        commands = re.split(r"\n *(?:Options|Examples)", help_text.partition("Commands:")[2])[0]
        lines += [line for line in commands.splitlines() if line.startswith("  ")]
    assert len(lines) > 100
    assert [line for line in lines if line.endswith("...") or not re.match(r"  \S+ +[A-Z]", line)] == []


def test_help_begins_with_the_basic_commands_and_imports_none(cli_user: CliUser) -> None:
    command: list[str | Path] = [sys.executable, "-X", "importtime", UNIBUS, "--help"]
    result = subprocess.run(command, env=cli_user.environment, capture_output=True, text=True, check=True)
    _usage, _description, node, server, basic, _bots, *advanced, options = result.stdout.split("\n\n")
    assert node.startswith("  Connect programs and machines with a node")
    assert server.startswith("  Get alerts on a phone with a whole server")
    assert re.match(r"Commands:\n  init .*\n  serve ", basic)
    assert len(basic.splitlines()) <= 15
    assert {section.split()[0] for section in advanced} == {"Advanced"}
    assert "--profile NAME" in options
    modules = {line.split()[-1] for line in result.stderr.splitlines()}
    assert "click" in modules
    assert not modules & {"asyncio", "pydantic", "aiohttp", "nats"}


@pytest.mark.parametrize(
    "names",
    [
        ["ask", "request"],
        ["restore", "service restore"],
        ["rollback", "service rollback"],
        ["backup", "service nightly"],
        ["doctor", "health", "verify"],
        ["user invite", "ui pair", "device link"],
    ],
    ids=", ".join,
)
def test_similar_commands_name_each_other(names: list[str]) -> None:
    for name, other in itertools.permutations(names, 2):
        help_text = CliRunner().invoke(group, [*name.split(), "--help"]).output
        assert f"`unibus {other}`" in " ".join(help_text.split()), name


def _commands_with_examples(command: click.Command, *path: str) -> Iterator[tuple[str, ...]]:
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            subcommand = command.get_command(context, name)
            assert subcommand is not None
            yield from _commands_with_examples(subcommand, *path, name)
    elif command.epilog:
        yield path


@pytest.mark.parametrize("path", list(_commands_with_examples(group)), ids=" ".join)
def test_help_examples_parse(path: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    help_text = CliRunner().invoke(group, [*path, "--help"], prog_name=PROGRAM, terminal_width=100).output
    lines = help_text.partition("Examples:\n")[2].replace("\\\n", "").splitlines()
    assert lines
    for line in lines:
        (command_line,) = (part for part in line.strip().split(" | ") if part.startswith(PROGRAM))
        assert _parse_command(shlex.split(command_line.partition(" >")[0])[1:]) == path, line


def _parse_command(arguments: list[str]) -> tuple[str, ...]:
    """Parse the arguments and return the command's path, ignoring errors about missing files."""
    command: click.Command = group
    path: list[str] = []
    while isinstance(command, click.Group):
        context = click.Context(command, **group.context_settings)  # click keeps a command's first help option
        _, (name, *arguments), _ = command.make_parser(context).parse_args(arguments)
        subcommand = command.get_command(context, name)
        assert subcommand is not None, name
        path.append(name)
        command = subcommand
    try:
        command.make_context(path[-1], arguments, **group.context_settings)
    except click.BadParameter as error:
        if "does not exist" not in error.message:
            raise
    return tuple(path)


@pytest.mark.parametrize(
    "arguments",
    [
        ["nonsense"],
        ["--nonsense"],
        ["room", "nonsense"],
        ["send"],
        ["tail", "ops", "--limit", "0"],
        ["user", "add", "x"],
        ["user", "ad"],
    ],
)
def test_usage_error_is_one_line_with_status_2(cli_user: CliUser, arguments: list[str]) -> None:
    output = cli_user.run_error(*arguments, status=2)
    assert output[0].islower()
    assert output.endswith(" --help")
    assert "?:" not in output


@pytest.mark.parametrize(
    ("arguments", "status", "code", "message"),
    [
        (["nonsense"], 2, "usage", "no such command 'nonsense': see unibus --help"),
        (["healht"], 2, "usage", "no such command 'healht'" + (SUGGESTION if hasattr(click, "NoSuchCommand") else ":")),
        (
            ["cluster", "scale"],
            2,
            "usage",
            "missing option '--replicas'. Choose from: 1, 3, 5: see unibus cluster scale --help",
        ),
        (["--nonsense"], 2, "usage", f"{no_such_option('--nonsense')}: see unibus --help"),
        (["room"], 2, "usage", "missing command: see unibus room --help"),
        (["room", "list"], 1, "key-store", "there is no identity at "),
        (["--url", "http://127.0.0.1:1", "health"], 1, "unreachable", "cannot reach http://127.0.0.1:1: "),
    ],
)
def test_json_errors(cli_user: CliUser, arguments: list[str], status: int, code: str, message: str) -> None:
    result = cli_user.run("--json", *arguments)
    assert (result.status, result.out) == (status, "")
    (line,) = result.err.splitlines()
    payload = json.loads(line)
    assert set(payload) == {"error", "message"}
    assert payload["error"] == code
    assert payload["message"].startswith(message)


def test_json_flag_after_double_dash_is_text(cli_user: CliUser) -> None:
    assert cli_user.run_error("send", "--", "ops", "--json").startswith("there is no identity at ")


@pytest.mark.parametrize(
    ("arguments", "output"),
    [
        (["--nonsense"], f"{no_such_option('--nonsense', '--node-name')} see unibus-membershipd --help"),
        (
            ["--store", "x"],
            "invalid value for '--store': 'x' is not one of 'sqlite', 'kv': see unibus-membershipd --help",
        ),
        (["--store"], "option '--store' requires an argument"),
        (["extra"], "got unexpected extra argument (extra): see unibus-membershipd --help"),
    ],
)
async def test_daemon_usage_errors(tmp_path: Path, arguments: list[str], output: str) -> None:
    assert await run_until_exit(tmp_path / "data", *arguments) == (2, f"unibus-membershipd: {output}\n")


@pytest.mark.parametrize(
    "program", [[DAEMON], [sys.executable, "-m", "unibus.server.daemon"]], ids=["script", "module"]
)
def test_daemon_script_and_module_are_equivalent(cli_user: CliUser, program: list[str | Path]) -> None:
    result = subprocess.run(
        [*program, "--store"], cwd=cli_user.home, env=cli_user.environment, capture_output=True, text=True, check=False
    )
    output = "unibus-membershipd: option '--store' requires an argument\n"
    assert (result.returncode, result.stdout, result.stderr) == (2, "", output)


def test_no_command_prints_help(cli_user: CliUser) -> None:
    result = cli_user.run()
    assert result.status == 2
    assert result.err.startswith("Usage: unibus ")


def test_version(cli_user: CliUser) -> None:
    assert cli_user.run_ok("--version").strip() == f"unibus, version {full_version()}"


def test_demo_succeeds_and_cleans_up(cli_user: CliUser, tmp_path: Path) -> None:
    tmp = tmp_path / "tmp"
    tmp.mkdir()
    cli_user.environment["TMPDIR"] = str(tmp)
    steps = cli_user.run_json("demo")
    assert all(step["ok"] for step in steps)
    assert [step["step"] for step in steps] == list(range(1, len(steps) + 1))
    assert steps[-1]["text"] == "the daemon and its nats-server have stopped"
    assert list(tmp.iterdir()) == []
    assert list(cli_user.home.iterdir()) == []


async def test_demo_timeout() -> None:
    with pytest.raises(StepFailedError, match="the demo timed out after 0 s"):
        async with demo_timeout(0.01):
            await asyncio.sleep(1)


def test_with_global_options_outside_a_command() -> None:
    assert with_global_options("unibus init makes the first admin") == "unibus init makes the first admin"


def test_killed_demo_leaves_no_processes(cli_user: CliUser, tmp_path: Path) -> None:
    tmp = tmp_path / "tmp"
    tmp.mkdir()
    cli_user.environment["TMPDIR"] = str(tmp)
    process = cli_user.start("--json", "demo")
    assert process.stdout is not None
    assert process.stdout.readline()
    process.kill()
    process.communicate()
    assert all_exited(tmp)


def test_package_runs_as_a_module(tmp_path: Path) -> None:
    python = CliUser(tmp_path, program=Path(sys.executable))
    assert full_version() in python.run_ok("-m", "unibus", "--version")
