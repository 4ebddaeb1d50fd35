"""`unibus`: the group of all commands, and the only place where an error becomes a line and an exit code.

Commands are imported when they are used, so that --help is fast.
"""

import io
import os
import sys
from importlib import import_module
from pathlib import Path
from traceback import extract_tb
from typing import NoReturn

import click

from unibus import __version__
from unibus.cli.context import Shared, identity_file
from unibus.cli.output import as_typed, emit, note, printable, wants_json
from unibus.cli.start import loading
from unibus.errors import UnibusError, UnknownUserError, reason_of
from unibus.usage import usage_line

PROGRAM = "unibus"
USAGE = "usage"
"""The code of an error that click finds, beside those of `unibus.errors`, in what --json shows."""
_SECTIONS = {
    "To begin": {
        "init": ("unibus.cli.users.init", "become the first admin of a new bus"),
        "join": ("unibus.cli.users.join", "join a bus by an invite"),
        "identity": ("unibus.cli.users.identity", "make, show, move or compare your identity"),
        "demo": ("unibus.cli.demo", "the story of a bus, told against a throw-away daemon"),
    },
    "Messages and files": {
        "send": ("unibus.cli.rooms.send", "send messages into a room"),
        "tail": ("unibus.cli.rooms.tail", "read the messages of a room"),
        "ask": ("unibus.cli.rooms.ask", "ask one member of a room"),
        "signal": ("unibus.cli.rooms.signal", "send something that is not stored"),
        "blob": ("unibus.cli.rooms.blob", "files in a room, encrypted"),
    },
    "Rooms and people": {
        "room": ("unibus.cli.rooms.room", "rooms and who is in them"),
        "user": ("unibus.cli.users.user", "who is on the bus"),
    },
    "Running a node": {
        "health": ("unibus.cli.node.health", "how a node is, and how secure it really is"),
        "audit": ("unibus.cli.node.audit", "who did what, and what was refused"),
        "backup": ("unibus.cli.node.backup", "the whole bus in one file, made while it runs"),
        "restore": ("unibus.cli.node.restore", "put a bus back from a backup"),
        "verify": ("unibus.cli.node.verify", "check a running node or a backup for damage"),
        "nats-config": ("unibus.cli.node.nats_config", "what an external nats-server needs in its configuration"),
    },
    "Clusters": {
        "cluster": ("unibus.cli.cluster.group", "make, deploy and roll a cluster of nodes"),
        "posture": ("unibus.cli.cluster.posture", "all nodes of a bus, how they really run and where they differ"),
        "migrate-to-kv": ("unibus.cli.node.migrate", "move a bus from one node into a cluster"),
    },
}
"""The sections of --help, the most needed first: each command with its module and its short help."""
_COMMANDS = {name: found for section in _SECTIONS.values() for name, found in section.items()}


class Commands(click.Group):
    """The commands of `_COMMANDS`, each imported when it is used; click itself only has their names."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:  # noqa: ARG002 - click's signature
        if cmd_name not in _COMMANDS:
            return None
        with loading():
            command: click.Command = import_module(_COMMANDS[cmd_name][0]).command
        return command

    def invoke(self, ctx: click.Context) -> object:
        """Run a command. What an error says to type next is completed, so that it works as it stands."""
        try:
            return super().invoke(ctx)
        except UnknownUserError as error:
            card = as_typed("unibus identity show --card")
            raise UnknownUserError(
                f"this identity is not on the bus, or no longer: give the output of {card} "
                "to an admin, for unibus user add"
            ) from error
        except UnibusError as error:
            raise type(error)(as_typed(error.message)) from error

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002 - click's signature
        for title, commands in _SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name, short) for name, (_, short) in commands.items()])


@click.group(
    cls=Commands,
    commands=[click.Command(name) for name in _COMMANDS],
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.option(
    "--url",
    envvar="UNIBUS_URL",
    show_envvar=True,
    default="http://127.0.0.1:8470",
    show_default=True,
    help="the daemon's control plane; of a cluster, several nodes with commas between them",
)
@click.option(
    "--identity",
    envvar="UNIBUS_IDENTITY",
    show_envvar=True,
    type=click.Path(path_type=Path, dir_okay=False),
    default=identity_file,
    show_default="identity.nk in your configuration directory",
    help="your identity's file",
)
@click.option(
    "--state",
    envvar="UNIBUS_STATE",
    show_envvar=True,
    type=click.Path(path_type=Path, dir_okay=False),
    show_default="beside the identity",
    help="the file that remembers what this identity has verified, if nothing can be written beside it",
)
@click.option(
    "--ca",
    envvar="UNIBUS_CA",
    show_envvar=True,
    type=click.Path(path_type=Path, dir_okay=False),
    help="trust the certificate authorities in this pem file, and not the system's",
)
@click.option(
    "--client-cert",
    envvar="UNIBUS_CLIENT_CERT",
    show_envvar=True,
    type=click.Path(path_type=Path, dir_okay=False),
    help="a certificate and its key in one pem file, for a daemon that wants one",
)
@click.option(
    "--json",
    "as_json",
    is_flag=True,
    help="one JSON value a line, for scripts; errors too, on standard error",
)
@click.version_option(__version__, prog_name=PROGRAM)
@click.pass_context
def group(
    context: click.Context,
    url: str,
    identity: Path,
    state: Path | None,
    ca: Path | None,
    client_cert: Path | None,
    as_json: bool,
) -> None:
    """An end-to-end encrypted message bus for people, machines and bots."""
    context.obj = Shared(url, identity, as_json, ca, client_cert, state)


def main() -> None:
    """Parse and run one command; this does not return."""
    # Names and messages may hold what a terminal cannot show: it then shows which characters they are.
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    try:
        # What a command asks for with `context.exit` comes back from here; commands themselves give nothing back.
        sys.exit(group.main(prog_name=PROGRAM, standalone_mode=False))
    except click.exceptions.NoArgsIsHelpError as error:
        if not wants_json():
            note(error.format_message())
            sys.exit(2)
        _fail(2, USAGE, f"missing command: see {error.ctx.command_path} --help")
    except click.ClickException as error:
        _fail(error.exit_code, USAGE, _misplaced(error) or usage_line(error))
    except (click.Abort, KeyboardInterrupt):
        sys.exit(130)
    except UnibusError as error:
        _fail(1, error.code, error.message)
    except OSError as error:
        # What is still buffered must not fail a second time at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        _fail(74, "io", _reason(error))  # sysexits' EX_IOERR
    except Exception as error:  # noqa: BLE001 - a person gets a line and a place to report, never a traceback
        place = extract_tb(error.__traceback__)[-1]
        where = f"{place.name}, {Path(place.filename).name}:{place.lineno}"
        # sysexits' EX_SOFTWARE
        _fail(70, UnibusError.code, f"a mistake in unibus itself, please report it: {error!r} in {where}")


def _fail(status: int, code: str, text: str) -> NoReturn:
    if wants_json():
        emit({"error": code, "message": text}, err=True)
    else:
        note(f"{PROGRAM}: {printable(text)}")
    sys.exit(status)


def _misplaced(error: click.ClickException) -> str | None:
    """What to say of an option of all commands that was given to one."""
    if not isinstance(error, click.NoSuchOption):
        return None
    if not any(error.option_name in param.opts for param in group.params):
        return None
    rest = error.ctx.command_path.removeprefix(PROGRAM) if error.ctx else ""
    return f"{error.option_name} goes before the command: {PROGRAM} {error.option_name} …{rest}"


def _reason(error: OSError) -> str:
    what = f"{error.filename}: " if error.filename else ""
    return f"{what}{reason_of(error)}"
