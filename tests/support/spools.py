"""Fills and inspects spools, and drives a running `unibus send --spool`."""

import subprocess
from contextlib import closing
from pathlib import Path

from unibus.client.spool.file import SpoolFile


def save(path: Path, *payloads: bytes) -> None:
    with closing(SpoolFile(path)) as spool:
        assert spool.append(payloads)


def count_waiting(path: Path) -> int:
    with closing(SpoolFile(path)) as spool:
        return spool.count()


def write(process: subprocess.Popen[bytes], *lines: str) -> None:
    assert process.stdin is not None
    process.stdin.write("".join(f"{line}\n" for line in lines).encode())
    process.stdin.flush()


def read_note(process: subprocess.Popen[bytes], text: str) -> None:
    """Read standard error up to the first line that contains `text`."""
    assert process.stderr is not None
    lines = []
    for line in process.stderr:
        if text.encode() in line:
            return
        lines.append(line)
    raise AssertionError(f"the command ended without printing {text!r}: {lines}")
