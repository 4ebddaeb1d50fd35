"""Forks the components' first processes in advance, so that they share the memory and the CPU time of their imports.

A spare is forked while the supervisor has no threads and has read no key, and waits until it is told what to run. A
restart, or a gateway that is set up later, gets a new interpreter: the installed files may have changed by then.
"""

import asyncio
import gc
import multiprocessing
import os
import runpy
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from importlib import import_module
from multiprocessing.connection import Connection
from pathlib import Path

from unibus.ops.serve.components import RUN_MODULE, Component
from unibus.server.broker.process import launch

_CONTEXT = multiprocessing.get_context("fork")
# What at least two components import, and the supervisor does not.
_SHARED_MODULES = (
    "cryptography.x509",
    "uvloop",
    "unibus.apps._sources.management",
    "unibus.client._attention.items",
    "unibus.client._blobs.blobs",
    "unibus.client._queues.queue",
    "unibus.client._reading.reader",
    "unibus.client.client",
    "unibus.model.api.health",
    "unibus.model.backup",
)
_ARGUMENT_FIELDS = slice(45, 47)  # arg_start and arg_end in proc_pid_stat(5), counted from the field after the name


class Spare:
    """A forked process that waits for a component to run. Afterwards it resembles `asyncio.subprocess.Process`."""

    def __init__(self, siblings: Sequence[Spare]) -> None:
        self.stderr: asyncio.StreamReader | None = None
        self._exited = asyncio.Event()
        orders, self._orders = _CONTEXT.Pipe(duplex=False)
        self._log, log = _CONTEXT.Pipe(duplex=False)
        foreign = [end for spare in (*siblings, self) for end in (spare._orders, spare._log)]  # noqa: SLF001 - this class
        self._process = _CONTEXT.Process(target=_run_child, args=(os.getpid(), orders, log, foreign))
        with orders, log:
            self._process.start()
        self.pid = int(self._process.pid or 0)

    async def start(self, component: Component, environment: dict[str, str], max_line_bytes: int) -> None:
        """Run `component`, whose command must begin with `RUN_MODULE`."""
        loop = asyncio.get_running_loop()
        loop.add_reader(self._process.sentinel, self._on_exit)
        stderr = self.stderr = asyncio.StreamReader(max_line_bytes)
        await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(stderr), self._log)
        with self._orders, suppress(BrokenPipeError):  # `wait` reports a spare that was killed
            self._orders.send((component.name, component.command[len(RUN_MODULE) :], environment))

    async def wait(self) -> int:
        """Return the exit status of a started spare."""
        await self._exited.wait()
        return int(self._process.exitcode or 0)

    def discard(self) -> None:
        """End the process, if it still runs."""
        self._process.kill()
        self._process.join()

    def _on_exit(self) -> None:
        asyncio.get_running_loop().remove_reader(self._process.sentinel)
        self._process.join()
        self._exited.set()


@contextmanager
def fork_spares(count: int) -> Iterator[list[Spare]]:
    """Provide `count` spares for the block. Call this before starting a thread or reading a key."""
    gc.disable()
    for module in _SHARED_MODULES:
        import_module(module)
    gc.freeze()  # a collection in a child would write to every shared page
    gc.enable()
    spares: list[Spare] = []
    with ExitStack() as stack:
        for _ in range(count):
            spares.append(Spare(spares))
            stack.callback(spares[-1].discard)
        yield spares


def _run_child(parent: int, orders: Connection, log: Connection, foreign: Sequence[Connection]) -> None:
    """Become what the supervisor would otherwise have started with `exec`."""
    os.setsid()
    launch.bind_to_parent(parent)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    with Path(os.devnull).open("r+b") as null, log:
        for descriptor, source in enumerate((null.fileno(), null.fileno(), log.fileno())):
            os.dup2(source, descriptor)
    for end in foreign:
        end.close()
    with orders:
        name, (module, *arguments), environment = orders.recv()
    os.environ.clear()
    os.environ.update(environment)
    _set_title(f"unibus {name}")
    sys.argv[1:] = arguments
    runpy.run_module(module, run_name="__main__")


def _set_title(title: str) -> None:
    """Replace the supervisor's name and command line in `ps`, where the kernel allows it."""
    with suppress(OSError):
        Path("/proc/self/comm").write_text(title)
        start, end = map(int, Path("/proc/self/stat").read_text().rpartition(") ")[2].split()[_ARGUMENT_FIELDS])
        with Path("/proc/self/mem").open("r+b", buffering=0) as memory:
            memory.seek(start)
            memory.write(title.encode()[: end - start - 1].ljust(end - start, b"\0"))
