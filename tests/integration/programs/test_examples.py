"""Runs the programs in examples/ and in the documentation, in this process where possible."""

import re
import runpy
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from examples import test_echo, thermometer

import unibus.sync
from tests.support.paths import ROOT
from unibus.testing import TemporaryBus

EXAMPLES = ROOT / "examples"
OUTPUT = {
    "hello.py": "alice good morning\n",
    "readings.py": "all stored\n",
    "people.py": "dan is a reader\n",
    "files.py": "report.txt 11 alice\nall is well\n",
    "ask.py": "the thermometer is off\n" * 2,
}


@pytest.fixture(autouse=True)
def alice_profile(bus: TemporaryBus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    unibus.save_profile(bus.profile("alice"))


def python_blocks(document: str) -> list[str]:
    return re.findall(r"^```python\n(.*?)^```", (ROOT / document).read_text(), re.MULTILINE | re.DOTALL)


def test_every_example_is_tested() -> None:
    assert {path.name for path in EXAMPLES.glob("*.py")} == {*OUTPUT, "echo.py", "test_echo.py", "thermometer.py"}


@pytest.mark.parametrize("name", OUTPUT)
def test_script_runs_twice(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    for _ in range(2):
        runpy.run_path(str(EXAMPLES / name))
        assert capsys.readouterr().out.endswith(OUTPUT[name])


def test_thermometer(bus: TemporaryBus, capsys: pytest.CaptureFixture[str]) -> None:
    with bus.run_bot(thermometer.bot):
        runpy.run_path(str(EXAMPLES / "ask.py"))
    assert capsys.readouterr().out == "temperature 21.5\nbob declined the request: unknown sensor\n"


def test_echo_bot(bus: TemporaryBus) -> None:
    test_echo.test_echo(bus)


@pytest.mark.slow
def test_pytest_plugin() -> None:
    subprocess.run([sys.executable, "-m", "pytest", EXAMPLES / "test_echo.py"], check=True)


def test_readme_bot_replies_and_stops_on_sigterm(bus: TemporaryBus, room: unibus.sync.Room, handle: str) -> None:
    (program,) = python_blocks("README.md")
    assert program in python_blocks("docs/getting-started.md")
    assert len(program.splitlines()) <= 10
    unibus.save_profile(replace(bus.profile(handle), name="echo"))
    with subprocess.Popen([sys.executable, "-c", program], stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stderr is not None
            assert any(f"running as {handle}" in line for line in process.stderr)
            assert next(room.messages(room.send("/echo hi"), timeout=60)).text == "hi"
            process.terminate()
            assert "Traceback" not in process.stderr.read()
            assert process.wait() == 0
        finally:
            process.kill()
