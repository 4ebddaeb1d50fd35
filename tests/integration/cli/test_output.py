"""Tests for output escaping, shell quoting and formatting."""

import json
import os
import subprocess
from datetime import UTC

import pytest

from unibus.cli.output import columns, emit, moment, printable, span, text_or_base64
from unibus.files import shell_quote

HOSTILE = [
    ("a\x1b[2Jb", "a\\x1b[2Jb"),
    ("a\r\nb\tc", "a\\r\\nb\\tc"),
    ("a\x7fb\x9bc", "a\\x7fb\\x9bc"),
    ("pay\u202eslooc", "pay\\u202eslooc"),
    ("a\u2028b\u00a0c", "a\\u2028b\\xa0c"),
    ("a\U000e0041b", "a\\U000e0041b"),
]


@pytest.mark.parametrize(("text", "shown"), HOSTILE, ids=ascii)
def test_what_is_not_plainly_printable_is_escaped(text: str, shown: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert printable(text) == shown
    emit({"text": text})
    line = capsys.readouterr().out.removesuffix("\n")
    assert printable(line) == line
    assert json.loads(line) == {"text": text}


def test_all_else_stays_as_it_is(capsys: pytest.CaptureFixture[str]) -> None:
    text = "Züge & Pläne 計画 🚂"
    assert printable(text) == text
    emit(text)
    assert capsys.readouterr().out == f'"{text}"\n'


def test_a_word_to_type_is_one_word_whatever_is_in_it() -> None:
    for text in ("a b", "$(reboot)", "a;b", "it's", "`x`", "a\nb", "\udcff1'\\n$(id)\u202e"):
        quoted = shell_quote(text)
        assert printable(quoted) == quoted
        assert subprocess.check_output(["/bin/bash", "-c", f"printf '<%s>' {quoted}"]) == os.fsencode(f"<{text}>")


def test_columns_are_aligned_also_under_wide_characters_and_accents() -> None:
    assert columns(("name", "of"), [("計画", "ada"), ("cafe\u0301", "b\x07b"), ("x", "")]) == [
        "name  of",
        "計画  ada",
        "cafe\u0301  b\\x07b",
        "x",
    ]


@pytest.mark.parametrize(
    ("seconds", "said"),
    [(0, "0 s"), (119, "119 s"), (120, "2 min"), (7199, "120 min"), (7200, "2 h"), (172_800, "2 days")],
)
def test_spans_are_said_as_people_say_them(seconds: float, said: str) -> None:
    assert span(seconds) == said


def test_no_time_is_beyond_the_calendar() -> None:
    assert [moment(at).astimezone(UTC).year for at in (-(10**30), 1_800_000_000, 10**30)] == [1970, 2027, 9999]


def test_what_is_no_text_is_base64() -> None:
    assert [text_or_base64(data) for data in (b"noon", b"\xff\xfe")] == [{"text": "noon"}, {"base64": "//4="}]
