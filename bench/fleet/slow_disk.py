"""Run a program and its children as if a directory were on an SD card. Needs Linux 5.19, and no privileges.

Run as `python slow_disk.py DIRECTORY PROGRAM ARGUMENT...`. A seccomp filter holds up system calls until a helper
process lets them continue; see seccomp_unotify(2).

- Each sync takes 20 ms longer. So does opening a file with O_SYNC, which nats-server does for a single write.
- Reads of files in DIRECTORY share 40 MB/s, as if there were no page cache. Reads of up to 64 KiB are neither delayed
  nor counted, which keeps sockets at full speed. nats-server reads a block in one call.
- Writes are not delayed, and a sync does not wait for reads or for other syncs.

strace cannot make a delay depend on a call's size or flags, and a blkio throttle does not see cached reads.
"""

import contextlib
import ctypes
import fcntl
import heapq
import os
import platform
import select
import signal
import struct
import sys
import time
from pathlib import Path
from typing import NamedTuple

SYNC_SECONDS = 0.02
READ_BYTES_PER_SECOND = 40e6
_MAX_FREE_READ = 65_536  # nats-server's largest read from a socket
_UVLOOP_READ = 256_000  # the size of each of the daemon's reads from a socket
_USAGE_FILE = "slow-disk-usage"
_USAGE = struct.Struct("QQ")

_SECCOMP, _FSYNC, _FDATASYNC, _OPENAT, _READ = {
    "x86_64": (317, 74, 75, 257, 0),
    "aarch64": (277, 82, 83, 56, 63),
}[platform.machine()]
_PIDFD_OPEN = 434  # conda's builds of Python lack os.pidfd_open
_SET_NO_NEW_PRIVILEGES = 38  # prctl(2)
_SET_FILTER, _NEW_LISTENER, _WAIT_KILLABLE = 1, 8, 32  # seccomp(2)
_LOAD, _EQUAL, _GREATER, _HAS_BITS, _RETURN = 0x20, 0x15, 0x25, 0x45, 0x06  # BPF opcodes
_CALL_NUMBER, _THIRD_ARGUMENT = 0, 32  # offsets in struct seccomp_data
_ALLOW, _NOTIFY = 0x7FFF0000, 0x7FC00000
_RECEIVE, _RESPOND, _CONTINUE = 0xC0502100, 0xC0182101, 1
_NOTIFICATION = struct.Struct("QI4xi12xQ8xQ24x")  # id, thread, system call, first and third argument


class DiskUsage(NamedTuple):
    syncs: int = 0
    bytes_read: int = 0


def command_prefix(directory: Path) -> list[str]:
    """Return the arguments to put before a command. The command keeps the process id."""
    return [sys.executable, "-I", "-S", __file__, str(directory)]


def read_usage(directory: Path) -> DiskUsage:
    """Return the totals of the programs that have run on `directory`, one after the other."""
    path = directory / _USAGE_FILE
    data = path.read_bytes() if path.exists() else b""
    return DiskUsage(*_USAGE.unpack(data)) if data else DiskUsage()


def _install_filter() -> int:
    """Return the file descriptor that reports the held system calls."""
    instructions = [  # opcode, instructions to skip if true and if false, operand
        (_LOAD, 0, 0, _CALL_NUMBER),
        (_EQUAL, 8, 0, _FSYNC),
        (_EQUAL, 7, 0, _FDATASYNC),
        (_EQUAL, 0, 2, _OPENAT),
        (_LOAD, 0, 0, _THIRD_ARGUMENT),
        (_HAS_BITS, 4, 5, os.O_SYNC),
        (_EQUAL, 0, 4, _READ),
        (_LOAD, 0, 0, _THIRD_ARGUMENT),
        (_EQUAL, 2, 0, _UVLOOP_READ),
        (_GREATER, 0, 1, _MAX_FREE_READ),
        (_RETURN, 0, 0, _NOTIFY),
        (_RETURN, 0, 0, _ALLOW),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(_SET_NO_NEW_PRIVILEGES, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    listener: int = libc.syscall(_SECCOMP, _SET_FILTER, _NEW_LISTENER | _WAIT_KILLABLE, program)
    if listener < 0:
        raise OSError(ctypes.get_errno(), "cannot install the seccomp filter")
    return listener


def _remaining_bytes(directory: Path, thread: int, descriptor: int) -> int:
    """Return the bytes after a descriptor's position, or 0 unless its file is in `directory`."""
    link = Path(f"/proc/{thread}/fd/{descriptor}")
    if not link.readlink().is_relative_to(directory):
        return 0
    # A large read by the helper would wait for the helper.
    with Path(f"/proc/{thread}/fdinfo/{descriptor}").open("rb", buffering=0) as info:
        position = int(info.read(64).split()[1])
    return max(0, link.stat().st_size - position)


def _delay_calls(directory: Path, usage: DiskUsage, listener: int, program: int) -> None:
    """Let each held call continue when it is due, until the process with the pidfd `program` exits."""
    syncs, bytes_read = usage
    usage_file = os.open(directory / _USAGE_FILE, os.O_WRONLY | os.O_CREAT, 0o600)
    held: list[tuple[float, int]] = []  # a heap of due times and notification ids
    reads_end = 0.0
    while True:
        timeout = max(0, held[0][0] - time.monotonic()) if held else None
        ready, _, _ = select.select([listener, program], [], [], timeout)
        if program in ready:
            return
        now = time.monotonic()
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the caller was interrupted or killed
            while held and held[0][0] <= now:
                _, call_id = heapq.heappop(held)
                fcntl.ioctl(listener, _RESPOND, struct.pack("QqiI", call_id, 0, 0, _CONTINUE))
            if not ready:
                continue
            notification = fcntl.ioctl(listener, _RECEIVE, bytes(_NOTIFICATION.size))
            call_id, thread, number, descriptor, count = _NOTIFICATION.unpack(notification)
            due = now
            if number != _READ:
                syncs += 1
                due += SYNC_SECONDS
            elif size := min(count, _remaining_bytes(directory, thread, descriptor)):
                bytes_read += size
                reads_end = max(now, reads_end) + size / READ_BYTES_PER_SECOND
                due = reads_end
            heapq.heappush(held, (due, call_id))
            os.pwrite(usage_file, _USAGE.pack(syncs, bytes_read), 0)


def main(directory: Path, command: list[str]) -> None:
    usage = read_usage(directory)
    program = ctypes.CDLL(None).syscall(_PIDFD_OPEN, os.getpid(), 0)
    listener = _install_filter()
    if os.fork():
        os.execv(command[0], command)  # noqa: S606 - the launcher's purpose
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the program still syncs while it shuts down
    _delay_calls(directory, usage, listener, program)


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), sys.argv[2:])
