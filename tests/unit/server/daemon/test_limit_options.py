"""The limit flags: command line, environment and allowed ranges."""

import re
from dataclasses import fields
from typing import Any

import click
import pytest
from click.testing import CliRunner

from unibus.errors import StartupError
from unibus.server.daemon.config.flags import Flags, click_options
from unibus.server.daemon.config.options import resolve
from unibus.server.daemon.main import command
from unibus.server.http.limits import HttpLimits
from unibus.server.services.abandoned_rooms import GRACE_PERIOD

FLAG_CASES = {
    "record_body": ("--max-record-body", "256K", 256 << 10),
    "in_flight_bytes": ("--max-in-flight-bytes", "1G", 1 << 30),
    "body_timeout": ("--body-timeout", "45.5", 45.5),
    "request_timeout": ("--request-timeout", "90", 90.0),
    "idle_timeout": ("--idle-timeout", "100", 100.0),
    "max_headers": ("--max-headers", "100", 100),
    "max_header_bytes": ("--max-header-size", "16K", 16 << 10),
    "max_target_bytes": ("--max-target-size", "8192", 8192),
    "rate_per_user": ("--rate-per-user", "0", 0),
    "appends_per_user": ("--appends-per-user", "1", 1),
    "rate_per_address": ("--rate-per-address", "7", 7),
    "connections": ("--max-connections", "9", 9),
}
PROTOCOL_LIMITS = ["record_body", "in_flight_bytes", "body_timeout", "request_timeout", "idle_timeout"]
PROTOCOL_LIMITS += ["max_headers", "max_header_bytes", "max_target_bytes"]


def parse_limits(arguments: list[str], environment: dict[str, str] | None = None) -> tuple[int, HttpLimits | None, str]:
    """Return the exit code, the resolved limits and the output."""
    limits: list[HttpLimits] = []

    @click.command(params=click_options())
    def command(**values: Any) -> None:
        limits.append(resolve(Flags.model_validate(values)).limits)

    result = CliRunner().invoke(command, arguments, env=environment)
    return result.exit_code, limits[0] if limits else None, result.output


def test_default_limits() -> None:
    assert parse_limits([])[1] == HttpLimits() == resolve(Flags()).limits
    assert resolve(Flags()).abandoned_seconds == GRACE_PERIOD


@pytest.mark.parametrize(
    ("values", "text"),
    [({"blob_max": "lots"}, "--blob-max: invalid size"), ({"node_name": "no de"}, "--node-name must be")],
)
def test_error_names_the_flag(values: dict[str, str], text: str) -> None:
    with pytest.raises(StartupError, match=text):
        resolve(Flags.model_validate(values))


@pytest.mark.parametrize("field", FLAG_CASES)
def test_a_flag_sets_its_limit_and_no_other(field: str) -> None:
    flag, text, value = FLAG_CASES[field]
    for result in (
        parse_limits([flag, text]),
        parse_limits([], {"UNIBUS_" + flag[2:].replace("-", "_").upper(): text}),
    ):
        assert result[0] == 0, result[2]
        assert result[1] is not None
        changed = {name.name: getattr(result[1], name.name) for name in fields(HttpLimits)}
        assert changed == {name.name: getattr(HttpLimits(), name.name) for name in fields(HttpLimits)} | {field: value}


@pytest.mark.parametrize("field", PROTOCOL_LIMITS)
def test_value_below_protocol_minimum_is_rejected(field: str) -> None:
    status, _, text = parse_limits([FLAG_CASES[field][0], str(int(getattr(HttpLimits(), field)) - 1)])
    assert status == 2
    assert FLAG_CASES[field][0] in text


@pytest.mark.parametrize("field", PROTOCOL_LIMITS)
def test_excessive_value_is_rejected(field: str) -> None:
    assert parse_limits([FLAG_CASES[field][0], "2147483648"])[0] == 2


def test_help_has_a_limits_section() -> None:
    text = CliRunner().invoke(command, ["--help"]).output
    options, _, rest = text.partition("\nLimits:\n")
    listed_flags = set(re.findall(r"^  (--[a-z-]+)", rest, re.MULTILINE))
    assert listed_flags == {flag for flag, _, _ in FLAG_CASES.values()}
    assert "--data-dir" in options
    assert "--max-headers" not in options


def test_empty_command_line_gives_the_model_defaults() -> None:
    assert Flags.model_validate(command.make_context("daemon", []).params).model_dump() == Flags().model_dump()
