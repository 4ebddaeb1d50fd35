"""Every main loop treats a handler's child processes, and a deploy that replaces its directory, alike."""

import os
import shutil
import signal
import subprocess
import sys

import pytest

from tests.support.cli import UNIBUS
from tests.support.polling import wait_until

pytestmark = pytest.mark.changes_bus

TIMEOUT = 60
HANDLERS = """
import asyncio, hashlib, multiprocessing, subprocess, sys, time
from concurrent.futures import ProcessPoolExecutor
import unibus, unibus.sync

ROOM = sys.argv[1]

def handle(job):
    if job.text == "script":
        return subprocess.check_output("./job.sh", text=True).strip()
    if job.text == "terminate":
        context = multiprocessing.get_context("fork")
        started = context.Event()
        # No signal handler in Python can run during this long call.
        child = context.Process(target=lambda: (started.set(), hashlib.pbkdf2_hmac("sha256", b"", b"", 10**9)))
        child.start()
        started.wait()
        child.terminate()
        child.join(20)
        status = child.exitcode
        child.kill()
        return str(status)
    with ProcessPoolExecutor(1, multiprocessing.get_context(job.text)) as pool:
        return pool.submit(str.upper, job.text).result()

bot = unibus.Bot(rooms=[ROOM])

@bot.on_message
async def on_message(message):
    await message.reply(await asyncio.to_thread(handle, message))
"""
MAIN_LOOPS = {
    "run_worker": 'unibus.run_worker(ROOM, "q", handle, attempts=1)',
    "Queue.work": 'unibus.sync.connect().room(ROOM).queue("q").work(handle, attempts=1)',
    "Bot.run": "bot.run()",
    "Bot.serve": "asyncio.run(bot.serve(on_ready=lambda: print('running as a bot', file=sys.stderr)))",
}


@pytest.fixture
def start(bus, room, handle, tmp_path):
    processes = []

    def start(main_loop, directory=tmp_path):
        """Start a program that has no guard for `__main__`."""
        command = [UNIBUS, "work", room.name, "--queue=q", "--attempts=1", "--", "./job.sh"]
        if main_loop in MAIN_LOOPS:
            program = tmp_path / "program.py"
            program.write_text(HANDLERS + MAIN_LOOPS[main_loop])
            command = [sys.executable, program, room.name]
        variables = {"UNIBUS_URL": bus.url, "UNIBUS_IDENTITY": str(bus.profile(handle).identity), "PWD": str(directory)}
        log = tmp_path / "log"
        with log.open("w") as stderr:
            environment = os.environ | variables
            processes.append(subprocess.Popen(command, cwd=directory, env=environment, stderr=stderr, process_group=0))
        if main_loop.startswith("Bot"):  # a bot skips what was sent before its first run
            wait_until(lambda: "running as" in log.read_text(), log.read_text)

    yield start
    for process in processes:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def ask(room, text):
    """Send a message, and return the text of its reply."""
    sent = room.send(text)
    return next(message.text for message in room.messages(sent, timeout=TIMEOUT) if message.reply_to == sent.id)


@pytest.mark.parametrize("main_loop", MAIN_LOOPS)
def test_process_pool_starts_no_second_main_loop(room, start, main_loop):
    start(main_loop)
    assert [ask(room, method) for method in ("spawn", "forkserver")] == ["SPAWN", "FORKSERVER"]


def test_bot_survives_the_termination_of_a_forked_child(room, start):
    start("Bot.run")
    assert [int(ask(room, "terminate")) for _ in range(2)] == [-signal.SIGTERM] * 2


def write_release(directory, name):
    directory.mkdir()
    script = directory / "job.sh"
    script.write_text(f"#!/bin/sh\necho {name}\n")
    script.chmod(0o755)


@pytest.mark.parametrize("main_loop", ["unibus work", "run_worker", "Bot.run"])
def test_handlers_follow_a_deploy(room, start, tmp_path, main_loop):
    current = tmp_path / "current"
    write_release(tmp_path / "first", "first")
    current.symlink_to("first")
    start(main_loop, current)
    assert ask(room, "script") == "first"

    write_release(tmp_path / "second", "second")
    current.unlink()
    current.symlink_to("second")
    assert ask(room, "script") == "second"

    shutil.rmtree(tmp_path / "second")
    write_release(tmp_path / "second", "third")
    assert ask(room, "script") == "third"


def test_reader_keeps_saving_a_relative_state_file_after_a_deploy(bus, room, handle, tmp_path):
    directory = tmp_path / "app"
    directory.mkdir()
    state = directory / "reader.state"
    settings = [f"--url={bus.url}", f"--identity={bus.profile(handle).identity}", f"--state={state.name}"]
    with (tmp_path / "output").open("w") as output:
        reader = subprocess.Popen([UNIBUS, *settings, "tail", room.name, "--since=start"], cwd=directory, stdout=output)
    try:
        room.send("before")
        wait_until(lambda: "before" in (tmp_path / "output").read_text(), "the first message")
        directory.rename(tmp_path / "old")
        directory.mkdir()
        room.add("bob")
        room.send("after")
        wait_until(state.exists, "the state file")
    finally:
        reader.kill()
        reader.wait()
