"""Atomic file writes."""

import stat
from pathlib import Path

import pytest

from tests.support.full_disk import full_disk
from unibus._util.files import replace, write_new


def test_replace_leaves_siblings_untouched(tmp_path: Path) -> None:
    siblings = {"notes.new": b"a person's", "notes.old": b"too", "notes.txt.new": b"and this"}
    for name, content in siblings.items():
        (tmp_path / name).write_bytes(content)
    for content in (b"first", b"second"):
        replace(tmp_path / "notes.txt", content)
        assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {**siblings, "notes.txt": content}
    assert stat.S_IMODE((tmp_path / "notes.txt").stat().st_mode) == 0o600


def test_failed_write_names_and_removes_file(tmp_path: Path) -> None:
    with full_disk(), pytest.raises(OSError, match=r"File too large: '.*/notes\.txt'$"):
        write_new(tmp_path / "notes.txt", b"more than fits")
    assert list(tmp_path.iterdir()) == []
