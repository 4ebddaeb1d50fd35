"""`unibus service`: run a whole server or its separate components, bots and backups under systemd."""

from collections.abc import Sequence
from pathlib import Path

import click

from unibus._errors import NO_DATA_ADVICE, StartupError
from unibus._machine.backup_status import BackupStatus
from unibus._machine.server_layout import ServerLayout
from unibus._util.platforms import require_server_support
from unibus._util.usage import NameList, require_known, resembles_secret
from unibus.cli.context import CliContext, pass_cli, run_with_cleanup
from unibus.cli.output import examples, print_line, print_note, sanitize
from unibus.cli.service.install import install
from unibus.cli.service.status import list_state_directories, print_status
from unibus.cli.service.steps import (
    check_data_dir,
    checkout_option,
    install_service,
    open_manager,
    require_package,
    run_as_root,
)
from unibus.errors import NotFoundError
from unibus.ops.systemd import host
from unibus.ops.systemd.units import Service
lazy from unibus.cli.service.restore import prepare, restore_files
lazy from unibus.ops.backups.nightly import back_up
lazy from unibus.ops.backups.restore import finish_restore
lazy from unibus.ops.backups.whole_server import back_up_server
lazy from unibus.ops.systemd.installation import Installation
lazy from unibus.ops.systemd.manager import ServiceManager
lazy from unibus.profiles import resolve_profile


@click.group("service")
def command() -> None:
    """Run a whole server or its separate components, bots and backups as your systemd user services."""


command.add_command(install)


@command.command("nightly", epilog=examples("unibus service nightly"))
# `unibus serve` passes this, to back up the whole server even if a backup service is installed.
@click.option("--server", is_flag=True, hidden=True)
@pass_cli
def nightly(cli: CliContext, *, server: bool) -> None:
    """Take the nightly backup of the whole server now.

    The nightly backup contains the bus and the services' keys, tokens and phones, while `unibus backup` saves only the
    bus. For `unibus serve` and the container, this command does not need systemd.
    """
    require_server_support()
    report = print_note if cli.json else print_line
    layout = ServerLayout.load()
    installation = Installation(layout.root.resolve())
    if "backup" in installation.services and not server:
        # The current profile may be for another bus.
        profile_name = cli.profile_name or installation.services["backup"].profile
        cli.profile = resolve_profile(profile_name, **cli.overrides)
        run_with_cleanup(back_up(installation, cli.profile, cli.connect, report))
        return
    status = BackupStatus.load(layout.root)
    if status is None:
        raise NotFoundError("no backups are scheduled: set up a whole server, or run unibus service install backup")
    run_with_cleanup(back_up_server(layout, status, report))


@command.command(
    "restore",
    epilog=examples("unibus service restore ~/backups", "unibus service restore ~/backups --decrypt-with backup.key"),
)
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False, exists=True))
@click.option(
    "--decrypt-with",
    type=click.Path(path_type=Path, exists=True),
    help="The file with the private key, or with the recovery code. By default, the command asks for the recovery "
    "code.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@pass_cli
def restore(cli: CliContext, directory: Path, decrypt_with: Path | None, *, yes: bool) -> None:
    """Restore a whole server from its nightly backups.

    DIRECTORY contains the backups. The command restores the bus and all services on a new host or volume. It first
    shows what it will run, and replaces no file. If the command is interrupted, run it again.

    Restoring a backup of `unibus serve` needs only the operator's recovery code, and no systemd.

    To restore only the bus, from a file that `unibus backup` wrote, use `unibus restore`.
    """
    with open_manager(cli, needs_systemd=False) as manager:
        require_package(manager, "age")
        plan = prepare(manager, directory, decrypt_with)
        owner = plan.manifest.server_owner
        uses_systemd = not owner or (bool(plan.services) and host.has_systemd())
        if uses_systemd:
            host.check_host()
        if uses_systemd and owner:
            check_data_dir(manager)
        restore_files(plan, manager.report, yes=yes)
        if uses_systemd:
            _install_restored(cli, manager, plan.services)
        finish_restore(manager)
        if owner and not (uses_systemd and any(service.kind == "server" for service in plan.services)):
            print_note(f"now start the server as before, at {sanitize(plan.manifest.server_origin)}")
        if owner:
            print_note(f"to sign in as an administrator, run unibus --profile {owner} ui pair NAME --admin")
        if plan.manifest.includes_node or not owner:
            print_note("tell your users: those who have seen later changes must run unibus rollback accept")


def _install_restored(cli: CliContext, manager: ServiceManager, services: Sequence[Service]) -> None:
    errors = []
    for service in services:
        if service.kind == "node":
            service.sandbox = service.sandbox and host.sandbox_works()
            manager.configure_node(service, None, tls=False)
        elif service.kind == "backup":
            Path(service.directory).mkdir(0o700, parents=True, exist_ok=True)
        try:
            install_service(cli, manager, service)
        except StartupError as error:
            if service.is_central:
                raise
            errors.append(error.message)  # one service's missing program must not hold up the other services
    if errors:
        raise StartupError("; ".join([*errors, "fix that, then repeat this command"]))


@command.command("status")
@pass_cli
def status(cli: CliContext) -> None:
    """List the services and the directories that hold their state.

    The exit status is 1 unless all services work.
    """
    with open_manager(cli, lock=False, installed=True) as manager:
        if "node" in manager.services and (manager.data_dir / "bootstrap-token").exists():
            print_note(f"node: there is no bus in {manager.data_dir} yet; {NO_DATA_ADVICE}")
        if not print_status(cli, manager, list(manager.services.values())):
            raise click.exceptions.Exit(1)


@command.command("upgrade", epilog=examples("unibus service upgrade", "unibus service upgrade path/to/new.whl"))
@click.argument("wheel", type=click.Path(path_type=Path, dir_okay=False, exists=True), required=False)
@pass_cli
def upgrade(cli: CliContext, wheel: Path | None) -> None:
    """Move all services to a new release.

    The new release is WHEEL, or by default the version that runs this command. The new release is built beside the
    current release. If a service that worked before fails within 30 s of the upgrade, or can connect only with the
    previous release, all services go back to the previous release.

    If the release needs a newer Python, the command finds an installed one, or changes nothing. The command also
    repairs the services after Python was replaced. If the command is interrupted, run it again.
    Inside one of the services, such as in a worker's job, start the command with `systemd-run --user`.
    """
    with open_manager(cli, installed=True) as manager:
        manager.upgrade(wheel)
        print_status(cli, manager, list(manager.services.values()))


@command.command("rollback")
@pass_cli
def rollback(cli: CliContext) -> None:
    """Move all services back to the previous release.

    This command undoes an upgrade, and refuses if a write would be lost. `unibus rollback` is unrelated: members run it
    after the bus was restored from a backup.
    """
    with open_manager(cli, installed=True) as manager:
        manager.rollback()
        print_status(cli, manager, list(manager.services.values()))


@command.command("uninstall", epilog=examples("unibus service uninstall", "unibus service uninstall gateway"))
@click.argument("names", cls=NameList, metavar="[NAME]...", nargs=-1)
@checkout_option
@pass_cli
def uninstall(cli: CliContext, names: tuple[str, ...], checkout: Path | None) -> None:
    """Stop and remove all services, or the named ones. Their data, identities and settings are kept."""
    with open_manager(cli) as manager:
        if checkout:
            manager.check_checkout(checkout)
        if resembles_secret(names):
            require_known(names, manager.services, "service")
        if unknown := [name for name in names if name not in manager.services]:
            raise NotFoundError(f"there is no service named {unknown[0]}: see unibus service status")
        removed = list(dict.fromkeys(names or [*manager.services][::-1]))
        kept = sorted({path for name in removed for path in list_state_directories(manager, manager.services[name])})
        run_as_root(manager, manager.uninstall(removed), "to remove the sites from Caddy")
        cli.print_result({"removed": removed, "kept": kept}, *(f"kept {path}" for path in kept))
