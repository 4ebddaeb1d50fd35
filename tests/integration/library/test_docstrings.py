"""Runs the examples in the library's docstrings, exactly as they are written."""

import ast
import asyncio
import inspect
import sys
from contextlib import aclosing
from pathlib import Path
from textwrap import dedent

import pytest
from scripts import public_api

import unibus.sync
from tests.support.clients import TIMEOUT
from tests.support.polling import eventually
from unibus._util.tasks import cancel_tasks
from unibus.testing import TemporaryBus


def read_example(documented: object) -> str:
    """Return the example in a docstring, after checking that the library reference shows the same code."""
    [block] = public_api.EXAMPLE.findall(inspect.getdoc(documented) or "")
    example = dedent(block)
    assert f"```python\n{example}```" in public_api.REFERENCE.read_text("utf-8")
    return example


async def run_example(documented: object, **variables: object) -> None:
    code = compile(read_example(documented), "example", "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    await eval(code, {"unibus": unibus, **variables})  # noqa: S307 - our own docstring


def run_blocking_example(documented: object, **variables: object) -> None:
    exec(read_example(documented), {"unibus": unibus, **variables})  # noqa: S102 - our own docstring


async def test_examples_work(
    bus: TemporaryBus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    unibus.profiles.save_profile(bus.profile("alice"))

    async with asyncio.timeout(4 * TIMEOUT), unibus.connect() as alice:
        await check_sending_and_reading(await alice.room("ops"), bus.room, capsys)
        await check_spools(await alice.create_room("fleet"))
        await check_queue(await alice.create_room("jobs"))
        async with unibus.connect(profile=bus.profile("bob")) as bob:
            await check_bot(await bob.room("ops"))


async def check_sending_and_reading(
    room: unibus.Room, blocking_room: unibus.sync.Room, capsys: pytest.CaptureFixture[str]
) -> None:
    await run_example(unibus.connect)
    await run_example(unibus.Room.send, room=room)
    await asyncio.to_thread(run_blocking_example, unibus.sync.connect)

    messages = await room.history()
    morning, text, report, alert, evening = messages
    assert (morning.text, text.text, evening.text) == ("good morning", "backup done", "good evening")
    assert report.json() == {"free_gb": 61}
    assert alert.alert is not None
    assert (alert.text, alert.alert.title, alert.alert.priority) == ("Disk is full", "db-1", 5)

    expected = [f"alice {message.text}" for message in messages]
    await asyncio.to_thread(run_blocking_example, unibus.sync.Room.messages, room=blocking_room)
    assert capsys.readouterr().out.splitlines() == expected

    printed: list[str] = []

    def has_printed_all() -> bool:
        printed.extend(capsys.readouterr().out.splitlines())
        return printed == expected

    reader = asyncio.create_task(run_example(unibus.Room.messages, room=room))
    try:
        await eventually(has_printed_all, lambda: (printed, reader))
    finally:
        await cancel_tasks(reader)


async def check_spools(fleet: unibus.Room) -> None:
    await run_example(unibus.spool)
    await asyncio.to_thread(run_blocking_example, unibus.sync.spool)
    assert [report.json() for report in await fleet.history()] == [{"free_gb": 61}, {"free_gb": 58}]


async def check_queue(jobs: unibus.Room) -> None:
    worker = asyncio.create_task(run_example(unibus.Room.queue, room=jobs))
    try:
        reply = await jobs.queue("upper").submit("hello", timeout=TIMEOUT)
    finally:
        await cancel_tasks(worker)
    assert reply is not None
    assert reply.text == "HELLO"


async def check_bot(room: unibus.Room) -> None:
    """Run the bot in its own process, because `Bot.run` starts an event loop and returns only after a signal."""
    program = "import unibus\n" + read_example(unibus.Bot)
    bot = await asyncio.create_subprocess_exec(sys.executable, "-c", program, stderr=asyncio.subprocess.PIPE)
    try:
        assert bot.stderr is not None
        assert b"running as alice in ops" in await bot.stderr.readline()
        assert b"no saved position in ops: skipping what was sent before" in await bot.stderr.readline()
        command = await room.send("/echo hello")
        async with aclosing(room.messages(command)) as messages:
            reply = await anext(messages)
    finally:
        if bot.returncode is None:
            bot.terminate()
        await bot.communicate()
    assert (reply.handle, reply.text, reply.reply_to) == ("alice", "hello", command.id)
    assert bot.returncode == 0
