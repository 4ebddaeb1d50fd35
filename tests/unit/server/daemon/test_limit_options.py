"""The limit flags: command line and environment."""

from dataclasses import fields
from typing import Any

import click
import pytest
from click.testing import CliRunner

from unibus._errors import StartupError
from unibus.server.daemon.config.flags import Flags, click_options
from unibus.server.daemon.config.options import resolve
from unibus.server.daemon.main import command
from unibus.server.http.limits import HttpLimits
from unibus.server.services.abandoned_rooms import GRACE_PERIOD

FLAG_CASES = {
    "rate_per_user": ("--http-rate-per-user", "0", 0),
    "appends_per_user": ("--write-rate-per-user", "1", 1),
    "rate_per_address": ("--http-rate-per-address", "7", 7),
    "connections": ("--http-max-connections", "9", 9),
}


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
    [({"blob_max_size": "lots"}, "--blob-max-size: invalid size"), ({"node_name": "no de"}, "--node-name must be")],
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


def test_empty_command_line_gives_the_model_defaults() -> None:
    assert Flags.model_validate(command.make_context("daemon", []).params).model_dump() == Flags().model_dump()
