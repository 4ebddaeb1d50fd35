"""Turns the bytes that people save and programs send into text."""

import codecs
import re
from contextlib import suppress

# The mark of UTF-32 begins like that of UTF-16, so it comes first.
_MARKS = {"\ufeff".encode(name): name for name in ("utf-32-le", "utf-32-be", "utf-16-le", "utf-16-be", "utf-8")}
_MAX_MARK_BYTES = 4
# What each byte that `surrogateescape` has escaped means in Windows-1252.
_WINDOWS_1252 = {0xDC00 + byte: bytes([byte]).decode("windows-1252", "replace") for byte in range(0x80, 0x100)}
# The control characters that neither a text nor a program's output for a terminal has.
_BINARY_CHARACTER = re.compile("[\x00-\x06\x10-\x1a\x1c-\x1f]")


def decode_text(data: bytes, charset: str | None = None) -> str:
    """Decode text by its byte order mark, which is removed, or else as valid UTF-8, or else as `charset`.

    If none of these fits, only the bytes that are not UTF-8 are read as Windows-1252. Line endings are kept.
    """
    if data.startswith(tuple(_MARKS)):
        data = remove_byte_order_mark(data)
    elif charset and "escape" not in charset.lower() and (is_wide(charset) or not is_utf8(data)):
        # Python's codecs for string literals can produce lone surrogates. It knows x-sjis as sjis, and big-5 as big5.
        for name in (charset, charset.removeprefix("x-").replace("-", "")):
            with suppress(LookupError, ValueError):
                return data.decode(name, "replace" if is_wide(charset) else "strict")
    text = data.decode(errors="surrogateescape")
    return text if is_utf8(data) else text.translate(_WINDOWS_1252)


def decode_escaped(text: str, charset: str | None = None) -> str:
    """Decode an argument, header or form field again, whose bytes that are not UTF-8 arrived as surrogates."""
    data = text.encode(errors="surrogateescape")
    return text if is_utf8(data) else decode_text(data, charset)


def is_utf8(data: bytes) -> bool:
    """Return whether `data` is valid UTF-8."""
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True


def is_wide(charset: str | None) -> bool:
    """Return whether `charset` is UTF-16 or UTF-32, whose bytes can be valid UTF-8 too."""
    return charset is not None and charset.lower().startswith(("utf-16", "utf-32"))


def is_binary(text: str) -> bool:
    """Return whether a result of `decode_text` shows that its bytes were not text."""
    return _BINARY_CHARACTER.search(text) is not None


class StreamTranscoder:
    """Converts a stream that begins with a byte order mark to UTF-8 without the mark. Other streams pass unchanged."""

    def __init__(self) -> None:
        self._head: bytes | None = b""  # None once the encoding is known
        self._decoder: codecs.IncrementalDecoder | None = None

    def feed(self, chunk: bytes, *, final: bool = False) -> bytes:
        """Return the converted bytes. A part of the mark or of a character is held back, unless `chunk` is `final`."""
        if self._head is not None:
            chunk = self._head + chunk
            is_whole_line = b"\n" in chunk and not chunk.startswith(tuple(_MARKS))  # in UTF-16, it is half a character
            if len(chunk) < _MAX_MARK_BYTES and not (is_whole_line or final):
                self._head = chunk
                return b""
            self._head = None
            chunk = self._remove_mark(chunk)
        return chunk if self._decoder is None else self._decoder.decode(chunk, final).encode()

    def _remove_mark(self, head: bytes) -> bytes:
        mark = next(filter(head.startswith, _MARKS), b"")
        if mark and mark != codecs.BOM_UTF8:
            self._decoder = codecs.getincrementaldecoder(_MARKS[mark])(errors="replace")
        return head.removeprefix(mark)


def remove_byte_order_mark(data: bytes) -> bytes:
    """Convert data that begins with a byte order mark to UTF-8 without the mark, even if its end is cut off."""
    return StreamTranscoder().feed(data, final=True)
