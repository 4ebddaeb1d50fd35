"""`unibus init`: create a bus and become its first admin."""

from contextlib import suppress
from pathlib import Path

import click

import unibus
from unibus._errors import describe_os_error
from unibus.cli.context import REQUEST_TIMEOUT, CliContext, pass_cli, run, timeout_for
from unibus.cli.output import examples
from unibus.cli.standard_input import read_short_text
from unibus.cli.users.profile import print_enrollment
from unibus.errors import ConstraintError, ForbiddenError, KeyStoreError, UnavailableError
lazy from unibus._util.addresses import is_local
lazy from unibus.client._config.profiles import draft_profile, tls_context_for
lazy from unibus.client._http.health import fetch_health
lazy from unibus.client._http.nodes import parse_urls
lazy from unibus.client.setup.enrollment import find_admin_profile
lazy from unibus.model.names import check_handle


def read_bootstrap_token(path: Path) -> str:
    """Read the bootstrap token from a file, or from standard input if `path` is `-`.

    Raises:
        KeyStoreError: The file is unreadable or empty.
    """
    try:
        token = read_short_text(path).strip()
    except OSError as error:
        raise KeyStoreError(
            f"cannot read the bootstrap token {path}: {describe_os_error(error)}; "
            "run this where the node was started, or point --token-file at the token in its data directory"
        ) from error
    if not token:
        raise KeyStoreError(
            f"the bootstrap token in {path} is empty: "
            "point --token-file at bootstrap-token in the node's data directory"
        )
    return token


def _diagnose_missing_token(cli: CliContext) -> None:
    """Raise an error that explains a missing bootstrap token, if one of the usual causes applies.

    The node is not running or has not loaded the bus, or the bus has an admin and the node has deleted the used token.
    """
    profile = draft_profile(cli.profile_name, **cli.overrides)
    with suppress(ForbiddenError):  # a proxy hides the health report
        health = run(fetch_health(profile.url, REQUEST_TIMEOUT, tls_context_for(profile)))
        if not health.is_loaded:
            raise UnavailableError(f"the node at {profile.url} cannot tell yet whether it has a bus: see unibus health")
        if health.initialized:
            raise ConstraintError(
                f"the bus at {profile.url} already has its first admin: "
                "run unibus whoami to see if that is you, or else ask an admin for an invite"
            )


@click.command(
    "init",
    epilog=examples("unibus init alice", "unibus init alice --token-file /var/lib/unibus/bootstrap-token"),
)
@click.argument("handle")
@click.option(
    "--token-file",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    default=lambda: Path("local_files") / "bootstrap-token",
    show_default="local_files/bootstrap-token",
    help="Bootstrap token file from the node's data directory, or - for standard input.",
)
@click.option("--exist-ok", is_flag=True, help="Succeed if the bus exists, and this identity is its admin HANDLE.")
@pass_cli
def command(cli: CliContext, handle: str, token_file: Path, *, exist_ok: bool) -> None:
    """Create a bus and become its first admin, with the user name HANDLE.

    Creates an identity if you have none, and saves a profile. Add --profile NAME for a second bus.
    """
    check_handle(handle)
    timeout = timeout_for(cli.overrides["url"] or "")
    if exist_ok and (admin := run(find_admin_profile(handle, name=cli.profile_name, timeout=timeout, **cli.overrides))):
        print_enrollment(cli, admin, f"you are already {handle}, an admin of bus {admin.profile.bus}", changed=False)
        return
    try:
        token = read_bootstrap_token(token_file)
    except KeyStoreError:
        _diagnose_missing_token(cli)
        raise
    result = run(unibus.profiles.init_profile(token, handle, name=cli.profile_name, timeout=timeout, **cli.overrides))
    headline = f"you are {handle}, the first admin of bus {result.profile.bus}"
    recovery = "recovery new  # without a code, losing this machine loses the only admin"
    invite = "user invite"
    if all(map(is_local, parse_urls(result.profile.url))):
        invite += "  # for another machine, add --public-url URL unless the node has one"
    outcome = {"changed": True} if exist_ok else {}
    print_enrollment(cli, result, headline, recovery, invite, "room create NAME", **outcome)
