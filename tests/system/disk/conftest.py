"""A file system that can lose its power."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True)


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    """A mounted ext4 file system. Its image, `disk.img`, has only what the kernel has written out."""
    disk = tmp_path / "disk"
    disk.mkdir()
    run("mkfs.ext4", "-q", disk.with_suffix(".img"), "512M")
    run("mount", "-o", "loop", disk.with_suffix(".img"), disk)
    yield disk
    run("umount", "--lazy", disk)


def cut_power(disk: Path) -> None:
    """Replace the file system with one that lacks all unsynced data. Kill the programs that use it first."""
    copy = disk.with_name("cut.img")
    run("cp", "--sparse=always", disk.with_suffix(".img"), copy)
    run("umount", "--lazy", disk)
    run("mount", "-o", "loop", copy, disk)
