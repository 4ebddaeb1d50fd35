"""Text gives the same result in each form in which it is saved."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.saved_text import FORMS, POWERSHELL, saved_lines
from unibus._util.decoding import decode_text, is_binary, remove_byte_order_mark


@settings(derandomize=True, deadline=None)
@given(saved_lines())
def test_each_form_gives_its_text(saved):
    form, lines = saved
    assert decode_text(form.save("\n".join(lines))) == form.newline.join(lines)


@settings(derandomize=True, deadline=None)
@given(st.text().filter(lambda text: not text.startswith("\ufeff")), st.sampled_from([None, "latin-1", "koi8-r"]))
def test_valid_utf8_never_changes(text, charset):
    assert decode_text(text.encode(), charset) == text


@settings(derandomize=True, deadline=None)
@given(st.binary(), st.sampled_from([None, "utf-16", "no-such-charset", "hex", "unicode_escape"]))
def test_any_bytes_give_text_that_can_be_sent(data, charset):
    text = decode_text(data, charset)
    assert text.encode().decode() == text


@pytest.mark.parametrize("charset", ["koi8-r", "windows-1251", "UTF-16LE", "utf-16be", "shift_jis"])
def test_a_declared_charset_wins_over_windows_1252(charset):
    assert decode_text("диск".encode(charset), charset) == "диск"


@pytest.mark.parametrize(("charset", "encoding"), [("x-sjis", "shift_jis"), ("cp-1251", "windows-1251")])
def test_a_charset_may_have_an_unofficial_name(charset, encoding):
    assert decode_text("диск".encode(encoding), charset) == "диск"


@pytest.mark.parametrize("form", FORMS, ids=str)
def test_an_empty_file_is_empty(form, caplog):
    assert (decode_text(form.save("")), remove_byte_order_mark(form.save("")), caplog.text) == ("", b"", "")


def test_binary_data_is_told_from_text():
    assert is_binary(decode_text(b"\x89PNG\r\n\x1a\n"))
    assert not is_binary(decode_text(b"\x1b[m\x0f|\b/\a\x81"))
    assert not is_binary(decode_text(b"\x1b[31m\x80 5\tl\xe4uft\r\n"))


def test_a_cut_character_does_not_spoil_the_text_before_it():
    assert remove_byte_order_mark(POWERSHELL.save("läuft 🔴")[:-1]) == "läuft \ufffd".encode()


@pytest.mark.parametrize("charset", [None, "utf-8", "UTF-8", "ANSI_X3.4-1968"])
@pytest.mark.parametrize("text", ["Größe überschritten", "сбой резервного копирования", "❌ failed ❌"])
def test_a_cut_character_damages_only_itself(text, charset):
    data = text.encode()
    for cut in (*(data[start:] for start in range(len(data))), *(data[:end] for end in range(len(data)))):
        decoded = decode_text(cut, charset)
        assert cut.decode(errors="ignore") in decoded
        assert not is_binary(decoded)


def test_only_the_bad_bytes_are_read_as_windows_1252():
    assert decode_text("✅ Größe ".encode() + b"l\xe4uft \x81") == "✅ Größe läuft \ufffd"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_a_mark_wins_even_if_the_text_is_cut(encoding):
    data = "\ufeffGröße 🔴".encode(encoding)
    assert decode_text(data, "koi8-r") == "Größe 🔴"
    assert decode_text(data[:-1], "koi8-r").startswith("Größe ")


def test_declared_utf16_may_be_cut():
    assert decode_text("Größe".encode("utf-16-le")[:-1], "utf-16le") == "Größ\ufffd"
