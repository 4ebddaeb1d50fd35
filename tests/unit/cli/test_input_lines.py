"""A pipe gives the same lines in each form, however its reads are split."""

from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.saved_text import POWERSHELL, saved_lines
from unibus.cli.standard_input import MAX_LINE_BYTES, LineSplitter


def split(*chunks):
    splitter = LineSplitter()
    return [line for chunk in (*chunks, b"") for line in splitter.feed(chunk)]


@settings(derandomize=True, deadline=None)
@given(saved_lines(), st.sampled_from(["", "\n"]), st.integers(1, 40))
def test_each_form_gives_its_lines(saved, end, read_size):
    form, lines = saved
    data = form.save("\n".join(lines) + end)
    chunks = [data[start : start + read_size] for start in range(0, len(data), read_size)]
    assert split(*chunks) == [line.encode() for line in lines]


def test_a_bad_line_does_not_change_its_neighbours():
    assert split("done ✅\n".encode() + b"l\xe4uft\n\n\x00\xff\n") == [
        "done ✅".encode(),
        "läuft".encode(),
        b"",
        b"\x00\xff",
    ]


def test_a_short_first_line_is_not_held_back():
    assert LineSplitter().feed("é\n".encode()) == ["é".encode()]


def test_an_oversized_line_is_reported_once():
    data = POWERSHELL.save("x" * 3 * MAX_LINE_BYTES + "\nnext\n")
    oversized, following = split(*(data[start : start + 2**16] for start in range(0, len(data), 2**16)))
    assert MAX_LINE_BYTES < len(oversized) < 2 * MAX_LINE_BYTES
    assert following == b"next"
