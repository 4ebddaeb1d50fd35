"""`unibus join` and `unibus device link`: redeem a token with locally generated keys."""

import re
import sys
from itertools import takewhile
from typing import Any

import click
from click.core import ParameterSource

import unibus
from unibus._util.text import unwrap
from unibus.cli.context import CliContext, pass_cli, run, timeout_for
from unibus.cli.output import examples, print_note, sanitize
from unibus.cli.standard_input import answers
from unibus.cli.text_arguments import SECRET
from unibus.cli.users.profile import print_enrollment
from unibus.errors import InvalidInputError, UnavailableError
lazy from unibus._util.addresses import is_local
lazy from unibus.client._http.nodes import parse_urls
lazy from unibus.crypto.invites import DecodedToken, read_token

_CONTINUATION = re.compile(r"[> ]*[\w.-]+[`'\" ]*", re.ASCII)  # a line without a second word


def _read_token(text: str) -> DecodedToken:
    return read_token(_read_pasted_token() if text == "-" else text)


def _read_pasted_token() -> str:
    """Read the first line of standard input that has any content, and the lines into which it was wrapped.

    Do not wait for end of file: if the inviter runs through `sudo` or `ssh`, that program keeps the pipe open.
    """
    line = answers.read_line()
    while line is not None and not unwrap(f"{line}\n"):
        line = answers.read_line()
    continuation = takewhile(_CONTINUATION.fullmatch, answers.arrived)
    return "".join((line or "", *continuation))


def _build_options(cli: CliContext, token: DecodedToken) -> dict[str, Any]:
    # UNIBUS_URL may belong to another bus, so only the option overrides the token.
    source = click.get_current_context().find_root().get_parameter_source("url")
    url = cli.overrides["url"] if source is ParameterSource.COMMANDLINE else None
    timeout = timeout_for(url or ",".join((token.url, *token.fallback)))
    return {**cli.overrides, "url": url, "name": cli.profile_name, "timeout": timeout}


@click.command("join", epilog=examples("unibus join unibus1.… --handle cyd"))
@click.argument("token", type=SECRET)
@click.option("--handle", help="Your user name on the bus, unless the invite sets one.")
@pass_cli
def command(cli: CliContext, token: str, handle: str | None) -> None:
    """Join a bus with an invite, as a new user.

    TOKEN can be - to read it from standard input. Creates an identity if you have none, and saves a profile. Add
    --profile NAME to join with a separate identity, for a bot or a second bus. --url replaces the token's address.
    """
    invite = _read_token(token)
    cli.is_enrolling = True
    options = _build_options(cli, invite)
    try:
        result = run(unibus.profiles.join_profile(invite, handle, **options))
    except UnavailableError:
        if not options["url"] and all(map(is_local, parse_urls(invite.url))):
            print_note("this invite works only on the bus's machine: elsewhere, ask for one with --public-url")
        raise
    print_enrollment(cli, result, f"you are {result.handle} on bus {invite.bus}", "room list")


def redeem_invite(cli: CliContext, text: str, name: str) -> unibus.Profile:
    """Join with a new identity, in the profile `name`. The handle is also `name`, unless the invite sets a handle."""
    invite = _read_token(text)
    cli.is_enrolling = True
    options: dict[str, Any] = _build_options(cli, invite) | {"name": name, "identity": None, "state": None}
    return run(unibus.profiles.join_profile(invite, invite.handle or name, **options)).profile


@click.command("link", epilog=examples("unibus device link unibus-link1.…"))
@click.argument("token", type=SECRET)
@click.option("--created-by-me", is_flag=True, help="Do not ask where the token came from.")
@pass_cli
def link(cli: CliContext, token: str, *, created_by_me: bool) -> None:
    """Make this machine another device of your user.

    TOKEN is from `unibus device add` on a machine that you already use, or - to read it from standard input. Never use
    a token that someone sent you, unless you asked the person who hosts your account to run
    `unibus ui hosted release`. Add --profile NAME if this machine has another user, or was revoked. --url replaces the
    token's address.

    A device holds your keys. For a phone, use `unibus ui pair`, and for another person, `unibus user invite`.
    """
    parsed = _read_token(token)
    parsed.check_kind(link=True)
    print_note(
        f"this machine would become a device of {parsed.handle} at {sanitize(parsed.url)}, "
        "and whoever created the token could read all your messages"
    )
    if not created_by_me:
        if not sys.stdin.isatty():
            raise InvalidInputError(
                "nothing was linked: run this in a terminal, or pass --created-by-me if you created the token yourself"
            )
        # Ask one question for both cases. If the token decided the question, an attacker would pick the milder one.
        question = "Did you just create this token yourself, or request it from the person who hosts your account?"
        if not click.confirm(question, err=True):
            raise InvalidInputError("nothing was linked: ask whoever sent you this token for an invite instead")

    def show_digits(digits: str) -> None:
        cli.print_result({"digits": digits}, f"type these digits on the device that made the token: {digits}")
        print_note(
            "waiting for the other device; "
            "if the command there has ended, press Ctrl-C and start again with a new token"
        )

    result = run(unibus.profiles.link_profile(parsed, show_digits, **_build_options(cli, parsed)))
    print_enrollment(cli, result, f"this machine is now a device of {result.handle} on bus {parsed.bus}", "device list")
