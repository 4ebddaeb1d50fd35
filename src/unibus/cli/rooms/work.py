"""`unibus work`: run a command for each job of a queue."""

import asyncio
import os
import shutil
import signal
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

import click

import unibus
from unibus._errors import describe_os_error
from unibus._facade import windows_file_name
from unibus._util.platforms import WINDOWS
from unibus._util.tasks import cancel_tasks
from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples, print_note, sanitize
from unibus.cli.rooms.queue import queue_options
from unibus.cli.rooms.tail import parse_since
from unibus.errors import InvalidInputError, JobError, NotFoundError

if TYPE_CHECKING:
    from unibus import Message, Room

MAX_OUTPUT_BYTES = 1_000_000
SHUTDOWN_TIMEOUT = 8.0  # seconds; Docker sends SIGKILL after ten
_READ_BYTES = 64 * 1024
_KILL_SCRIPT = 'read -r _ || kill -s KILL -- "-$1"'  # another worker will run the job
_REMOVE_SCRIPT = 'read -r _; rm -rf -- "$1"'


@click.command(
    "work",
    epilog=examples(
        "unibus work jobs --queue upper -- tr a-z A-Z",
        "unibus work builds --queue ci --concurrency 4 --allow alice -- ./build.sh",
        """unibus work photos --queue sizes -- sh -c 'wc -c < "$UNIBUS_JOB_FILE"'""",
    ),
)
@click.argument("room")
@click.argument("arguments", nargs=-1, required=True, metavar="-- COMMAND...")
@queue_options
@click.option("--concurrency", type=click.IntRange(1, 1000), default=1, show_default=True, help="Jobs to run at once.")
@click.option("--attempts", type=click.IntRange(min=1), default=5, show_default=True, help="Attempts per job.")
@click.option(
    "--backoff",
    type=click.FloatRange(0, 86_400),
    default=1.0,
    show_default=True,
    help="Seconds before the second attempt. The delay then doubles.",
)
@click.option(
    "--lease",
    type=click.FloatRange(1, 86_400),
    default=30.0,
    show_default=True,
    help="Seconds until another worker takes over if this one dies.",
)
@click.option("--timeout", type=click.FloatRange(min=0, min_open=True), help="Seconds until COMMAND is killed.")
@click.option(
    "--since",
    help="Where a new queue begins, as for `unibus tail`. Defaults to start if no job is more than an hour old.",
)
@click.option(
    "--allow", multiple=True, metavar="HANDLE", help="Run only the jobs of this user, or of role:owner. Repeatable."
)
@pass_cli
def command(
    cli: CliContext,
    room: str,
    arguments: tuple[str, ...],
    *,
    queue: str,
    workers: tuple[str, ...],
    concurrency: int,
    attempts: int,
    backoff: float,
    lease: float,
    timeout: float | None,
    since: str | None,
    allow: tuple[str, ...],
) -> None:
    """Run COMMAND for each message of ROOM that is not a reply, sharing them with the queue's other workers.

    COMMAND gets the message on standard input, and UNIBUS_JOB_ID and UNIBUS_JOB_SENDER in its environment. Its output,
    if any, is sent as the reply. If its exit status is not 0, the job is retried. A job can run more than once.

    If the message has an attachment, UNIBUS_JOB_FILE is the path of a copy, which is deleted when COMMAND ends.

    The worker waits while the bus is unreachable. After Ctrl-C or SIGTERM, running jobs get 8 s to finish.
    """
    if shutil.which(arguments[0]) is None:
        raise InvalidInputError(f"cannot run {arguments[0]!r}: there is no such executable")
    stop, start = asyncio.Event(), None if since is None else parse_since(since, datetime.now(UTC))
    if start == "now":  # not whenever the bus becomes reachable
        start = datetime.now(UTC)
    is_ready = False

    def on_ready() -> None:
        nonlocal is_ready
        is_ready = True
        print_note(f"working on queue {queue} in {room}")

    async def work() -> None:
        async with cli.connect(bot=True) as client:
            target = await client.room(room)
            await target.queue(queue, workers=workers).work(
                partial(run_job, arguments, target),
                concurrency=concurrency,
                attempts=attempts,
                backoff=backoff,
                lease=lease,
                handler_timeout=timeout,
                since=start,
                allow=allow or None,
                stop=stop,
                on_ready=on_ready,
            )

    async def work_until_signal() -> None:
        loop, task = asyncio.get_running_loop(), asyncio.create_task(unibus.retry_outages(work))

        def shut_down() -> None:
            loop.call_later(SHUTDOWN_TIMEOUT if is_ready and not stop.is_set() else 0, task.cancel)
            stop.set()

        with suppress(NotImplementedError):  # on Windows, Ctrl-C cancels the task
            for signum in (signal.SIGINT, signal.SIGTERM):
                loop.add_signal_handler(signum, shut_down)
        with suppress(asyncio.CancelledError):
            await task

    run(work_until_signal())


async def run_job(arguments: tuple[str, ...], room: "Room", message: "Message") -> bytes | None:
    """Run the command with a message as its input, and return its output.

    Raises:
        JobError: The attachment is gone, or the command could not be started, failed, or printed too much.
    """
    environment = {**os.environ, "UNIBUS_JOB_ID": message.id, "UNIBUS_JOB_SENDER": message.handle}
    environment.pop("UNIBUS_JOB_FILE", None)
    if (attachment := message.attachment) is None:
        return await _run_command(arguments, environment, message)
    with TemporaryDirectory(prefix="unibus-job-", ignore_cleanup_errors=True) as directory:
        async with _watchdog(_REMOVE_SCRIPT, directory):
            path = Path(directory, windows_file_name(attachment.name) if WINDOWS else attachment.name)
            try:
                await room.get_blob(attachment.id, path)
            except NotFoundError as error:
                raise JobError(f"the attachment {attachment.name!r} was deleted or has expired", retry=False) from error
            return await _run_command(arguments, environment | {"UNIBUS_JOB_FILE": str(path)}, message)


async def _run_command(arguments: tuple[str, ...], environment: dict[str, str], message: "Message") -> bytes | None:
    try:
        # In its own session, it does not get the terminal's Ctrl-C, and can be killed together with its children.
        process = await asyncio.create_subprocess_exec(
            *arguments, stdin=PIPE, stdout=PIPE, stderr=PIPE, env=environment, start_new_session=True
        )
    except OSError as error:
        raise JobError(f"cannot run {arguments[0]}: {describe_os_error(error)}") from error
    writer = asyncio.create_task(_write_input(process, message.data))
    errors = asyncio.create_task(_relay_errors(process, message))
    try:
        async with _watchdog(_KILL_SCRIPT, str(process.pid)):
            output = await _read_output(process)
            last_error, status = await errors, await process.wait()
    except BaseException:
        _kill(process)
        await cancel_tasks(writer, errors)
        await process.communicate()
        raise
    await cancel_tasks(writer)
    if status:
        cause = f"exit status {status}" if status > 0 else f"killed by signal {-status}"
        raise JobError(f"{cause}: {last_error}" if last_error else cause)
    with suppress(UnicodeDecodeError):  # binary output stays as it is
        output = output.decode().removesuffix("\n").encode()
    return output or None


@asynccontextmanager
async def _watchdog(script: str, argument: str) -> AsyncIterator[None]:
    """Run a script that outlives the worker. It gets a line after the block, or no line if the worker dies in it."""
    if sys.platform == "win32":
        yield
        return
    watchdog = await asyncio.create_subprocess_exec(
        "/bin/sh", "-c", script, "watchdog", argument, stdin=PIPE, stderr=DEVNULL, start_new_session=True
    )
    try:
        yield
    finally:
        await watchdog.communicate(b"\n")


async def _write_input(process: Process, data: bytes) -> None:
    if process.stdin is not None:
        with suppress(ConnectionError):  # the command need not read it
            process.stdin.write(data)
            process.stdin.close()
            await process.stdin.wait_closed()


async def _read_output(process: Process) -> bytes:
    output = bytearray()
    while process.stdout is not None and (chunk := await process.stdout.read(_READ_BYTES)):
        output += chunk
        if len(output) > MAX_OUTPUT_BYTES:
            raise JobError(
                f"the output exceeds {MAX_OUTPUT_BYTES:,} bytes; upload it with unibus blob put", retry=False
            )
    return bytes(output)


async def _relay_errors(process: Process, message: "Message") -> str:
    """Print the command's standard error, and return its last line."""
    last = ""
    while process.stderr is not None and not process.stderr.at_eof():
        with suppress(ValueError):  # a line of more than 64 KiB is dropped
            if line := (await process.stderr.readline()).decode(errors="replace").rstrip():
                print_note(f"job {message.position}: {sanitize(last := line)}")
    return last


def _kill(process: Process) -> None:
    with suppress(ProcessLookupError, PermissionError):  # macOS raises the latter if the group has exited
        if sys.platform == "win32":
            process.kill()
        else:
            os.killpg(process.pid, signal.SIGKILL)
