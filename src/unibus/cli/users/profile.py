"""`unibus profile`: manage saved connection settings."""

import os
from dataclasses import replace

import click

import unibus
from unibus._util.files import shell_quote
from unibus.cli.context import CliContext, pass_cli, run, timeout_for
from unibus.cli.output import examples, print_note
from unibus.cli.users.other_profiles import find_other_profiles, skip_on_error
lazy from unibus.client._config.identity_file import load_identity
lazy from unibus.client._config.profiles import profile_to_json


@click.group("profile")
def command() -> None:
    """Manage saved connection settings.

    `init` and `join` save a profile. Flags override the environment, which overrides the profile.
    """


@command.command("list")
@pass_cli
def list_profiles(cli: CliContext) -> None:
    """List profiles and mark the current one."""
    profiles = unibus.profiles.list_profiles()
    current = unibus.profiles.current_profile_name()
    cli.print_table(
        ({**profile_to_json(profile), "current": profile.name == current} for profile in profiles),
        ["", "name", "url", "identity"],
        (["*" if entry.name == current else "", entry.name, entry.url, str(entry.identity)] for entry in profiles),
    )


@command.command("use")
@click.argument("name")
@pass_cli
def use(cli: CliContext, name: str) -> None:
    """Make a profile the current one."""
    unibus.profiles.use_profile(name)
    cli.print_result({"current": name}, f"now using profile {name}")


@command.command("remove")
@click.argument("name")
@pass_cli
def remove(cli: CliContext, name: str) -> None:
    """Delete a profile, but keep its identity."""
    unibus.profiles.remove_profile(name)
    cli.print_result({"removed": name}, f"removed profile {name}; its identity file was kept")


@command.command(
    "save",
    epilog=examples("unibus profile save bob --identity bob.nk", "unibus profile save --url https://new:8470"),
)
@click.argument("name", required=False)
@click.option("--no-ca", is_flag=True, help="Drop the saved CA, and trust the system's certificate authorities.")
@pass_cli
def save(cli: CliContext, name: str | None, *, no_ca: bool) -> None:
    """Test the current settings and save them.

    Use this after an admin has added your card, when the bus has a new address or CA, or when a file has moved. NAME
    defaults to the profile that is in use.

    A new address or CA for the profile in use also applies to this machine's other identities on the same bus, such as
    a server's gateway and hosted users. A profile that reaches the bus at a different address is not changed. To change
    only one profile, also pass its --identity.
    """

    async def get_bus_id(client: unibus.Client) -> str:
        return client.id

    name = name or cli.profile.name
    device = cli.load_identity().device
    saved = next((profile for profile in unibus.profiles.list_profiles() if profile.name == name), None)
    previous_url = saved.url if saved else None
    if saved and saved.identity.resolve() != cli.identity_path.resolve():
        if os.access(saved.identity, os.R_OK) and load_identity(saved.identity).device != device:
            raise unibus.errors.InvalidInputError(
                f"profile {name} uses another identity: choose another name, "
                f"or to update it, pass --profile {name} without --identity"
            )
        if not cli.state_path.exists():
            print_note(f"there is no {cli.state_path}: copy the old state file, or a rollback can go undetected")
    if no_ca:
        cli.profile = replace(cli.profile, ca=None)
    profile = replace(cli.profile, name=name, bus=cli.run_with_client(get_bus_id))
    unibus.profiles.save_profile(profile)
    failures: list[unibus.UnibusError] = []
    others = []
    if name == cli.profile.name and (cli.overrides["url"] or cli.overrides["ca"] or no_ca):
        others = _update_other_profiles(cli, previous_url, failures, no_ca=no_ca)
    lines = [f"saved profile {saved_name}" for saved_name in (name, *others)]
    cli.print_result({**profile_to_json(profile), "also_saved": others}, *lines)
    if others:
        print_note("restart the servers and programs that use these profiles")
    if failures:
        raise failures[-1]


def _update_other_profiles(
    cli: CliContext, previous_url: str | None, failures: list[unibus.UnibusError], *, no_ca: bool
) -> list[str]:
    """Test and save the new address and CA for the bus's other identities. Return the names of the changed profiles.

    Hosted users have no saved profile: they use the address and CA of their host's profile.
    """

    async def test(profile: unibus.Profile) -> None:
        async with unibus.connect(profile=profile, timeout=timeout_for(profile.url)):
            pass

    def has_own_address(profile: unibus.Profile) -> bool:
        # For example, a server's gateway uses loopback, and must not come to depend on DNS and the proxy.
        if profile.url in {previous_url, cli.url}:
            return False
        try:
            run(test(profile))
        except unibus.UnibusError:
            return False
        return True

    names = []
    for old in find_other_profiles(cli, failures):
        if has_own_address(old):
            print_note(f"kept the profile {old.name}, which still reaches the bus at {old.url}")
            continue
        ca = cli.ca if no_ca or cli.overrides["ca"] else old.ca or cli.ca
        new = replace(
            old,
            url=cli.overrides["url"] or old.url,
            ca=ca.absolute() if ca else None,
            client_cert=old.client_cert or cli.overrides["client_cert"],
        )
        if new != old:
            with skip_on_error(f"the profile {old.name}", failures):
                run(test(new))
                unibus.profiles.save_profile(new, select=False)
                names.append(new.name)
    return names


def print_enrollment(
    cli: CliContext, enrollment: unibus.profiles.Enrollment, headline: str, *suggestions: str, **extra: object
) -> None:
    """Print a new profile and the commands to run next, each with only the options that it still needs.

    `extra` adds fields to the output of --json.
    """
    profile = enrollment.profile
    name = profile.name if enrollment.saved else None
    fields = profile_to_json(profile)
    implied = profile_to_json(unibus.profiles.resolve_profile(name)) if name else {}
    options = {key: value for key, value in fields.items() if key not in {"name", "bus"} and value != implied.get(key)}
    if name != unibus.profiles.current_profile_name():
        options["profile"] = name
    prefix = "".join(f"--{key.replace('_', '-')} {shell_quote(value)} " for key, value in options.items() if value)
    cli.print_result(
        {"user": enrollment.user_id, "handle": enrollment.handle, "profile": name}
        | {key: fields[key] for key in ("bus", "url", "identity")}
        | extra,
        headline,
        f"  identity  {profile.identity}",
        f"  profile   {name or 'not saved'}",
        *(f"  {'' if index else 'next':8}  unibus {prefix}{text}" for index, text in enumerate(suggestions)),
    )
