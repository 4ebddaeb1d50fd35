"""Locating the nats-server executable and checking its version."""

from pathlib import Path

import pytest

from unibus._errors import StartupError
from unibus.server.broker.process import binary


def _program(path: Path, text: str) -> Path:
    path.write_text(text)
    path.chmod(0o755)
    return path


async def test_bundled_server_is_of_the_tested_series() -> None:
    executable = binary.find(None)
    assert executable.name == "nats-server"
    assert binary.list_version_warnings(await binary.check_version(executable), is_embedded=True) == []


@pytest.mark.parametrize(
    ("version", "is_embedded", "expected"),
    [
        ("2.12.6", False, {"advisories"}),
        ("2.12.11", False, {"advisories"}),
        ("2.12.12", False, set()),
        ("2.14.0", False, {"advisories"}),
        ("2.14.3", False, set()),
        ("2.15.0-RC.1", True, set()),
        ("2.150.0", True, {"tested series"}),
        ("3.15.0", True, {"tested series"}),
        ("3.15.0", False, set()),
    ],
)
def test_version_warnings(version: str, is_embedded: bool, expected: set[str]) -> None:
    warnings = " ".join(binary.list_version_warnings(version, is_embedded=is_embedded))
    assert {words for words in ("advisories", "tested series") if words in warnings} == expected


async def test_old_version_is_rejected(tmp_path: Path) -> None:
    old = _program(tmp_path / "old", "#!/bin/sh\necho nats-server: v2.14.9\n")
    with pytest.raises(StartupError, match=r"is nats-server 2\.14\.9, but 2\.15 or newer is needed"):
        await binary.check_version(old)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("#!/bin/sh\necho hello\n", "is not a nats-server"),
        ("#!/bin/sh\nexit 3\n", "is not a nats-server"),
        ("#!/bin/sh\nyes\n", "is not a nats-server"),
        ("\x7fELF garbage", r"cannot be run \(exec format error\)"),
        ("#!/nowhere/sh\n", r"cannot be run \(no such file or directory\)"),
    ],
    ids=["another program", "one that fails", "one that floods", "garbage", "no interpreter"],
)
async def test_other_programs_are_rejected(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(StartupError, match=message):
        await binary.check_version(_program(tmp_path / "program", text))


def test_missing_executable_is_rejected(tmp_path: Path) -> None:
    plain = tmp_path / "plain"
    plain.write_text("")
    for path in (tmp_path / "missing", plain, tmp_path):
        with pytest.raises(StartupError, match="no nats-server executable"):
            binary.find(path)
