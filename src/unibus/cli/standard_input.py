"""Reads standard input, as lines or as one message, and the small files for which `-` can stand."""

import errno
import os
import sys
import threading
from collections import deque
from collections.abc import AsyncIterator
from contextlib import nullcontext
from pathlib import Path
lazy import asyncio
lazy from concurrent.futures import Future

from unibus._util.decoding import StreamTranscoder, decode_text, is_binary, is_utf8, remove_byte_order_mark
from unibus._util.platforms import LINUX
from unibus.cli.text_arguments import to_utf8
from unibus.errors import TooLargeError

READ_SIZE = 2**16
MAX_SHORT_TEXT_BYTES = 2**15
MAX_LINE_BYTES = 2**20  # above the message size limit, so a longer line is rejected without being read in full


class LineSplitter:
    """Splits a stream into lines, without their LF or CRLF.

    A stream with a byte order mark is converted to UTF-8. With `is_text`, so is every other line that is not binary.

    A line above `MAX_LINE_BYTES` is returned at once, as a beginning that is too large to send. Its rest is discarded.
    """

    def __init__(self, *, is_text: bool = True) -> None:
        self._is_text = is_text
        self._transcoder = StreamTranscoder()
        self._partial_line = b""
        self._is_discarding = False

    def feed(self, chunk: bytes) -> list[bytes]:
        """Return the lines that `chunk` completes. An empty chunk ends the stream."""
        data = self._transcoder.feed(chunk, final=not chunk)
        if self._is_discarding:
            _, newline, data = data.partition(b"\n")
            self._is_discarding = not newline
        data = self._partial_line + data
        if data and not chunk and not data.endswith(b"\n"):
            data += b"\n"
        end = data.rfind(b"\n") + 1
        self._partial_line = data[end:]
        lines = self._split(data[:end])
        if len(self._partial_line) > MAX_LINE_BYTES:
            lines.append(self._partial_line)
            self._partial_line = b""
            self._is_discarding = True
        return lines

    def _split(self, block: bytes) -> list[bytes]:
        lines = block.replace(b"\r\n", b"\n").split(b"\n")[:-1]
        return list(map(to_utf8, lines)) if self._is_text and not is_utf8(block) else lines


async def read_lines(*, is_text: bool = True) -> AsyncIterator[bytes]:
    """Yield the lines of standard input as they arrive."""
    async for lines in read_line_batches(is_text=is_text):
        for line in lines:
            yield line


async def read_line_batches(*, is_text: bool = True) -> AsyncIterator[list[bytes]]:
    """Yield the lines that each read of standard input completes."""
    splitter = LineSplitter(is_text=is_text)
    while chunk := await _read_chunk():
        yield splitter.feed(chunk)
    if last_lines := splitter.feed(b""):
        yield last_lines


async def read_whole(*, is_text: bool = False) -> bytes:
    """Read standard input to its end, as one message. Convert to UTF-8 only with `is_text`, or from a terminal."""
    data = bytearray()
    while chunk := await _read_chunk():
        data += chunk
        if len(data) > MAX_LINE_BYTES:
            raise TooLargeError(
                "standard input exceeds the message size limit of 1 MB: save it and send it with --file"
            )
    if is_text or sys.stdin.isatty():
        return to_utf8(remove_byte_order_mark(bytes(data)))
    return bytes(data)


def read_short_text(path: str | Path) -> str:
    """Return the text of a file that holds a token or a card, or of standard input for `-`.

    Raises:
        OSError: The file is unreadable, too large or not text.
    """
    with nullcontext(sys.stdin.buffer) if str(path) == "-" else Path(path).open("rb") as file:
        data = file.read(MAX_SHORT_TEXT_BYTES + 1)
    if len(data) > MAX_SHORT_TEXT_BYTES:
        raise OSError(errno.EFBIG, f"larger than {MAX_SHORT_TEXT_BYTES} bytes")
    text = decode_text(data)
    if is_binary(text):
        raise OSError(errno.EILSEQ, "not a text file")
    return text


class LineReader:
    """Reads the lines of standard input outside the event loop. `arrived` holds those that need no further wait."""

    def __init__(self) -> None:
        self.arrived: deque[str] = deque()
        self._splitter = LineSplitter()

    def read_line(self) -> str | None:
        """Wait for the next line. Return None at the end of the input."""
        while not self.arrived:
            chunk = os.read(sys.stdin.fileno(), READ_SIZE)
            self.arrived.extend(line.decode(errors="replace") for line in self._splitter.feed(chunk))
            if not (chunk or self.arrived):
                return None
        return self.arrived.popleft()


answers = LineReader()
"""The one reader for tokens and for answers to prompts, which can follow each other in a script's input."""


async def _read_chunk() -> bytes:
    descriptor = sys.stdin.fileno()
    if LINUX:
        await _wait_readable(descriptor)
        return os.read(descriptor, READ_SIZE)
    # Windows and macOS cannot poll every kind of input. An executor's thread would block the exit after Ctrl-C.
    chunk: Future[bytes] = Future()
    chunk.set_running_or_notify_cancel()

    def read() -> None:
        try:
            chunk.set_result(os.read(descriptor, READ_SIZE))
        except OSError as error:
            chunk.set_exception(error)

    threading.Thread(target=read, daemon=True).start()
    return await asyncio.wrap_future(chunk)


async def _wait_readable(descriptor: int) -> None:
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    try:
        loop.add_reader(descriptor, ready.set)
    except PermissionError:
        return  # epoll rejects regular files, which never block
    try:
        await ready.wait()
    finally:
        loop.remove_reader(descriptor)
