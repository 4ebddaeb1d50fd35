"""What all commands share: address, identity, output format, and how asynchronous work is run."""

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

DEADLINE = 5.0  # seconds that a person waits for one call
CLUSTER_DEADLINE = 30.0  # … of several nodes, which may be electing a leader
_STDOUT = 1
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Shared:
    """The options of the group, for its commands."""

    url: str
    identity_path: Path
    json: bool
    ca: Path | None = None
    client_cert: Path | None = None
    state: Path | None = None

    @property
    def deadline(self) -> float:
        """Seconds that one call may take."""
        return deadline_for(self.url)

    def identity(self) -> "Identity":
        """The identity in its file. Raises KeyStoreError."""
        from unibus.client.identities.identity_file import load_identity

        return load_identity(self.identity_path)

    def tell(self, value: object, *lines: str) -> None:
        """What was done: `value` with --json, else `lines`."""
        if self.json:
            emit(value)
        else:
            for line in lines:
                say(line)

    def tell_each(self, values: Iterable[object], head: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
        """Many things: each of `values` with --json, else a table of `rows` under `head`."""
        if self.json:
            for value in values:
                emit(value)
        else:
            for line in columns(head, rows):
                say(line)

    def next_command(self, url: str, words: str) -> str:
        """What to type next for the daemon at `url`, with the identity and the certificates of this command."""
        own = None if self.identity_path == identity_file() else self.identity_path
        files = {"identity": own, "state": self.state, "ca": self.ca, "client-cert": self.client_cert}
        options = (f"--{name} {shell_quote(path)} " for name, path in files.items() if path is not None)
        return f"unibus --url {shell_quote(url)} {''.join(options)}{words}"

    @property
    def state_path(self) -> Path:
        """What was verified is remembered there."""
        from unibus.client.identities.identity_file import state_path

        return self.state or state_path(self.identity_path)

    @property
    def uploads_path(self) -> Path:
        """A directory as secret as the identity: it holds the keys of unfinished uploads."""
        beside = self.state or self.identity_path
        return beside.with_name(beside.name + ".uploads")

    @property
    def tls(self) -> "ssl.SSLContext | None":
        """Whose certificates are taken, None for what the system takes. Raises KeyStoreError."""
        if self.ca is None and self.client_cert is None:
            return None
        from unibus.client._http.tls import make_context

        return make_context(self.ca, self.client_cert)

    @asynccontextmanager
    async def bus(self) -> "AsyncIterator[Client]":
        """A connection to the bus as the identity. Notes the bus's id when it is seen for the first time."""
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
                f"{error.message}: it hides records, or was restored from an older backup. only if somebody you trust "
                f"tells you of a restore, move {self.state_path} aside, and go on"
            ) from error

    def on_bus(self, work: "Callable[[Client], Coroutine[Any, Any, T]]") -> T:
        """What `work` gives, done with a connection to the bus."""

        async def connected() -> T:
            async with self.bus() as bus:
                return await work(bus)

        return run(connected())

    def in_room(self, room: str, work: "Callable[[Room], Coroutine[Any, Any, T]]") -> T:
        """What `work` gives, done in the room of that name or id."""

        async def there(bus: "Client") -> T:
            return await work(await bus.room(room))

        return self.on_bus(there)


def identity_file() -> Path:
    """Where an identity is unless it is said."""
    return Path(click.get_app_dir("unibus")) / "identity.nk"


def deadline_for(url: str) -> float:
    """Seconds that one call to the nodes in `url` may take: where there are several it may outlast the loss of one."""
    return CLUSTER_DEADLINE if "," in url else DEADLINE


def _first_contact(bus: str) -> None:
    note(f"this is bus {bus}, seen for the first time: compare it with what an admin sees in unibus identity show")


def run(work: Coroutine[Any, Any, T]) -> T:
    """Run `work` to its end."""
    with closing(work):  # Python remarks on what was never begun, as it is when a ctrl-c comes before
        with loading():
            import asyncio  # half of the time of `--help`, which runs nothing

            from unibus.cli.log_handler import repeat_warnings

            repeat_warnings()
            runner = asyncio.Runner()
            runner.get_loop()
        with runner:
            return runner.run(work)


async def while_read(work: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """`work`, for as long as somebody reads what it prints. Raises BrokenPipeError once standard output is closed.

    Whoever waits for news writes nothing, and would not notice for hours that `head` has had enough.
    """
    import asyncio

    loop, working = asyncio.get_running_loop(), asyncio.ensure_future(work())
    closed = False

    def close() -> None:
        nonlocal closed
        closed = True
        loop.remove_reader(_STDOUT)
        working.cancel()

    # The writing end of a pipe never has anything to read: it is ready only when nobody has the other end any more.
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
    help="another nats-server binary than the one installed with unibus",
)
