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

from unibus.cli.output import format_table, print_json, print_line, print_note
from unibus.cli.start import exit_on_interrupt
from unibus.errors import LogRolledBackError
from unibus.files import shell_quote

if TYPE_CHECKING:
    import ssl

    from unibus.client.client import Client
    from unibus.client.room import Room
    from unibus.crypto.identity import Identity

REQUEST_TIMEOUT = 5.0  # seconds
CLUSTER_REQUEST_TIMEOUT = 30.0  # long enough for a leader election
_STDOUT = 1
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class CliContext:
    """The global options, with helpers to connect and to print results."""

    url: str
    identity_path: Path
    json: bool
    ca: Path | None = None
    client_cert: Path | None = None
    state: Path | None = None

    @property
    def timeout(self) -> float:
        """The request timeout in seconds."""
        return timeout_for(self.url)

    def load_identity(self) -> "Identity":
        """Load the identity from its file."""
        from unibus.client.identities.identity_file import load_identity

        return load_identity(self.identity_path)

    def print_result(self, value: object, *lines: str) -> None:
        """Print `value` with --json, otherwise `lines`."""
        if self.json:
            print_json(value)
        else:
            for line in lines:
                print_line(line)

    def print_table(self, values: Iterable[object], header: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
        """Print each of `values` with --json, otherwise a table of `rows`."""
        if self.json:
            for value in values:
                print_json(value)
        else:
            for line in format_table(header, rows):
                print_line(line)

    def format_command(self, url: str, arguments: str) -> str:
        """Build a command line for `url` that reuses this command's identity, state and TLS options."""
        custom_identity = None if self.identity_path == default_identity_path() else self.identity_path
        files = {"identity": custom_identity, "state": self.state, "ca": self.ca, "client-cert": self.client_cert}
        options = (f"--{name} {shell_quote(path)} " for name, path in files.items() if path is not None)
        return f"unibus --url {shell_quote(url)} {''.join(options)}{arguments}"

    @property
    def state_path(self) -> Path:
        """The file that stores the client's verified state."""
        from unibus.client.identities.identity_file import state_path

        return self.state or state_path(self.identity_path)

    @property
    def uploads_path(self) -> Path:
        """The directory for resumable uploads. It contains their keys, so it is as sensitive as the identity."""
        base = self.state or self.identity_path
        return base.with_name(base.name + ".uploads")

    @property
    def tls(self) -> "ssl.SSLContext | None":
        """The TLS context for --ca and --client-cert, or None for the system defaults."""
        if self.ca is None and self.client_cert is None:
            return None
        from unibus.client._http.tls import create_tls_context

        return create_tls_context(self.ca, self.client_cert)

    @asynccontextmanager
    async def connect(self) -> "AsyncIterator[Client]":
        """Connect to the bus, printing its id on first contact."""
        from unibus.cli.log_handler import enable_wait_notice
        from unibus.client.client import connect

        enable_wait_notice()
        try:
            async with connect(
                self.url,
                self.load_identity(),
                state=self.state_path,
                timeout=self.timeout,
                on_first_contact=_report_first_contact,
                tls=self.tls,
            ) as client:
                yield client
        except LogRolledBackError as error:
            raise LogRolledBackError(
                f"{error.message}: the server is withholding records or was restored from an older backup. only if "
                f"someone you trust confirms a restore, move {self.state_path} aside and retry"
            ) from error

    def run_with_client(self, operation: "Callable[[Client], Coroutine[Any, Any, T]]") -> T:
        """Connect, run `operation` with the client and return its result."""

        async def with_client() -> T:
            async with self.connect() as client:
                return await operation(client)

        return run(with_client())

    def run_in_room(self, room: str, operation: "Callable[[Room], Coroutine[Any, Any, T]]") -> T:
        """Connect, run `operation` on the room with this name or id and return its result."""

        async def with_room(client: "Client") -> T:
            return await operation(await client.room(room))

        return self.run_with_client(with_room)


def default_identity_path() -> Path:
    """Return the default path of the identity file."""
    return Path(click.get_app_dir("unibus")) / "identity.nk"


def timeout_for(url: str) -> float:
    """Return the request timeout for `url`. With several nodes it is long enough for a failover."""
    return CLUSTER_REQUEST_TIMEOUT if "," in url else REQUEST_TIMEOUT


def _report_first_contact(bus_id: str) -> None:
    print_note(f"first contact with bus {bus_id}: compare this id with an admin's output of unibus identity show")


def run(operation: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine in a new event loop and return its result."""
    with closing(operation):  # avoids a "never awaited" warning after an early Ctrl-C
        with exit_on_interrupt():
            import asyncio  # importing it at the top would double the time of --help

            from unibus.cli.log_handler import configure_logging

            configure_logging()
            runner = asyncio.Runner()
            runner.get_loop()
        with runner:
            return runner.run(operation)


async def run_until_stdout_closes(operation: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Run `operation`, cancelling it if the reader of standard output goes away.

    An idle `unibus tail | head` writes nothing, so it would otherwise not notice that `head` has exited.

    Raises:
        BrokenPipeError: The read end of the pipe was closed.
    """
    import asyncio

    loop, task = asyncio.get_running_loop(), asyncio.ensure_future(operation())
    closed = False

    def on_closed() -> None:
        nonlocal closed
        closed = True
        loop.remove_reader(_STDOUT)
        task.cancel()

    # The write end of a pipe polls as readable only once the read end is closed.
    write_only = fcntl.fcntl(_STDOUT, fcntl.F_GETFL) & os.O_ACCMODE == os.O_WRONLY
    is_pipe = write_only and stat.S_ISFIFO(os.fstat(_STDOUT).st_mode)
    if is_pipe:
        loop.add_reader(_STDOUT, on_closed)
    try:
        return await task
    except asyncio.CancelledError:
        if closed:
            raise BrokenPipeError(errno.EPIPE, os.strerror(errno.EPIPE)) from None
        raise
    finally:
        if is_pipe:
            loop.remove_reader(_STDOUT)


pass_cli = click.make_pass_decorator(CliContext)
nats_server_option = click.option(
    "--nats-server",
    envvar="UNIBUS_NATS_SERVER",
    show_envvar=True,
    type=click.Path(path_type=Path),
    help="Use this nats-server binary instead of the bundled one.",
)
