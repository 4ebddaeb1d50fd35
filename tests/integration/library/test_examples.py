"""Runs the programs in examples/ and in the documentation, in this process where possible."""

import asyncio
import re
import runpy
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from examples import password, test_echo, thermometer

import unibus.sync
from tests.support.cli import UNIBUS
from tests.support.paths import ROOT
from unibus._util.tasks import cancel_tasks
from unibus.errors import NoRespondersError, RequestDeclinedError
from unibus.testing import TemporaryBus

EXAMPLES = ROOT / "examples"
OUTPUT = {
    "hello.py": "alice good morning\n",
    "readings.py": "all stored\n",
    "people.py": "dan is a reader\n",
    "files.py": "report.txt 11 alice\nall is well\n",
    "pipeline.py": "3 words in: to be continued\n2 words in: good morning\n",
    "ask.py": "the thermometer is off\n" * 2,
}


@pytest.fixture(autouse=True)
def alice_profile(bus: TemporaryBus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    unibus.profiles.save_profile(bus.profile("alice"))


def test_every_example_is_tested() -> None:
    assert {path.name for path in EXAMPLES.glob("*.py")} == {
        *OUTPUT,
        "approval.py",
        "echo.py",
        "password.py",
        "shop.py",  # in tests/system/recipes/test_fastapi_example.py
        "test_echo.py",
        "test_shop.py",  # likewise
        "thermometer.py",
        "unibus_tasks.py",  # in tests/system/recipes/test_django_tasks.py
    }


@pytest.mark.parametrize("name", OUTPUT)
@pytest.mark.changes_bus
def test_script_runs_twice(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    for _ in range(2):
        runpy.run_path(str(EXAMPLES / name))
        assert capsys.readouterr().out.endswith(OUTPUT[name])


def test_thermometer(bus: TemporaryBus, capsys: pytest.CaptureFixture[str]) -> None:
    with bus.run_bot(thermometer.bot):
        runpy.run_path(str(EXAMPLES / "ask.py"))
    assert capsys.readouterr().out == "temperature 21.5\nbob declined the request: unknown sensor\n"


@pytest.mark.changes_bus
async def test_password_goes_to_one_person_once(
    bus: TemporaryBus, handle: str, capsys: pytest.CaptureFixture[str]
) -> None:
    await asyncio.to_thread(bus.room.add, handle)
    async with unibus.connect(profile=bus.profile("bob")) as bob, unibus.connect(profile=bus.profile(handle)) as eve:
        room, other = await bob.room("ops"), await eve.room("ops")
        stored = await room.history(1)
        sender = asyncio.create_task(password.send(room, "alice", "correct horse"))
        await asyncio.sleep(0)  # starts the iterator
        await room.listen()
        with pytest.raises(RequestDeclinedError, match="not for you"):
            await password.receive(other, "bob")
        await password.main("receive", "bob")
        await sender
        assert capsys.readouterr().out == "correct horse\n"
        with pytest.raises((RequestDeclinedError, NoRespondersError)):
            await password.main("receive", "bob")
        assert await room.history(1) == stored


@pytest.mark.parametrize(("answer", "output"), [("Approve.", "restarting db-1\n"), ("deny", "not approved: refused\n")])
def test_approval(bus: TemporaryBus, capsys: pytest.CaptureFixture[str], answer: str, output: str) -> None:
    unibus.profiles.save_profile(bus.profile("bob"))
    unibus.profiles.use_profile("bob")
    with unibus.sync.connect(profile=bus.profile("alice")) as alice, ThreadPoolExecutor() as threads:
        room = alice.room("ops")
        questions = room.messages(room.send("marker"), timeout=30)
        agent = threads.submit(runpy.run_path, str(EXAMPLES / "approval.py"))
        next(questions).reply(answer)
        agent.result()
    assert capsys.readouterr().out == output


async def test_scheduled_job() -> None:
    async def report(job: unibus.Message) -> str:
        return f"{job.text} report"

    (line,) = re.findall(r"^ExecStart=\S+/unibus (.*)", (EXAMPLES / "nightly-report.service").read_text(), re.MULTILINE)
    async with unibus.connect() as client:
        worker = asyncio.create_task((await client.create_room("jobs")).queue("reports").work(report))
        try:
            output = await asyncio.to_thread(lambda: subprocess.check_output([UNIBUS, *shlex.split(line)], text=True))
            assert output == "nightly report\n"
        finally:
            await cancel_tasks(worker)


def test_echo_bot(bus: TemporaryBus) -> None:
    test_echo.test_echo(bus)


@pytest.mark.slow
def test_pytest_plugin() -> None:
    subprocess.run([sys.executable, "-m", "pytest", EXAMPLES / "test_echo.py"], check=True)
