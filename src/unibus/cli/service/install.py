"""`unibus service install`: one command for each kind of service."""

import re
import shutil
import sys
from collections.abc import Iterator
from itertools import chain, count
from pathlib import Path

import click

import unibus
from unibus._errors import NO_DATA_ADVICE
from unibus._machine.server_layout import ServerLayout
from unibus._machine.working_directory import make_absolute
from unibus._util.files import shell_quote
from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples, print_note, print_qr
from unibus.cli.service.steps import (
    check_data_dir,
    checkout_option,
    install_service,
    open_manager,
    require_package,
)
from unibus.cli.text_arguments import SECRET, VERBATIM, TextCommand
from unibus.cli.ui import PING_URL_VARIABLE, add_menu_entry, check_public_url, host_users_option, ping_url_option
from unibus.cli.users.recovery_code import recovery_file_option, run_with_code
from unibus.errors import ConstraintError, InvalidInputError, NotFoundError
from unibus.ops.systemd import host, settings, units
from unibus.ops.systemd.units import KINDS, Service
lazy from unibus import Client
lazy from unibus._machine.network import find_lan_host
lazy from unibus.apps._invite_links import parse_origin
lazy from unibus.apps._setup_link import renew_link
lazy from unibus.apps.pager.phones.pairing import Pairings, hosted_profiles
lazy from unibus.ops.systemd.manager import ServiceManager
lazy from unibus.ops.systemd.whole_server import plan_server
lazy from unibus.server.backup import age
lazy from unibus.server.data_dir import check_not_foreign

_BACKUP_USER = "backup"  # the handle of the backup user, and the name of its profile


def _parse_domain(_context: click.Context, _option: click.Parameter, name: str | None) -> str:
    if name is not None and not re.fullmatch(r"([a-z0-9][a-z0-9-]*\.)+[a-z][a-z0-9-]*", name.lower()):
        raise click.BadParameter(f"{name!r} is not a DNS name such as bus.example.org")
    return (name or "").lower()


_domain_option = click.option(
    "--domain",
    metavar="NAME",
    callback=_parse_domain,
    help="Serve https://NAME through Caddy. Later runs keep this setting.",
)


@click.group(
    "install",
    invoke_without_command=True,
    subcommand_metavar="[SERVICE ...]",
    epilog=examples(
        "unibus service install server --domain home.example.org",
        "unibus service install --domain bus.example.org",
        "unibus service install gateway",
    ),
)
@_domain_option
@click.option("--tls", type=click.Choice(["auto"]), help="Use TLS with a private CA, for a LAN or a bare IP address.")
@click.option("--no-sandbox", is_flag=True, help="Let the node see all your files.")
@checkout_option
@pass_cli
def install(cli: CliContext, domain: str, tls: str | None, *, no_sandbox: bool, checkout: Path | None) -> None:
    """Install and start the node, or another SERVICE.

    Run the command again after changing a setting. The node's settings are in ~/.config/unibus/membershipd.env.
    With --json, `changed` is false if the service was already installed like this and running.
    """
    if click.get_current_context().invoked_subcommand:
        if domain or tls or no_sandbox or checkout:
            raise click.UsageError("these options install the node: put another service's options after its name")
        return
    if domain and tls:
        raise click.UsageError("use either --domain or --tls")
    with open_manager(cli) as manager:
        # Check this before the unit is replaced, because the Go membershipd's unit has the same name.
        check_not_foreign(checkout / "local_files" if checkout else manager.data_dir)
        manager.check_conflict("node", "node")
        if checkout:
            manager.check_checkout(checkout)
        old = manager.services.get("node")
        node = Service("node", "node", domain=domain or (old.domain if old else ""))
        node.sandbox = not no_sandbox and host.sandbox_works()
        if node.domain:
            host.plan_proxy(node, manager.root)  # refuse before the settings change
        manager.configure_node(node, checkout, tls=bool(tls))
        if not (node.sandbox or no_sandbox):
            print_note("warning: there is no sandbox, because user namespaces are unavailable")
        install_service(cli, manager, node, upgrade=bool(checkout))
        for line in _advise_node(manager, checkout, new_address=bool(tls)):
            print_note(line)


@install.command(
    "server",
    epilog=examples(
        "unibus service install server --domain home.example.org",
        "unibus service install server --url https://box.example.ts.net --backups /mnt/backups",
    ),
)
@_domain_option
@click.option("--url", metavar="URL", help="The https:// address at which your own proxy publishes 127.0.0.1:8480.")
@click.option(
    "--backups",
    metavar="DIR",
    type=click.Path(path_type=Path, file_okay=False),
    help="Where to put the nightly backups. Default: the previous setting, or else ~/backups.",
)
@ping_url_option
@pass_cli
def install_server(cli: CliContext, domain: str, url: str | None, backups: Path | None, ping_url: str | None) -> None:
    """Run a whole server at one address, as unibus serve does. Prints the link that sets up the server.

    The server replaces the separate node, gateway, web interface and backup services, and keeps their data, settings
    and DNS names. Put the server's own environment variables in ~/.config/unibus/server.env.
    """
    if domain and url:
        raise click.UsageError("use either --domain or --url")
    with open_manager(cli) as manager:
        _check_overrides(cli)
        check_data_dir(manager)
        manager.check_conflict("server", "server")
        old = manager.services.get("server") or manager.services.get("ui")
        owner = _choose_profile(cli, old) or unibus.profiles.current_profile_name() or "default"
        server = plan_server(
            manager.services,
            owner,
            domain=domain,
            url=str(parse_origin(url)) if url else "",
            backups=make_absolute(backups) if backups else None,
            has_phones=_has_phones(owner),
        )
        if ping_url is not None:
            manager.set_variable(server, PING_URL_VARIABLE, ping_url)
        install_service(cli, manager, server)
        link = renew_link(server.option("url"), ServerLayout.load(), owner)
        if link:
            if not cli.json:
                print_qr(link)
            advice = "to set up the server, open this link within an hour, or repeat this command:"
            cli.print_result({"url": link}, advice, f"  {link}")


@install.command("gateway", epilog=examples("unibus service install gateway --domain alerts.example.org"))
@_domain_option
@pass_cli
def install_gateway(cli: CliContext, domain: str) -> None:
    """Run the gateway. Set its other options as UNIBUS_GATEWAY_FLAGS in ~/.config/unibus/gateway.env."""
    with open_manager(cli) as manager:
        service = _new_service(cli, manager, "gateway", "gateway", domain, "run unibus gateway init --room ROOM")
        if service.domain:
            address = f"--host 127.0.0.1 --port {KINDS['gateway'].port}"
            service.arguments = tuple(f"{address} --public-url https://{service.domain}".split())
        install_service(cli, manager, service)


@install.command("ui", epilog=examples("unibus service install ui --domain chat.example.org"))
@_domain_option
@click.option("--on-bus-host", is_flag=True, help="Allow --domain on the machine that runs the bus.")
@host_users_option
@ping_url_option
@pass_cli
def install_ui(
    cli: CliContext, domain: str, *, on_bus_host: bool, host_users: int | None, ping_url: str | None
) -> None:
    """Run the web interface for the current profile. With --domain, it also serves paired phones.

    Later runs remember --host-users and --ping-url. To turn hosting off, pass --host-users 0. To stop the pings, pass
    an empty --ping-url.
    """
    with open_manager(cli) as manager:
        service = _new_service(cli, manager, "ui", "ui", domain, "run unibus join TOKEN")
        if host_users and not service.domain:
            raise click.UsageError("--host-users needs --domain")
        if service.domain:
            origin = check_public_url(cli, f"https://{service.domain}", on_bus_host=on_bus_host)
            service.arguments = ("--public-url", origin, "--public-port", str(KINDS["ui"].port), "--on-bus-host")
            if host_users is None and (old := manager.services.get("ui")):
                service.arguments += tuple(item for item in old.arguments if item.startswith("--host-users="))
            elif host_users:
                service.arguments += (f"--host-users={host_users}",)
        if ping_url is not None:
            manager.set_variable(service, PING_URL_VARIABLE, ping_url)
        install_service(cli, manager, service)
        add_menu_entry(cli, str(manager.root / "current/bin/python"))


@install.command(
    "bot",
    cls=TextCommand,
    epilog=examples(
        "unibus service install bot echo -- python echo.py", "unibus service install bot resize -- ./resize.sh"
    ),
)
@click.argument("name")
@click.argument("words", type=VERBATIM, metavar="-- COMMAND...", nargs=-1, required=True)
@pass_cli
def install_bot(cli: CliContext, name: str, words: tuple[str, ...]) -> None:
    """Run a bot or a worker in the current directory. The bot uses the profile NAME unless you pass --profile.

    A COMMAND that starts with python or `unibus` runs from the services' release, and is upgraded with that release.
    Put the bot's environment variables in ~/.config/unibus/NAME.env.
    """
    if not units.is_bot_name(name):
        raise InvalidInputError(f"cannot name a bot {name!r}: use a handle that is not the name of another service")
    if not (program := words[0] if words[0] in units.RELEASE_PROGRAMS else shutil.which(words[0])):
        raise InvalidInputError(f"cannot run {words[0]!r}: it is missing or not executable")
    with open_manager(cli) as manager:
        advice = f"invite a user, and run unibus --profile {cli.profile_name or name} join TOKEN"
        service = _new_service(cli, manager, name, "bot", "", advice)
        service.arguments = (program, *words[1:])
        service.directory = str(make_absolute("."))
        invocation = host.show(service.unit).invocation
        install_service(cli, manager, service)
        if host.show(service.unit).invocation == invocation:
            print_note(
                f"{name} was not restarted, so if you have changed its program, the old code is still running. "
                f"to restart it:\n  systemctl --user restart {service.unit}"
            )


@install.command("backup", epilog=examples("unibus service install backup --keep 7"))
@click.option(
    "--encrypt-to",
    "recipients",
    type=SECRET,
    multiple=True,
    metavar="RECIPIENT",
    help="An age or SSH public key, or a file that lists such keys. Repeatable. Later runs keep this setting.",
)
@click.option(
    "--directory",
    type=click.UNPROCESSED,
    metavar="DIR",
    help="Where to put the backups. Default: the previous setting, or else ~/backups.",
)
@click.option(
    "--keep", type=click.IntRange(1), help="How many backups to keep. Default: the previous setting, or else 30."
)
@recovery_file_option
@pass_cli
def install_backup(
    cli: CliContext, recipients: tuple[str, ...], directory: str | None, keep: int | None, recovery_file: Path | None
) -> None:
    """Back up the bus and the services' state, now and every night.

    Without --encrypt-to, the command offers to create a key.

    Backups are taken with the profile `backup`. If that profile does not exist, the command creates it for a new user
    with the `backup` role. You must be an admin to create that user.
    """

    async def create_user(client: Client, code: str | None) -> None:
        taken = {user.handle for user in await client.users()}
        handles = chain([_BACKUP_USER], (f"{_BACKUP_USER}-{number}" for number in count(2)))
        handle = next(handle for handle in handles if handle not in taken)
        own = cli.profile
        token = await client.admin.invite_user("backup", ttl=600, recovery_code=code)
        await unibus.profiles.join_profile(
            token, handle, name=_BACKUP_USER, url=own.url, ca=own.ca, client_cert=own.client_cert
        )
        manager.report(f"created the user {handle} with the backup role")

    with open_manager(cli) as manager:
        manager.check_conflict("backup", "backup")
        old = manager.services.get("backup") or Service("backup", "backup")
        target = units.check_path(make_absolute(Path(directory or old.directory or "~/backups").expanduser()))
        keep = keep or old.keep or units.DEFAULT_KEEP
        _check_overrides(cli)
        require_package(manager, "age")
        recipients = recipients or old.recipients or (_create_key(),)
        run(age.check_recipients(recipients))
        target.mkdir(0o700, parents=True, exist_ok=True)
        if _BACKUP_USER not in {profile.name for profile in unibus.profiles.list_profiles()}:
            run_with_code(cli, recovery_file, create_user)
        keys = [text if text.startswith(("age1", "ssh-")) else str(make_absolute(text)) for text in recipients]
        install_service(cli, manager, units.backup_service(_BACKUP_USER, str(target), keys, keep))


def _has_phones(profile_name: str) -> bool:
    try:
        profile = unibus.profiles.load_profile(profile_name)
    except NotFoundError:
        return False
    return bool(Pairings(profile).browsers() or hosted_profiles(profile))


def _choose_profile(cli: CliContext, old: Service | None) -> str | None:
    """Return the name of the profile that the user gave, or else the profile of the installed service `old`.

    Only a bot may change its profile, because phones and tokens belong to one profile.
    """
    if old is None:
        return cli.profile_name
    if old.kind != "bot" and cli.profile_name not in {None, old.profile}:
        raise ConstraintError(
            f"the service {old.name} runs as the profile {old.profile}, whose phones or tokens would stop working: "
            f"install the service for {cli.profile_name} under another Unix account, "
            f"or first run unibus service uninstall {old.name}"
        )
    return cli.profile_name or old.profile


def _create_key() -> str:
    """Create an age key, show its private key once, and return its public key."""
    if not (sys.stdin.isatty() and click.confirm("Create a key for the backups?", default=True, err=True)):
        raise click.UsageError("pass --encrypt-to, or run this on a terminal to create a key")
    *_, public, secret = host.run("age-keygen").stdout.split()
    print_note(f"\n  {secret}\n\nthis key is shown only now, and is not stored. no backup can be restored without it")
    click.confirm("Have you saved it away from this machine?", abort=True, err=True)
    return public


def _check_overrides(cli: CliContext) -> None:
    if given := [name.replace("_", "-") for name, value in cli.overrides.items() if value]:
        raise click.UsageError(f"a service uses a saved profile: omit --{given[0]} and its variable")


def _new_service(cli: CliContext, manager: ServiceManager, name: str, kind: str, domain: str, advice: str) -> Service:
    """Return a service that uses a saved profile, and select that profile.

    The web interface defaults to the user's current profile, and other services to the profile called `name`.
    """
    _check_overrides(cli)
    manager.check_conflict(name, kind)
    old = manager.services.get(name)
    default = None if kind == "ui" else name
    try:
        cli.profile = unibus.profiles.load_profile(_choose_profile(cli, old) or default)
    except NotFoundError as error:
        raise NotFoundError(f"the service {name} has no profile: {advice}") from error
    return Service(name, kind, cli.profile.name, domain=domain or (old.domain if old else ""))


def _advise_node(manager: ServiceManager, checkout: Path | None, *, new_address: bool) -> Iterator[str]:
    scheme, address = host.show(units.NODE_UNIT).status.partition(",")[0].split()
    url = f"{scheme}://" + re.sub(r"^\[::]:", "[::1]:", re.sub(r"^0\.0\.0\.0:", "127.0.0.1:", address))
    program = shell_quote(checkout / ".venv/bin/unibus") if checkout else "unibus"
    node_settings = settings.read(manager.settings_path(manager.services["node"]))
    invite = f"{program} user invite --handle THEIR-HANDLE"
    port = address.rpartition(":")[2]
    has_auto_tls = re.search(r"(?m)^[^#\n]*(UNIBUS_TLS=|--tls[ =]).?auto", node_settings)
    has_own_certificate = scheme == "https" and not has_auto_tls
    if has_own_certificate:
        program += f" --url https://NAME-IN-THE-CERTIFICATE:{port}"
    elif url != "http://127.0.0.1:8470":
        ca = f" --ca {shell_quote(manager.data_dir / 'tls/ca.crt')}" if scheme == "https" else ""
        program += f" --url {shell_quote(url)}{ca}"
    if (token := manager.data_dir / "bootstrap-token").exists():
        yield NO_DATA_ADVICE
        yield f"become the first admin of this bus:\n  {program} init YOUR-HANDLE --token-file {shell_quote(token)}"
    elif new_address:
        yield (
            "if the node's address has changed, each user runs this command "
            f"(on another machine, with this host's name in the URL):\n  {program} profile save"
        )
    # The admin's profile keeps the loopback address, which still works after the host's address has changed.
    has_public_url = re.search(r"(?m)^[^#\n]*(UNIBUS_PUBLIC_URL=.|--public-url)", node_settings)
    if address.startswith(("0.0.0.0:", "[::]:")) and not (has_public_url or has_own_certificate):
        yield (
            "invite a user on another machine (without --public-url, an invite works only on this machine):\n"
            f"  {invite} --public-url {scheme}://{find_lan_host()}:{port}"
        )
