"""`unibus room retention` asks on a terminal before it deletes history, and everywhere before it endangers jobs."""

import asyncio
import os
import pty
import subprocess
from contextlib import suppress

import pytest

from tests.support.cli import COMMAND_TIMEOUT, UNIBUS, CliUser
from unibus import Retention, connect
from unibus.client.setup import retention


def test_tighter_limit_needs_a_confirmation(ada: CliUser, room: str) -> None:
    def run_on_terminal(answer: str, *options: str) -> tuple[int, str]:
        keyboard, terminal = pty.openpty()
        os.write(keyboard, f"{answer}\n".encode())
        command = [str(UNIBUS), "room", "retention", room, *options]
        status = subprocess.call(
            command, stdin=terminal, stdout=terminal, stderr=terminal, env=ada.environment, timeout=COMMAND_TIMEOUT
        )
        os.close(terminal)
        shown = b""
        with suppress(OSError):  # Linux reports the end of a terminal as an error
            while data := os.read(keyboard, 4096):
                shown += data
        os.close(keyboard)
        return status, shown.decode()

    assert run_on_terminal("n", "--age=30d")[0] == 0  # the room is empty
    ada.run_ok("send", room, "history")
    status, shown = run_on_terminal("n", "--age=1m", "--size=1m")
    assert status == 1
    assert "older than 1 minute and the oldest messages above 1" in shown
    assert run_on_terminal("n", "--age=30d")[0] == 0  # the limit is still 30 days
    assert run_on_terminal("y", "--age=20d")[0] == 0
    assert run_on_terminal("n", "--age=10d", "--yes")[0] == 0
    assert run_on_terminal("n", "--age=15d")[0] == 0
    assert run_on_terminal("n", "--age=12d")[0] == 1
    ada.run_ok("room", "retention", room, "--age=1d")


def test_a_script_needs_yes_to_endanger_a_submitted_job(ada: CliUser, room: str) -> None:
    retain = ("room", "retention", room)
    ada.run_ok("queue", "submit", room, "--queue=now", "--no-wait", "waiting")
    ada.run_ok("queue", "submit", room, "--queue=mail", "--no-wait", "--delay=1d", "tomorrow")
    ada.run_ok(*retain, "--age=3d")
    error = ada.run_error(*retain, "--age=12h")
    assert "can delete unfinished jobs (1 in queue mail)" in error
    assert "--yes" in error
    assert "(1 in queue mail, 1 in queue now)" in ada.run_error(*retain, "--size=1m")
    assert ada.run_json(*retain)[0]["retention"] == {"seconds": 3 * 86_400, "bytes": None}
    assert ada.run_json(*retain, "--age=12h", "--yes")[0]["changed"]
    assert not ada.run_json(*retain, "--age=12h")[0]["changed"]
    assert ada.run_json(*retain, "--age=13h")[0]["changed"]


async def test_only_submitted_jobs_count_unless_the_search_is_incomplete(
    ada: CliUser, room: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    limits = Retention(None, 2**20)
    async with connect(ada.environment["UNIBUS_URL"], ada.identity) as client:
        target = await client.room(room)
        stop = asyncio.Event()
        await target.queue("q").work(lambda _: asyncio.sleep(0), stop=stop, on_ready=stop.set)
        for text in ("a plain message waits", "for every queue", "of its room"):
            await target.send(text)
        assert await retention.describe_endangered_jobs(target, limits) is None
        monkeypatch.setattr(retention, "MAX_SEARCHED_FRAMES", 2)
        assert "too large to search" in await retention.describe_endangered_jobs(target, limits)
