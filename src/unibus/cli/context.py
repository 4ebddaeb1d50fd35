"""Global options and helpers shared by all commands."""

import errno
import fcntl
import os
import stat
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from unibus.cli.output import columns, emit, note, say
from unibus.cli.start import loading
from unibus.errors import LogRolledBackError
from unibus.files import shell_quote

if TYPE_CHECKING:
    import ssl

    from unibus.client.client import Client
    from unibus.client.room import Room
    from unibus.crypto.identity import Identity

DEADLINE = 5.0  # seconds
CLUSTER_DEADLINE = 30.0  # long enough for a leader election
_STDOUT = 1
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Shared:
    """The global options, with helpers to connect and to print results."""

    url: str
    identity_path: Path
    json: bool
    ca: Path | None = None
    client_cert: Path | None = None
    state: Path | None = None

    @property
    def deadline(self) -> float:
        """The request timeout in seconds."""
        return deadline_for(self.url)

    def identity(self) -> "Identity":
        """Load the identity from its file."""
        from unibus.client.identities.identity_file import load_identity

        return load_identity(self.identity_path)

    def tell(self, value: object, *lines: str) -> None:
        """Print `value` with --json, otherwise `lines`."""
        if self.json:
            emit(value)
        else:
            for line in lines:
                say(line)

    def tell_each(self, values: Iterable[object], head: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
        """Print each of `values` with --json, otherwise a table of `rows`."""
        if self.json:
            for value in values:
                emit(value)
        else:
            for line in columns(head, rows):
                say(line)

    def next_command(self, url: str, words: str) -> str:
        """Build a command line for `url` that reuses this command's identity, state and TLS options."""
        own = None if self.identity_path == identity_file() else self.identity_path
        files = {"identity": own, "state": self.state, "ca": self.ca, "client-cert": self.client_cert}
        options = (f"--{name} {shell_quote(path)} " for name, path in files.items() if path is not None)
        return f"unibus --url {shell_quote(url)} {''.join(options)}{words}"

    @property
    def state_path(self) -> Path:
        """The file that stores the client's verified state."""
        from unibus.client.identities.identity_file import state_path

        return self.state or state_path(self.identity_path)

    @property
    def uploads_path(self) -> Path:
        """The directory for resumable uploads. It contains their keys, so it is as sensitive as the identity."""
        beside = self.state or self.identity_path
        return beside.with_name(beside.name + ".uploads")

    @property
    def tls(self) -> "ssl.SSLContext | None":
        """The TLS context for --ca and --client-cert, or None for the system defaults."""
        if self.ca is None and self.client_cert is None:
            return None
        from unibus.client._http.tls import make_context

        return make_context(self.ca, self.client_cert)

    @asynccontextmanager
    async def bus(self) -> "AsyncIterator[Client]":
        """Connect to the bus, printing its id on first contact."""
        from unibus.cli.log_handler import tell_of_waiting
        from unibus.client.client import connect

        tell_of_waiting()
        try:
            async with connect(
                self.url,
                self.identity(),
                state=self.state_path,
                timeout=self.deadline,
                on_first_contact=_first_contact,
                tls=self.tls,
            ) as bus:
                yield bus
        except LogRolledBackError as error:
            raise LogRolledBackError(
                f"{error.message}: the server is withholding records or was restored from an older backup. only if "
                f"someone you trust confirms a restore, move {self.state_path} aside and retry"
            ) from error

    def on_bus(self, work: "Callable[[Client], Coroutine[Any, Any, T]]") -> T:
        """Connect, run `operation` with the client and return its result."""

        async def connected() -> T:
            async with self.bus() as bus:
                return await work(bus)

        return run(connected())

    def in_room(self, room: str, work: "Callable[[Room], Coroutine[Any, Any, T]]") -> T:
        """Connect, run `operation` on the room with this name or id and return its result."""

        async def there(bus: "Client") -> T:
            return await work(await bus.room(room))

        return self.on_bus(there)


def identity_file() -> Path:
    """Return the default path of the identity file."""
    return Path(click.get_app_dir("unibus")) / "identity.nk"


def deadline_for(url: str) -> float:
    """Return the request timeout for `url`. With several nodes it is long enough for a failover."""
    return CLUSTER_DEADLINE if "," in url else DEADLINE


def _first_contact(bus: str) -> None:
    note(f"first contact with bus {bus}: compare this id with an admin's output of unibus identity show")


def run(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine in a new event loop and return its result."""
    with closing(work):  # avoids a "never awaited" warning after an early Ctrl-C
        with loading():
            import asyncio  # importing it at the top would double the time of --help

            from unibus.cli.log_handler import repeat_warnings

            repeat_warnings()
            runner = asyncio.Runner()
            runner.get_loop()
        with runner:
            return runner.run(work)


async def while_read(work: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Run `operation`, cancelling it if the reader of standard output goes away.

    An idle `unibus tail | head` writes nothing, so it would otherwise not notice that `head` has exited.

    Raises:
        BrokenPipeError: The read end of the pipe was closed.
    """
    import asyncio

    loop, working = asyncio.get_running_loop(), asyncio.ensure_future(work())
    closed = False

    def close() -> None:
        nonlocal closed
        closed = True
        loop.remove_reader(_STDOUT)
        working.cancel()

    # The write end of a pipe polls as readable only once the read end is closed.
    only_writing = fcntl.fcntl(_STDOUT, fcntl.F_GETFL) & os.O_ACCMODE == os.O_WRONLY
    piped = only_writing and stat.S_ISFIFO(os.fstat(_STDOUT).st_mode)
    if piped:
        loop.add_reader(_STDOUT, close)
    try:
        return await working
    except asyncio.CancelledError:
        if closed:
            raise BrokenPipeError(errno.EPIPE, os.strerror(errno.EPIPE)) from None
        raise
    finally:
        if piped:
            loop.remove_reader(_STDOUT)


pass_shared = click.make_pass_decorator(Shared)
nats_server_option = click.option(
    "--nats-server",
    envvar="UNIBUS_NATS_SERVER",
    show_envvar=True,
    type=click.Path(path_type=Path),
    help="Use this nats-server binary instead of the bundled one.",
)
