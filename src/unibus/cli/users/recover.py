"""`unibus recovery use`: restore a user on this machine with their recovery code."""

import sys
from datetime import datetime
from pathlib import Path

import click

import unibus
from unibus.cli.context import CliContext, pass_cli, run, timeout_for
from unibus.cli.output import examples, print_note
from unibus.cli.users.profile import print_enrollment
from unibus.cli.users.recovery_code import STDIN, read_code, recovery_file_option
from unibus.cli.users.revocation import finish_review, format_rooms, review_fields, review_options, run_review


@click.command(
    "use",
    epilog=examples(
        "unibus recovery use --url https://bus.example:8470 --device laptop2",
        "unibus recovery use --url https://bus.example:8470 --ca ca.pem --recovery-file code.txt",
    ),
)
@click.option("--device", metavar="NAME", help="A new name for this machine.  [default: recovered]")
@recovery_file_option
@review_options
@pass_cli
def use(
    cli: CliContext, device: str | None, recovery_file: Path | None, since: datetime | None, everything: bool
) -> None:
    """Restore your user with your recovery code, and revoke all your other devices.

    You keep your handle, rooms and history, and the code stays valid. A machine without a profile needs --url, and --ca
    if the bus has a private CA. To keep your other devices, use `unibus device add` on one of them instead.

    Afterwards it reviews what the revoked devices did, as `unibus device revoke` does.
    """
    cli.is_enrolling = True
    print_note("this revokes all your other devices permanently, and makes this machine your only one")
    code, timeout = read_code(recovery_file or STDIN), timeout_for(cli.overrides["url"] or "")
    result = run(unibus.profiles.recover_profile(code, device, name=cli.profile_name, timeout=timeout, **cli.overrides))
    revocation = result.revocation or unibus.admin.Revocation(result.handle)
    headline = f"you are {result.handle} again; your revoked devices are {', '.join(revocation.devices)}"
    cli.profile, interactive = result.profile, sys.stdin.isatty() and not cli.json
    if not cli.json:
        print_enrollment(cli, result, headline, "device list")
        cli.print_result(None, *format_rooms(revocation, of_devices=True))
    revocation = run_review(cli, revocation, since, ask_when=interactive and not everything)
    if cli.json:
        print_enrollment(cli, result, headline, revoked=revocation.devices, **review_fields(revocation))
    finish_review(cli, revocation, interactive=interactive)
