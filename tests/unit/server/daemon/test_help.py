"""The sections of `unibus-membershipd --help`."""

import re
import subprocess
import sys

from click.testing import CliRunner

from unibus.server.daemon.main import command


def read_sections() -> dict[str, list[str]]:
    """Return the flags that the help lists under each heading."""
    result = CliRunner().invoke(command, ["--help"])
    assert result.exit_code == 0, result.exception
    sections = re.findall(r"^(\w.*):\n((?:  .*\n)+)", result.output, re.MULTILINE)
    return {title: re.findall(r"^  (?:-\w, )?(--[\w-]+)", rows, re.MULTILINE) for title, rows in sections}


def test_every_option_is_listed_once() -> None:
    listed = [flag for flags in read_sections().values() for flag in flags]
    accepted = ["--help", *(option.opts[-1] for option in command.params)]
    assert sorted(listed) == sorted(accepted)


def test_help_begins_with_the_options_of_a_first_node() -> None:
    first, *_ = read_sections().values()
    assert first == ["--data-dir", "--http-bind", "--nats-bind", "--bus-auth", "--tls"]


def test_http_limits_have_a_section() -> None:
    limits = ["--http-rate-per-user", "--write-rate-per-user", "--http-rate-per-address", "--http-max-connections"]
    assert read_sections()["HTTP limits"] == limits


def test_new_option_is_given_a_section() -> None:
    assert read_sections()["Other options"] == ["--require-recovery-code", "--version", "--help"]


def test_daemon_starts_without_the_libraries_for_pages() -> None:
    arguments = [sys.executable, "-X", "importtime", "-m", "unibus.server.daemon", "--version"]
    result = subprocess.run(arguments, capture_output=True, text=True, check=True)
    modules = {line.split()[-1] for line in result.stderr.splitlines()}
    assert "structlog" in modules
    assert not modules & {"jinja2", "nh3", "unibus.apps"}
