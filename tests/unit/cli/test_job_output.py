"""What a failed job's alert keeps of the job's output."""

import pytest

from tests.support.saved_text import POWERSHELL
from unibus.apps.gateway.routes.ping import MAX_BODY_BYTES, MAX_OUTPUT_BYTES, read_output

OUTPUTS = {
    "gcc": (b"\x1b[01;31m\x1b[Kerror: \x1b[m\x1b[Kno such file\n", "error: no such file"),
    "tput": (b"\x1b[31mfailed\x1b(B\x1b[m", "failed"),
    "concealed": (b"\x1b[8mnot \x1b[0mdone", "not done"),
    "progress bar": (b"\r 10%\rno space\r 20%\r\n", " 10%\nno space\n 20%"),
    "spinner": (b"\x1b[?25lstep 1\x1b[2K\x1b[1G2 errors\x1b[?25h", "step 1\n2 errors"),
    "other escape": (b"1\x1b[5C2", "1\x1b[5C2"),
    "Windows": (b"one\r\n\r\ntwo\r\r\nthree\r\n", "one\n\ntwo\nthree"),
    "indented": (b"\n    x = (\n        ^\n", "    x = (\n        ^"),
    "Latin-1": (b"\xa3 caf\xe9", "£ café"),
    "cut by the sender": ("€ 5\n✅ done".encode()[1:], "‚¬ 5\n✅ done"),
    "PowerShell": (POWERSHELL.save("\x1b[31mläuft nicht\n✅\n"), "läuft nicht\n✅"),
    "blank end": (b"no space" + b"\n" * MAX_OUTPUT_BYTES, "no space"),
    "cut in a character": ("€".encode() * MAX_OUTPUT_BYTES, "…" + "€" * (MAX_OUTPUT_BYTES // 3)),
    "cut in a colour": (b"\x1b[31mx" * (MAX_OUTPUT_BYTES + 1), "…" + "x" * MAX_OUTPUT_BYTES),
    "largest body": (b"x" * MAX_BODY_BYTES, "…" + "x" * MAX_OUTPUT_BYTES),
}


@pytest.mark.parametrize("name", OUTPUTS)
def test_output(name: str) -> None:
    body, text = OUTPUTS[name]
    assert read_output(body) == text


def test_the_middle_of_a_log_does_not_pass_for_its_end() -> None:
    text = read_output(b"ok\n" * MAX_BODY_BYTES + b"no space")
    assert "the end of the output is missing" in text.splitlines()[-1]
