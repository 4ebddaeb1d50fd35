"""Global options and helpers shared by all commands."""

import errno
import os
import signal
import stat
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Sequence
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from functools import cache, cached_property, partial
from importlib import import_module
from pathlib import Path
from typing import Any
lazy import asyncio  # it would double the time of --help
lazy import fcntl
lazy import ssl

import click
lazy import uvloop

import unibus
from unibus._util.platforms import LINUX, WINDOWS
from unibus.cli.output import format_table, print_json, print_line, print_note
from unibus.cli.start import defer_interrupt, pause_gc
from unibus.errors import UnibusError
lazy from unibus import Client, Profile, Room
lazy from unibus.cli.log_handler import configure_logging, enable_wait_notice
lazy from unibus.client._config.identity_file import load_identity
lazy from unibus.client._config.profiles import known_node_urls, resolve_profile, tls_context_for
lazy from unibus.client._http.nodes import parse_urls
lazy from unibus.client.client import reuse_logs
lazy from unibus.crypto.identity import IdentityKeys

REQUEST_TIMEOUT = 5.0  # seconds
CLUSTER_REQUEST_TIMEOUT = 30.0  # long enough for a leader election
MAX_LOG_AGE = 5.0  # seconds for which the steps of one command reuse a log that the command has fetched
_STDOUT = 1


class CliContext:
    """The global options, with helpers to connect and to print results.

    `options` are the root command's parameters. Global options that follow the subcommand update that dictionary later.
    """

    def __init__(self, options: dict[str, Any]) -> None:
        self._options = options
        self._timeouts: dict[str, Any] = {}
        self.is_enrolling = False

    @property
    def json(self) -> bool:
        """Whether to print JSON."""
        return bool(self._options["json"])

    @property
    def profile_name(self) -> str | None:
        """The value of --profile."""
        return self._options.get("profile")

    @property
    def overrides(self) -> dict[str, Any]:
        """The connection settings from options and environment variables. A setting that is not given is None."""
        return {name: self._options[name] for name in ("url", "identity", "state", "ca", "client_cert")}

    @cached_property
    def profile(self) -> Profile:
        """The effective settings: the saved profile, with the overrides applied."""
        configure_logging()  # resolving the profile may log warnings
        return resolve_profile(self.profile_name, **self.overrides)

    @property
    def url(self) -> str:
        """The node URLs, separated by commas."""
        return self.profile.url

    @property
    def fallback_urls(self) -> list[str]:
        """The cluster's other nodes, for a diagnosis if the profile's nodes fail. An explicit URL has none."""
        if self.overrides["url"] is not None:
            return []
        saved = parse_urls(self.url)
        try:
            return known_node_urls(self.profile)[len(saved) :]
        except UnibusError:  # a diagnosis must not depend on the state file, which `unibus doctor` checks
            return []

    @property
    def identity_path(self) -> Path:
        """The identity file."""
        return self.profile.identity

    @property
    def ca(self) -> Path | None:
        """The file with the CAs to trust."""
        return self.profile.ca

    @property
    def timeout(self) -> float:
        """The request timeout in seconds."""
        return timeout_for(self.url)

    def wait_for_bus(self, seconds: float) -> None:
        """Make later connections retry each request and each message for up to `seconds`."""
        self._timeouts = {"timeout": seconds, "send_timeout": seconds}

    def load_identity(self) -> IdentityKeys:
        """Load the identity from its file."""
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

    @property
    def state_path(self) -> Path:
        """The file that stores the client's verified state."""
        return self.profile.state_path

    @property
    def uploads_path(self) -> Path:
        """The directory for resumable uploads. It contains their keys, so it is as sensitive as the identity."""
        base = self.profile.state or self.state_path.with_suffix("")
        return base.with_name(base.name + ".uploads")

    @property
    def tls(self) -> ssl.SSLContext | None:
        """The TLS context for --ca and --client-cert, or None for the system defaults."""
        return tls_context_for(self.profile)

    @asynccontextmanager
    async def connect(self, *, bot: bool = False) -> AsyncIterator[Client]:
        """Connect to the bus, and print the bus's id on first contact."""
        enable_wait_notice()
        import_client()
        timeout = timeout_for(",".join(known_node_urls(self.profile)))
        timeouts: dict[str, Any] = {"timeout": timeout} | self._timeouts
        async with unibus.connect(
            profile=self.profile,
            on_first_contact=report_first_contact,
            bot=bot,
            **timeouts,
        ) as client:
            yield client

    def run_with_client[T](self, operation: Callable[[Client], Coroutine[Any, Any, T]], *, cleanup: bool = False) -> T:
        """Connect, run `operation` with the client and return its result. `cleanup` selects `run_with_cleanup`."""

        async def with_client() -> T:
            async with self.connect() as client:
                reuse_logs(client, MAX_LOG_AGE)
                return await operation(client)

        return run_with_cleanup(with_client()) if cleanup else run(with_client())

    def run_in_room[T](self, room: str, operation: Callable[[Room], Coroutine[Any, Any, T]]) -> T:
        """Connect, run `operation` on the room with this name or id and return its result."""

        async def with_room(client: Client) -> T:
            return await operation(await client.room(room))

        return self.run_with_client(with_room)


@cache  # only once, or each reconnection would freeze the previous connection's garbage
def import_client() -> None:
    """Import the client, faster than its first use would."""
    with pause_gc():
        import_module("unibus.client.client")


def timeout_for(url: str) -> float:
    """Return the request timeout for `url`. With several nodes, the timeout is long enough for a failover."""
    return CLUSTER_REQUEST_TIMEOUT if "," in url else REQUEST_TIMEOUT


@cache  # a program that starts during an outage connects several times before it can save the id
def report_first_contact(bus_id: str) -> None:
    """Ask the user to check the id of a bus that is trusted on first use."""
    print_note(f"first contact with bus {bus_id}: compare this id with an admin's output of unibus identity show")


def run[T](operation: Coroutine[Any, Any, T], *, use_uvloop: bool = False) -> T:
    """Run a coroutine in a new event loop and return its result. uvloop is used only where it is installed."""
    with closing(operation), ExitStack() as stack:  # closing avoids a "never awaited" warning after an early Ctrl-C
        with defer_interrupt():  # the caller may have to undo an earlier step
            configure_logging()
            loop_factory = None
            if use_uvloop:
                with suppress(ImportError):
                    loop_factory = uvloop.new_event_loop
            runner = stack.enter_context(asyncio.Runner(loop_factory=loop_factory))
        return runner.run(operation)


def run_with_cleanup[T](operation: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine and return its result. SIGTERM and SIGHUP cancel the coroutine, as Ctrl-C does.

    The coroutine can therefore clean up before the process exits.
    """
    received: list[int] = []

    async def cancel_on_signal() -> T:
        task = asyncio.ensure_future(operation)

        def cancel(signum: int) -> None:
            if not received:  # a closing terminal can send SIGHUP twice, which must not interrupt the cleanup
                received.append(signum)
                task.cancel()

        for signum in () if WINDOWS else (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(signum) != signal.SIG_IGN:  # nohup ignores SIGHUP
                asyncio.get_running_loop().add_signal_handler(signum, cancel, signum)
        try:
            return await task
        except asyncio.CancelledError:
            if received:
                raise click.exceptions.Exit(128 + received[0]) from None
            raise

    with closing(operation):
        return run(cancel_on_signal())


async def run_until_stdout_closes[T](operation: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Run `operation`, cancelling it if the reader of standard output goes away.

    An idle `unibus tail | head` writes nothing, so it would otherwise not notice that `head` has exited.

    Raises:
        BrokenPipeError: The read end of the pipe was closed.
    """
    if not LINUX:  # elsewhere, the next write reports the closed pipe
        return await operation()
    loop = asyncio.get_running_loop()
    task = asyncio.ensure_future(operation())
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


class OutputPath(click.Path):
    """The path of a file that a command may create. `-` is refused, because users expect it to mean standard output."""

    def __init__(self, *, dir_okay: bool = False) -> None:
        super().__init__(path_type=Path, dir_okay=dir_okay)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Refuse `-`. This checks the text, because `Path` would also turn `./-` into `-`."""
        if value == "-":
            self.fail("'-' does not mean standard input or output here: name a file", param, ctx)
        return super().convert(value, param, ctx)


pass_cli = click.make_pass_decorator(CliContext)
data_dir_option = partial(
    click.option, envvar="UNIBUS_DATA_DIR", show_envvar=True, type=click.Path(path_type=Path, file_okay=False)
)
in_server_option = click.option("--in-server", is_flag=True, hidden=True)  # set for the components of a whole server
nats_server_option = click.option(
    "--nats-server",
    envvar="UNIBUS_NATS_SERVER",
    show_envvar=True,
    type=click.Path(path_type=Path),
    help="Use this nats-server binary instead of the bundled one.",
)
