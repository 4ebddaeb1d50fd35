"""The test harness itself: who ends a leaked process, and which tests a command line selects."""

import pytest

from tests.support.paths import ROOT
from tests.support.processes import all_exited

LEAKING_TESTS = """
import gc, os, socket
from tests.support import forkserver
from tests.support.cli import CliUser
from unibus.deploy.ports import free_ports

command_pids = []

def test_fails_and_leaks(tmp_path):
    http, nats = free_ports(2)
    flags = [f"--http-bind=127.0.0.1:{http}", f"--nats-bind=127.0.0.1:{nats}"]
    forkserver.launch("unibus-membershipd", flags, tmp_path, {}, [forkserver.DEVNULL] * 3)
    command_pids.append(CliUser(tmp_path, program="sleep").start("600").pid)
    unclosed = socket.socket()
    assert False

def test_is_not_affected():
    gc.collect()
    assert not os.path.exists(f"/proc/{command_pids[0]}")
"""

pytestmark = pytest.mark.deadlines("long")


def test_leaks_fail_no_other_test_and_do_not_hang_the_run(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    pytester.makepyfile(LEAKING_TESTS)

    result = pytester.runpytest_subprocess(
        "-p",
        "tests.support.ownership",
        "-Werror::ResourceWarning",
        "-Werror::pytest.PytestUnraisableExceptionWarning",
        timeout=90,
    )

    result.assert_outcomes(failed=1, passed=1)
    assert all_exited(pytester.path)


def test_bare_pytest_selects_the_quick_suite(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)

    listing = str(pytester.runpytest_subprocess("--collect-only", "-q").stdout)

    assert "tests/stories/test_demo.py::" in listing
    assert "tests/attacks/test_replayed_frames.py::" in listing
    assert listing.count("tests/project/") == listing.count("tests/project/source/") > 0
    assert "tests/integration/" not in listing
    assert "tests/system/" not in listing


@pytest.mark.parametrize(
    ("marks", "path"),
    [
        ("system and not long", "tests/project/test_harness.py"),
        ("long", "tests/system/chaos"),
    ],
)
def test_folder_or_mark_chooses_the_suite(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, marks: str, path: str
) -> None:
    monkeypatch.chdir(ROOT)

    result = pytester.runpytest_subprocess("--collect-only", "-q", "-m", marks, path)

    assert result.ret == pytest.ExitCode.OK
    assert "deselected" not in str(result.stdout)


def test_named_test_is_selected_whatever_its_marks(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)

    result = pytester.runpytest_subprocess("--collect-only", "-q", "tests/system/chaos/test_idle.py")

    assert result.ret == pytest.ExitCode.OK
    assert "deselected" not in str(result.stdout)
