"""The root command, and the only place where errors are turned into messages and exit statuses.

Subcommands are imported lazily to keep --help fast.
"""

import io
import os
import sys
from functools import cache
from importlib import import_module
from pathlib import Path
from traceback import extract_tb
from typing import NoReturn

import click
from click.core import ParameterSource

from unibus._errors import CheckIncompleteError, describe_os_error
from unibus._util.platforms import WINDOWS
from unibus._util.usage import format_usage_error, refuse_secrets, version_option
from unibus.cli.context import CliContext, OutputPath
from unibus.cli.output import print_error, print_note, wants_json, with_global_options
from unibus.cli.start import exit_on_interrupt, pause_gc
from unibus.errors import UnibusError, UnknownUserError
lazy from unibus.cli.text_arguments import TEXT

PROGRAM = "unibus"
USAGE_ERROR_CODE = "usage"
"""The --json error code for usage errors. Other codes come from `unibus.errors`."""
_SECTIONS = {
    "Commands": {
        "init": ("unibus.cli.users.init", "Create a bus on a node, and become its first admin."),
        "serve": ("unibus.cli.serve", "Run a whole server behind one address."),
        "service": ("unibus.cli.service.group", "Keep a server running with systemd, upgrade or restore it."),
        "user": ("unibus.cli.users.user", "Invite people, and manage users."),
        "join": ("unibus.cli.users.join", "Join a bus with an invite."),
        "ui": ("unibus.cli.ui", "Open your rooms in a browser, or pair a phone."),
        "room": ("unibus.cli.rooms.room", "Manage rooms and their members."),
        "send": ("unibus.cli.rooms.send", "Send a message or an alert to a room."),
        "tail": ("unibus.cli.rooms.tail.command", "Read a room's messages."),
        "ask": ("unibus.cli.rooms.ask", "Ask people a question, and wait for a signed answer."),
        "pending": ("unibus.cli.rooms.pending", "List the questions, alerts and problems that need you."),
        "gateway": ("unibus.cli.apps.gateway", "Accept alerts from curl, ntfy clients and webhooks."),
        "hook": ("unibus.cli.apps.hook", "Make a coding agent ask before it acts."),
        "doctor": ("unibus.cli.node.doctor", "Find out why this machine cannot use the bus."),
    },
    "Bots, jobs and files": {
        "request": ("unibus.cli.rooms.request", "Call a bot that is listening now. For people, see ask."),
        "signal": ("unibus.cli.rooms.signal", "Send a message that is not stored."),
        "delete": ("unibus.cli.rooms.delete", "Delete messages for everyone."),
        "blob": ("unibus.cli.rooms.blob", "Upload and download encrypted files."),
        "queue": ("unibus.cli.rooms.queue", "Submit, list, retry and cancel jobs."),
        "work": ("unibus.cli.rooms.work", "Run a command for each job of a queue."),
        "mcp": ("unibus.cli.apps.mcp", "Give an AI agent access to rooms."),
    },
    "Advanced (your keys and this machine)": {
        "whoami": ("unibus.cli.users.whoami", "Show who you are, and on which bus."),
        "profile": ("unibus.cli.users.profile", "Manage saved connection settings."),
        "identity": ("unibus.cli.users.identity", "Manage your identity."),
        "device": ("unibus.cli.users.device", "Link, list and revoke the computers that hold your keys."),
        "recovery": ("unibus.cli.users.recovery", "Create, check or use your recovery code."),
        "rollback": ("unibus.cli.node.rollback", "Trust a restored bus. For releases, see service rollback."),
        "completion": ("unibus.cli.completion", "Print a shell's completion script."),
        "demo": ("unibus.cli.demo", "Run a short demo on a temporary daemon."),
    },
    "Advanced (nodes and clusters)": {
        "health": ("unibus.cli.node.health", "Show what a node reports about itself."),
        "node-key": ("unibus.cli.node.node_key", "Confirm the key with which a node encrypts the line."),
        "verify": ("unibus.cli.node.verify", "Check the data in a node or a backup for damage."),
        "audit": ("unibus.cli.node.audit", "Show the audit log."),
        "backup": ("unibus.cli.node.backup", "Back up only the bus. For a server, see service nightly."),
        "restore": ("unibus.cli.node.restore", "Restore only the bus. For a server, see service restore."),
        "cluster": ("unibus.cli.cluster.group", "Configure, deploy, check and restart a cluster."),
        "migrate-to-kv": ("unibus.cli.node.migrate", "Migrate a stopped node to the KV store."),
        "nats-config": ("unibus.cli.node.nats_config", "Print the configuration for an external nats-server."),
    },
}
"""The sections of --help, with each command's module and summary."""
_COMMANDS = {name: entry for section in _SECTIONS.values() for name, entry in section.items()}


class LazyGroup(click.Group):
    """A group that imports each subcommand on first use."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:  # noqa: ARG002 - click's signature
        """Import and return a subcommand, or return None if it is unknown."""
        if cmd_name not in _COMMANDS:
            return None
        with exit_on_interrupt(), pause_gc():
            command: click.Command = import_module(_COMMANDS[cmd_name][0]).command
        _prepare_command(command)
        return command

    def invoke(self, ctx: click.Context) -> object:
        """Run a subcommand, adding the global options to any command that an error message suggests."""
        try:
            return super().invoke(ctx)
        except UnknownUserError as error:
            if ctx.obj.is_enrolling:  # an enrolling command's error already names the cause
                raise
            raise UnknownUserError(with_global_options(UnknownUserError().message)) from error
        except UnibusError as error:
            raise type(error)(with_global_options(error.message)) from error

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the subcommands by section without importing them, and then the global options."""
        for title, commands in _SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name, summary) for name, (_, summary) in commands.items()])
        options = (param.get_help_record(ctx) for param in self.get_params(ctx))
        with formatter.section("Options, before or after the command"):
            formatter.write_dl([option for option in options if option])


@click.group(
    cls=LazyGroup,
    commands=[click.Command(name) for name in _COMMANDS],
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.option(
    "--profile",
    envvar="UNIBUS_PROFILE",
    show_envvar=True,
    metavar="NAME",
    help="Use this profile instead of the current one.",
)
@click.option(
    "--url",
    envvar="UNIBUS_URL",
    show_envvar=True,
    show_default="from the profile, or http://127.0.0.1:8470",
    help="The node's HTTP address. For a cluster, a comma-separated list.",
)
@click.option(
    "--identity",
    envvar="UNIBUS_IDENTITY",
    show_envvar=True,
    type=OutputPath(),
    show_default="from the profile, or identity.nk in your configuration directory",
    help="Identity file.",
)
@click.option(
    "--state",
    envvar="UNIBUS_STATE",
    show_envvar=True,
    type=OutputPath(),
    show_default="next to the identity file",
    help="File that stores verified state. Keep it on persistent storage.",
)
@click.option(
    "--ca",
    envvar="UNIBUS_CA",
    show_envvar=True,
    type=click.Path(path_type=Path, dir_okay=False),
    help="PEM file with the certificate authorities to trust instead of the system's.",
)
@click.option(
    "--client-cert",
    envvar="UNIBUS_CLIENT_CERT",
    show_envvar=True,
    type=click.Path(path_type=Path, dir_okay=False),
    help="PEM file with a client certificate and its key, for mutual TLS.",
)
@click.option(
    "--json",
    is_flag=True,
    help="Print one JSON value per line. Errors are JSON too, on standard error.",
)
@version_option(PROGRAM)
@click.pass_context
def group(context: click.Context, /, **_options: object) -> None:
    """An end-to-end encrypted message bus for people, machines and bots.

    Connect programs and machines with a node: start `unibus-membershipd`, then run `unibus init`.

    Get alerts on a phone with a whole server: run `unibus serve`.
    """
    context.obj = CliContext(context.params)


refuse_secrets(group)


@cache  # click looks a command up several times
def _prepare_command(command: click.Command) -> None:
    """Make `command` and its subcommands accept the global options and the locale's text, and refuse secrets."""
    for param in command.params:
        if param.type is click.STRING:
            param.type = TEXT
    _accept_global_options(command)
    refuse_secrets(command)
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            _prepare_command(subcommand)


def _accept_global_options(command: click.Command) -> None:
    """Give `command` a hidden copy of each global option that it does not define."""
    defined = {flag for param in command.params for flag in param.opts}
    command.params.extend(
        click.Option(
            [*option.opts, f"global_{option.name}"],
            type=option.type,
            is_flag=option.is_flag or None,
            hidden=True,
            expose_value=False,
            callback=_set_global_option,
        )
        for option in group.params
        if isinstance(option, click.Option) and option.expose_value and defined.isdisjoint(option.opts)
    )


def _set_global_option(context: click.Context, option: click.Parameter, value: object) -> None:
    if value is not None and value is not False:
        root = context.find_root()
        name = str(option.name).removeprefix("global_")
        root.params[name] = value
        root.set_parameter_source(name, ParameterSource.COMMANDLINE)


def main() -> None:
    """Run one command and exit."""
    # Escape characters that the terminal's encoding cannot represent.
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(encoding="utf-8" if WINDOWS else None, errors="backslashreplace")
    try:
        # Commands return None, so the result is None or the status passed to `context.exit`.
        sys.exit(group.main(prog_name=PROGRAM, standalone_mode=False, windows_expand_args=False))
    except click.exceptions.NoArgsIsHelpError as error:
        if not wants_json():
            print_note(error.format_message())
            sys.exit(2)
        _fail(2, USAGE_ERROR_CODE, f"missing command: see {error.ctx.command_path} --help")
    except click.ClickException as error:
        _fail(error.exit_code, USAGE_ERROR_CODE, format_usage_error(error))
    except click.Abort, KeyboardInterrupt:
        sys.exit(130)
    except UnibusError as error:
        _fail(3 if isinstance(error, CheckIncompleteError) else 1, error.code, error.message)
    except OSError as error:
        # Keep the flush of buffered output at exit from failing again.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        _fail(74, "io", _describe_os_error(error))  # sysexits' EX_IOERR
    except Exception as error:  # noqa: BLE001 - users get one line to report, not a traceback
        frame = extract_tb(error.__traceback__)[-1]
        location = f"{frame.name}, {Path(frame.filename).name}:{frame.lineno}"
        # sysexits' EX_SOFTWARE
        _fail(70, UnibusError.code, f"internal error, please report it: {error!r} in {location}")


def _fail(status: int, code: str, text: str) -> NoReturn:
    print_error(code, text)
    sys.exit(status)


def _describe_os_error(error: OSError) -> str:
    prefix = f"{error.filename}: " if error.filename else ""
    return f"{prefix}{describe_os_error(error)}"
