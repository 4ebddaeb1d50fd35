"""`unibus join`: join a bus with an invite and locally generated keys."""

import sys

import click
from click.core import ParameterSource

import unibus
from unibus.cli.context import CliContext, pass_cli, run, timeout_for
from unibus.cli.output import examples, print_note
from unibus.cli.users.profile import print_enrollment


def _read_line() -> str:
    """Read the first line with text. The input may stay open: `sudo` or `ssh` around a waiting inviter holds it."""
    while (line := sys.stdin.buffer.readline(65536)).isspace():
        pass
    return line.decode(errors="replace")


@click.command("join", epilog=examples("unibus join unibus1.… --handle cyd"))
@click.argument("token")
@click.option("--handle", help="Your user name on the bus, unless the invite sets one.")
@click.option("--at", "--url", "url", metavar="URL", help="Use this daemon address instead of the one in the invite.")
@pass_cli
def command(cli: CliContext, token: str, handle: str | None, url: str | None) -> None:
    """Join a bus with an invite, as a new user or as another device of yours.

    TOKEN can be - to read it from standard input. Creates an identity if you have none, and saves a profile. Add
    --profile NAME to join with a separate identity, for a bot or a second bus.
    """
    text = _read_line() if token == "-" else token  # noqa: S105 - no secret
    invite = unibus.read_token(text)
    if invite.user is not None and handle is not None:
        raise click.UsageError("this token links a device to an existing user, who has a handle: omit --handle")
    if click.get_current_context().find_root().get_parameter_source("url") is ParameterSource.COMMANDLINE:
        url = url or cli.overrides["url"]  # UNIBUS_URL may belong to another bus, so it does not override the invite
    settings, timeout = cli.overrides | {"url": url}, timeout_for(url or ",".join((invite.url, *invite.fallback)))

    def show_digits(digits: str) -> None:
        cli.print_result({"digits": digits}, f"type these digits on the device that made the token: {digits}")
        print_note("waiting for it; if that command has ended, press Ctrl-C and start again with a new token")

    result = run(
        unibus.join_profile(invite, handle, name=cli.profile_name, timeout=timeout, on_digits=show_digits, **settings)
    )
    subject = "you are" if invite.user is None else "this machine is now a device of"
    print_enrollment(cli, result, f"{subject} {result.handle} on bus {invite.bus}", "room list")
