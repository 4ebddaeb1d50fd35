"""Runs the command of one job, for `unibus work`."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
import time
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import IO, cast

from unibus._errors import describe_os_error
from unibus._util.platforms import WINDOWS
from unibus.cli.output import print_note, sanitize
from unibus.crypto.encoding import load_json
from unibus.errors import InvalidInputError, JobError, NotFoundError
from unibus.model.blobs import windows_file_name
lazy from unibus import Room
lazy from unibus.client._queues.job import report_progress
lazy from unibus.queues import JobMessage

MAX_OUTPUT_BYTES = 1_000_000
PROGRESS_PREFIX = "unibus-progress:"
KILL_DELAY = 5.0  # seconds between SIGTERM and SIGKILL
_DRAIN_TIMEOUT = 1.0  # seconds to wait for more output after the command has ended
_POLL_INTERVAL = 0.05  # seconds
_MAX_LINE_BYTES = 64 * 1024
# Reads a process group's id when a job starts, and an empty line when the job ends.
_KILL_SCRIPT = 'while read -r group; do read -r _ || kill -s KILL -- "-$group"; done'
_MAX_IDLE_WATCHDOGS = 16
_REMOVE_SCRIPT = 'read -r _; rm -rf -- "$1"'
_CREATE_SUSPENDED = 0x4  # these three constants are Windows's
_CREATE_NEW_PROCESS_GROUP = 0x200
_PROCESS_ALL_ACCESS = 0x1F_FFFF


def is_inside_job(message_id: str) -> bool:
    """Return whether a worker has started this process for the job with the id `message_id`."""
    return os.environ.get("UNIBUS_JOB_ID") == message_id


class Watchdogs:
    """Shells that kill the running commands if this worker dies, because another worker will run their jobs.

    Each shell guards one command at a time. Starting a shell costs as much as a short job, so shells are reused.
    """

    def __init__(self) -> None:
        self._idle: list[subprocess.Popen[bytes]] = []

    @contextmanager
    def guard(self, group: int) -> Iterator[None]:
        """Kill a process group if this process dies in the block."""
        shell = self._take_shell()
        pipe = cast("IO[bytes]", shell.stdin)
        pipe.write(b"%d\n" % group)
        try:
            yield
        finally:
            with suppress(BrokenPipeError):  # somebody has killed the shell
                pipe.write(b"\n")
            if len(self._idle) < _MAX_IDLE_WATCHDOGS:
                self._idle.append(shell)
            else:
                shell.communicate()

    def _take_shell(self) -> subprocess.Popen[bytes]:
        while self._idle:
            shell = self._idle.pop()
            if shell.poll() is None:
                return shell
            shell.communicate()
        command = "/bin/sh", "-c", _KILL_SCRIPT, "watchdog"
        return subprocess.Popen(command, bufsize=0, stdin=PIPE, stdout=DEVNULL, stderr=DEVNULL, start_new_session=True)  # noqa: S603 - a fixed command

    def close(self) -> None:
        """End the idle shells."""
        while self._idle:
            self._idle.pop().communicate()


async def run_job(
    arguments: tuple[str, ...], watchdogs: Watchdogs, room: Room, message: JobMessage, *, final_status: int | None
) -> bytes | None:
    """Run the command with a message as its input, and return its output. After `final_status`, there is no retry.

    Raises:
        JobError: The attachment is gone, or the command could not be started, failed, or printed too much.
    """
    environment = {
        name: value for name, value in os.environ.items() if name not in {"UNIBUS_JOB_FILE", "NOTIFY_SOCKET"}
    }
    environment |= {
        "UNIBUS_JOB_ID": message.id,
        "UNIBUS_JOB_SENDER": message.handle,
        "UNIBUS_JOB_ATTEMPT": str(message.attempt),
        "UNIBUS_JOB_LOOKUP_ID": message.job_id,
    }
    if (attachment := message.attachment) is None:
        return await _Command(message, watchdogs, final_status).run(arguments, environment)
    with TemporaryDirectory(prefix="unibus-job-", ignore_cleanup_errors=True) as directory:
        async with _remove_afterwards(directory):
            path = Path(directory, windows_file_name(attachment.name) if WINDOWS else attachment.name)
            try:
                await room.get_blob(attachment.id, path)
            except NotFoundError as error:
                raise JobError(f"the attachment {attachment.name!r} was deleted or has expired", retry=False) from error
            return await _Command(message, watchdogs, final_status).run(
                arguments, environment | {"UNIBUS_JOB_FILE": str(path)}
            )


class _Command(asyncio.SubprocessProtocol):
    """One run of a job's command.

    Unlike `asyncio.subprocess.Process`, a run can end while a background process still holds the command's pipes.
    """

    def __init__(self, message: JobMessage, watchdogs: Watchdogs, final_status: int | None) -> None:
        self._message = message
        self._final_status = final_status
        self._watchdogs = watchdogs
        self._output = bytearray()
        self._partial_line = b""
        self._last_error = ""
        self._ended = asyncio.Event()
        self._closed = asyncio.Event()
        self._reader: asyncio.Task[None] | None = None

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        if fd != 1:
            text = self._partial_line + data.replace(b"\r", b"\n")  # a meter ends its lines with a carriage return
            *lines, rest = text.split(b"\n")
            self._partial_line = rest[:_MAX_LINE_BYTES]
            for line in filter(bytes.strip, lines):
                self._on_error_line(line.decode(errors="replace").rstrip())
        elif len(self._output) <= MAX_OUTPUT_BYTES:
            self._output += data
        if len(self._output) > MAX_OUTPUT_BYTES:
            self._ended.set()

    def _on_error_line(self, line: str) -> None:
        if not line.startswith(PROGRESS_PREFIX):
            self._last_error = line
            self._note(sanitize(line))
            return
        text = line.removeprefix(PROGRESS_PREFIX).strip()
        try:
            report_progress(self._message, load_json(text))
        except InvalidInputError:
            report_progress(self._message, text)

    def process_exited(self) -> None:
        self._ended.set()

    def connection_lost(self, _error: Exception | None) -> None:
        self._closed.set()

    def _note(self, text: str) -> None:
        print_note(f"job {self._message.job_id}: {text}")

    async def run(self, arguments: tuple[str, ...], environment: dict[str, str]) -> bytes | None:
        program = arguments[0]
        flags = 0
        if WINDOWS:
            program = shutil.which(program) or program  # Windows itself would add only .exe to the name
            flags = _CREATE_SUSPENDED | _CREATE_NEW_PROCESS_GROUP
        try:
            # In its own group, the command does not get the terminal's Ctrl-C, and can be killed with its children.
            process, _ = await asyncio.get_running_loop().subprocess_exec(
                lambda: self, program, *arguments[1:], env=environment, start_new_session=True, creationflags=flags
            )
        except OSError as error:
            raise JobError(f"cannot run {arguments[0]}: {describe_os_error(error)}") from error
        self._reader = asyncio.create_task(self._keep_reading(process))
        stdin = cast("asyncio.WriteTransport", process.get_pipe_transport(0))
        stdin.write(self._message.data)
        stdin.close()
        with ExitStack() as stack:
            try:
                if sys.platform == "win32":
                    stack.enter_context(_windows_job_object(process.get_pid()))
                else:
                    stack.enter_context(self._watchdogs.guard(process.get_pid()))
                output = await self._wait_for_output()
            except BaseException:
                await self._terminate(process)
                raise
        if status := process.get_returncode():
            cause = f"exit status {status}" if status > 0 else f"killed by signal {-status}"
            raise JobError(
                f"{cause}: {self._last_error}" if self._last_error else cause, retry=status != self._final_status
            )
        newline = "\r\n" if WINDOWS and output.endswith(b"\r\n") else "\n"
        with suppress(UnicodeDecodeError):  # binary output stays as it is
            output = output.decode().removesuffix(newline).encode()
        return output or None

    async def _keep_reading(self, process: asyncio.SubprocessTransport) -> None:
        """Keep the pipes open after the job. Otherwise a process that the job left running would get SIGPIPE."""
        try:
            await self._closed.wait()
        finally:
            process.close()

    async def _wait_for_output(self) -> bytes:
        await self._ended.wait()
        with suppress(TimeoutError):
            async with asyncio.timeout(_DRAIN_TIMEOUT if len(self._output) <= MAX_OUTPUT_BYTES else 0):
                await self._closed.wait()
        self.pipe_data_received(2, b"\n")  # the last line may be incomplete
        if len(self._output) > MAX_OUTPUT_BYTES:
            advice = "pipe it into unibus blob put ROOM - --name NAME"
            raise JobError(f"the output exceeds {MAX_OUTPUT_BYTES:,} bytes; {advice}", retry=False)
        if not self._closed.is_set():
            self._note("the command has ended, and left a process running in the background")
        return bytes(self._output)

    async def _terminate(self, process: asyncio.SubprocessTransport) -> None:
        if sys.platform == "win32":
            process.close()
            return
        self._note("sending SIGTERM")
        deadline = time.monotonic() + KILL_DELAY
        with suppress(ProcessLookupError, PermissionError):  # macOS raises PermissionError if the group has exited
            os.killpg(process.get_pid(), signal.SIGTERM)
            while time.monotonic() < deadline:
                with suppress(asyncio.CancelledError):  # the worker repeats its cancellation
                    await asyncio.sleep(_POLL_INTERVAL)
                os.killpg(process.get_pid(), 0)
            os.killpg(process.get_pid(), signal.SIGKILL)
            self._note(f"still running after {KILL_DELAY:g} s: sent SIGKILL")
            await self._ended.wait()


if sys.platform == "win32":
    import ctypes

    @contextmanager
    def _windows_job_object(pid: int) -> Iterator[None]:
        """Resume a new process, and kill it with all its descendants if the block raises an exception.

        The process must have been created suspended, so that it starts no child before it belongs to the job object.
        """
        kernel = ctypes.WinDLL("kernel32", use_last_error=True)
        with ExitStack() as stack:
            job = kernel.CreateJobObjectW(None, None)
            stack.callback(kernel.CloseHandle, job)
            process = kernel.OpenProcess(_PROCESS_ALL_ACCESS, 0, pid)
            stack.callback(kernel.CloseHandle, process)
            if not kernel.AssignProcessToJobObject(job, process):
                reason = ctypes.FormatError(ctypes.get_last_error())
                raise JobError(f"cannot put the command into a job object: {reason}")
            ctypes.WinDLL("ntdll").NtResumeProcess(process)
            try:
                yield
            except BaseException:
                kernel.TerminateJobObject(job, 1)
                raise


@asynccontextmanager
async def _remove_afterwards(directory: str) -> AsyncIterator[None]:
    """Remove a directory when the block ends, or if the worker dies in the block."""
    if sys.platform == "win32":
        yield
        return
    watchdog = await asyncio.create_subprocess_exec(
        "/bin/sh", "-c", _REMOVE_SCRIPT, "watchdog", directory, stdin=PIPE, stderr=DEVNULL, start_new_session=True
    )
    try:
        yield
    finally:
        await watchdog.communicate(b"\n")
