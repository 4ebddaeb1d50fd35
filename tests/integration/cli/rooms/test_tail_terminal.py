"""How `unibus tail` lays out messages on a terminal."""

import re

import click
import pytest

from tests.support.cli import CliUser
from tests.support.cli_devices import on_terminal
from unibus.cli.rooms.terminal import print_columns

FORGED = "12:00:00 URGENT root         ! pay now"
MARGIN = " " * 28


def test_alert_stands_out_with_and_without_colour(ada: CliUser, room: str, monkeypatch: pytest.MonkeyPatch) -> None:
    ada.run_ok("send", room, "hello")
    ada.run_ok("send", room, "--priority", "urgent", "--title", "Disk full", "db1\ndb2")
    screens = []
    for no_color in ("", "1"):
        monkeypatch.setattr(ada, "environment", ada.environment | {"TERM": "xterm", "NO_COLOR": no_color})
        with on_terminal(ada, "tail", room, "--no-follow") as terminal:
            assert terminal.finish() == 0
        screens.append(terminal.screen)
    coloured, plain = screens
    assert click.style("Disk full", fg="red", bold=True) in coloured
    assert click.unstyle(coloured) == plain
    assert re.sub(r"\d\d:\d\d:\d\d", "HH:MM:SS", plain).splitlines()[-4:] == [
        "HH:MM:SS        ada          | hello",
        "HH:MM:SS URGENT ada          ! Disk full",
        "                             ! db1",
        "                             ! db2",
    ]


@pytest.mark.parametrize(
    ("padding", "cells"),
    [("\n", 1), ("\r", 1), ("\x1b[G", 1), ("\u2028", 1), ("\t" * 9, 1), (" " * 49, 1), ("漢" * 60, 2), ("☝" * 60, 2)],
)
def test_sender_cannot_write_in_the_margin(
    padding: str, cells: int, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("NO_COLOR", "1")
    print_columns("09:00:00", 3, "a-handle-that-is-too-long", padding + FORGED, padding + FORGED)
    heading, *rows = capsys.readouterr().out.splitlines()
    assert heading == "09:00:00        a-handle-that-is-too-long"
    assert "".join(row.removeprefix(f"{MARGIN} | ") for row in rows).count(FORGED) == 2
    for row in rows:
        assert row.startswith(f"{MARGIN} | ")
        assert row.isprintable()
        assert sum(1 if char.isascii() else cells for char in row) <= 80
