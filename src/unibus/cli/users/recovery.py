"""`unibus recovery`: create, replace, check and use the recovery code."""

import sys
from datetime import datetime
from pathlib import Path

import click

import unibus
from unibus._errors import describe_os_error
from unibus._util.files import write_new
from unibus.cli.context import CliContext, OutputPath, pass_cli, run, timeout_for
from unibus.cli.output import examples, print_note, with_global_options
from unibus.cli.prompts import ask
from unibus.cli.users.profile import print_enrollment
from unibus.cli.users.recovery_code import STDIN, read_code, recovery_file_option, require_code
from unibus.cli.users.revocation import finish_review, format_rooms, review_fields, review_options, run_review
from unibus.errors import ForbiddenError, InvalidInputError, KeyStoreError, UnibusError
lazy from unibus._util.addresses import is_local
lazy from unibus.client._http.nodes import parse_urls
lazy from unibus.client.client import shareable_url
lazy from unibus.crypto.recovery import read_recovery_code

_PURPOSE = (
    "With this code, `unibus recovery use` restores your user if your devices are lost or stolen.",
    "From now on you also need the code to appoint, demote or revoke an admin, and to revoke yourself.",
    "Whoever has the code can take over your user, and a lost code cannot be replaced. Keep it away from your devices.",
)
_ONLY_ADMIN = (
    "You are the only admin. Appoint a second admin first, with `unibus user role HANDLE admin`: "
    "if you lose the code, you can never appoint another admin."
)
_LOCAL_ADDRESS = (
    "The address below works only on this machine. "
    "To recover on another machine, you need an address that the other machine can reach."
)
_WRONG_CODE = "this is not your current recovery code: unibus device list shows its date"


@click.group("recovery")
def command() -> None:
    """Create, check or use your recovery code."""


@command.command(
    "new",
    epilog=examples("unibus recovery new", "unibus recovery new --file new.txt --recovery-file old.txt"),
)
@click.option(
    "--file",
    "path",
    type=OutputPath(),
    help="Save the code in this file instead of showing it. If the file exists, its code is used.",
)
@recovery_file_option
@pass_cli
def new(cli: CliContext, path: Path | None, recovery_file: Path | None) -> None:
    """Create a recovery code, or replace it.

    The code restores your user if your devices are lost or stolen. Once you have a code, you need it to appoint, demote
    or revoke an admin, to revoke yourself, and to replace the code. A new code takes effect only after you have typed
    it back.
    """
    saved = read_code(path) if path and path.exists() else None

    async def check_existing(client: unibus.Client) -> tuple[bool, bool, str]:
        _refuse_backup_user(client)  # refuse before showing or saving a code that would not work
        has_code = client.devices.recovery_key is not None
        _advise_only_admin(client)
        return has_code, saved is not None and client.devices.is_recovery_code(saved), shareable_url(client)

    async def check_current(client: unibus.Client) -> None:
        if not client.devices.is_recovery_code(str(current)):
            raise InvalidInputError(_WRONG_CODE)

    has_code, is_done, url = cli.run_with_client(check_existing)
    if is_done:
        if recovery_file is not None and read_code(recovery_file) == saved:
            raise InvalidInputError(f"{path} contains the code to replace: choose another file for the new one")
        message = f"{path} already contains your recovery code; to replace it, choose another file"
        cli.print_result({"recovery_code": "unchanged"}, message)
        return
    current = require_code(recovery_file, "replacing your recovery code needs the current one") if has_code else None
    if current is not None:  # check the current code before the user writes down a new code that would not work
        cli.run_with_client(check_current)
    has_local_address = all(map(is_local, parse_urls(url)))
    lines = (*_PURPOSE, _LOCAL_ADDRESS) if has_local_address else _PURPOSE
    for line in lines:
        print_note(line)
    code = saved or unibus.admin.new_recovery_code()
    if path is None:
        _show_and_confirm(cli, code, url)
    elif saved is None:
        _save(path, code)
    _register(cli, code, current)
    outcome = "replaced" if has_code else "created"
    location = f", which is in {path}: move that file off this machine" if path else ""
    address = [f"keep the bus's address with it: {url}"] if path else []
    cli.print_result({"recovery_code": outcome}, f"{outcome} your recovery code{location}", *address)


@command.command("check", epilog=examples("unibus recovery check", "unibus recovery check --recovery-file code.txt"))
@recovery_file_option
@pass_cli
def check(cli: CliContext, recovery_file: Path | None) -> None:
    """Check that your copy of the recovery code is the current one.

    The command changes nothing on the bus, and exits with status 1 if the code is wrong. If you created the code on
    another machine, a successful check ends this machine's warnings about the code.
    """
    code = read_code(recovery_file or STDIN)

    async def check_code(client: unibus.Client) -> None:
        if (key := client.devices.recovery_key) is None:
            raise InvalidInputError("you have no recovery code on this bus: unibus recovery new creates one")
        if not client.devices.is_recovery_code(code):
            raise InvalidInputError(_WRONG_CODE)
        await client.devices.confirm(key.id)

    cli.run_with_client(check_code)
    cli.print_result({"recovery_code": "valid"}, "this is your current recovery code")


@command.command(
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
    cli: CliContext, device: str | None, recovery_file: Path | None, since: datetime | None, *, everything: bool
) -> None:
    """Restore your user with your recovery code. This revokes all your other devices.

    You keep your handle, rooms and history, and the code stays valid. A machine without a profile needs --url, and --ca
    if the bus has a private CA. To keep your other devices, use `unibus device add` on one of them instead.

    Afterwards the command reviews what the revoked devices did, as `unibus device revoke` does.
    """
    cli.is_enrolling = True
    print_note("this revokes all your other devices permanently, and makes this machine your only one")
    code = read_code(recovery_file or STDIN)
    timeout = timeout_for(cli.overrides["url"] or "")
    result = run(unibus.profiles.recover_profile(code, device, name=cli.profile_name, timeout=timeout, **cli.overrides))
    revocation = result.revocation or unibus.admin.Revocation(result.handle)
    headline = f"you are {result.handle} again; your revoked devices are {', '.join(revocation.devices)}"
    cli.profile = result.profile
    interactive = sys.stdin.isatty() and not cli.json
    if not cli.json:
        print_enrollment(cli, result, headline, "device list")
        cli.print_result(None, *format_rooms(revocation, of_devices=True))
    revocation = run_review(cli, revocation, since, ask_when=interactive and not everything)
    if cli.json:
        print_enrollment(cli, result, headline, revoked=revocation.devices, **review_fields(revocation))
    finish_review(cli, revocation, interactive=interactive)


def offer_code(cli: CliContext) -> None:
    """On a terminal, offer to create a recovery code if the user has none."""

    async def needs_code(client: unibus.Client) -> bool:
        return client.devices.recovery_key is None and client.user.role != "backup"

    if sys.stdin.isatty() and sys.stdout.isatty() and not cli.json and cli.run_with_client(needs_code):
        print_note("you have no recovery code, so whoever steals one of your devices can take over your user")
        if click.confirm("Create one first?", default=True, err=True):
            click.get_current_context().invoke(new)


def _advise_only_admin(client: unibus.Client) -> None:
    if client.admin.directory.admins == {client.user_id} and client.devices.recovery_key is None:
        print_note(with_global_options(_ONLY_ADMIN))


def _refuse_backup_user(client: unibus.Client) -> None:
    if client.user.role == "backup":
        raise ForbiddenError(
            "a user with the backup role cannot have a recovery code: if the user's key is lost, invite a new user"
        )


def _show_and_confirm(cli: CliContext, code: str, url: str) -> None:
    def compare(answer: str) -> None:
        if read_recovery_code(answer) != read_recovery_code(code):
            raise InvalidInputError("this is not the new code: type the one shown above")

    cli.print_result({"code": code, "url": url}, "", f"  code     {code}", f"  address  {url}", "")
    try:
        ask("Write it down with the address, then type the code from your copy", compare)
    except InvalidInputError as error:
        raise InvalidInputError(
            "the code was not typed back correctly, so it is not valid: run unibus recovery new again, or pass --file"
        ) from error


def _save(path: Path, code: str) -> None:
    try:
        write_new(path, f"{code}\n".encode(), fsync=True)
    except OSError as error:
        raise KeyStoreError(f"cannot write the recovery code to {path}: {describe_os_error(error)}") from error


def _register(cli: CliContext, code: str, current: str | None) -> None:
    try:
        cli.run_with_client(lambda client: client.devices.set_recovery_code(code, current=current))
    except (UnibusError, KeyboardInterrupt) as error:
        # The node may have applied the request, and only the response was lost.
        if not isinstance(error, InvalidInputError):
            advice = (
                "the new code may be in effect: "
                "keep both the new code and any old code, and see the date in unibus device list"
            )
            print_note(with_global_options(advice))
        raise
