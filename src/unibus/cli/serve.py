"""`unibus serve`: run a whole server in the foreground."""

import os
import signal
import sys
from contextlib import suppress
from pathlib import Path
lazy import asyncio

import click

from unibus._errors import StartupError
from unibus._util.platforms import require_server_support
from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples, print_qr
from unibus.cli.ui import ping_url_option
lazy from unibus._machine.sd_notify import feed_watchdog, send_fields, socket_address
lazy from unibus._machine.server_layout import ServerLayout
lazy from unibus.apps._setup_link import renew_link
lazy from unibus.ops.serve import checks, container
lazy from unibus.ops.serve.server import NAME, SPARE_COUNT, run_server
lazy from unibus.ops.serve.settings import Settings, choose_address
lazy from unibus.ops.serve.spares import Spare, fork_spares
lazy from unibus.server.daemon.config.proxy import parse_trusted_proxies


@click.command(
    "serve",
    epilog=examples(
        "unibus serve",
        "unibus serve --domain home.example.org",
        "unibus serve --url https://box.example.ts.net --trusted-proxy 127.0.0.1",
    ),
)
@click.option(
    "--domain",
    envvar="UNIBUS_DOMAIN",
    show_envvar=True,
    metavar="NAME",
    help="Serve https://NAME on ports 80 and 443, and obtain its certificate.",
)
@click.option(
    "--url",
    envvar="UNIBUS_PUBLIC_URL",
    show_envvar=True,
    metavar="URL",
    help="The https:// address at which your own proxy or tunnel publishes the plain port.",
)
@click.option(
    "--listen",
    envvar="UNIBUS_LISTEN",
    show_envvar=True,
    metavar="ADDRESS:PORT",
    show_default="127.0.0.1:8480",
    help="The plain port.",
)
@click.option(
    "--trusted-proxy",
    "trusted_proxies",
    envvar="UNIBUS_TRUSTED_PROXY",
    show_envvar=True,
    multiple=True,
    metavar="ADDRESS",
    help="Accept X-Forwarded-For from this address or network. Repeatable.",
)
@click.option(
    "--backups",
    envvar="UNIBUS_BACKUPS",
    show_envvar=True,
    metavar="DIR",
    type=click.Path(path_type=Path, file_okay=False),
    show_default="~/backups",
    help="Where to put the nightly backups, ideally on another disk.",
)
@ping_url_option
@pass_cli
def command(
    cli: CliContext,
    domain: str | None,
    url: str | None,
    listen: str | None,
    trusted_proxies: tuple[str, ...],
    backups: Path | None,
    ping_url: str | None,
) -> None:
    """Run the node, the gateway and the web interface behind one address, and restart any that fails.

    The first start prints a link that sets up the bus. Without --domain or --url, the address is http://localhost:8480.
    The server needs Caddy. It holds the keys of its operator, the user of the current profile, and can read their
    rooms. If that profile's bus is elsewhere, no node is started.
    """
    require_server_support()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))  # without a handler, PID 1 ignores SIGTERM
    for name, value in cli.overrides.items():
        if value:
            option = name.replace("_", "-")
            raise StartupError(f"a server uses a saved profile: omit the global option --{option} and its variable")
    layout = ServerLayout.load()
    checks.check_restore(layout)
    address = choose_address(domain, url, listen, layout)
    if not (domain or url):
        checks.check_default_address(layout)
    networks = parse_trusted_proxies(trusted_proxies).networks
    spares = click.get_current_context().with_resource(fork_spares(SPARE_COUNT))  # before a profile's keys are read
    owner = checks.find_profile(cli.profile_name)
    checks.check_profiles(owner, layout)
    if backups is None and layout.in_container:
        backups = container.find_backup_volume()
    settings = Settings(
        address=address,
        layout=layout,
        owner=owner.name if owner else cli.profile_name,
        has_node=layout.runs_node(owner.url if owner else None),
        trusted_proxies=tuple(map(str, networks)),
        ping_url=ping_url,
        environment=dict(os.environ),
        backups=(backups or Path.home() / "backups").absolute(),
    )
    run(_serve(cli, settings, spares))


async def _serve(cli: CliContext, settings: Settings, spares: list[Spare]) -> None:
    def log(component: str, text: str) -> None:
        with suppress(OSError):  # a full disk or a closed pipe is no reason to stop serving
            cli.print_result({"part": component, "message": text}, f"{component:10} {text}")

    async def on_ready() -> None:
        _offer_first_run(cli, settings)
        send_fields(socket_address(os.environ.get("NOTIFY_SOCKET", "")), {"READY": "1"})

    def stop() -> None:
        if not server.cancelling():  # a second signal must not interrupt the shutdown
            log(NAME, "stopping")
            server.cancel()

    server = asyncio.create_task(run_server(settings, spares, log, on_ready), name="server")
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:  # nohup ignores SIGHUP
            asyncio.get_running_loop().add_signal_handler(number, stop)
    watchdog = asyncio.create_task(feed_watchdog(), name="watchdog")
    with suppress(asyncio.CancelledError):
        await server
    watchdog.cancel()


def _offer_first_run(cli: CliContext, settings: Settings) -> None:
    """Print the setup link, unless the bus is already set up.

    Under systemd, the installer prints the link instead, because other users may be able to read the journal.
    """
    if _is_journal(sys.stdout.fileno()):
        return
    link = renew_link(settings.address.origin, settings.layout, settings.owner)
    if link is None:
        return
    if not cli.json:
        print_qr(link)
    cli.print_result(
        {"setup_url": link},
        "open this private link to set up the server. it lasts an hour, and a restart prints a new one:",
        f"  {link}",
    )


def _is_journal(descriptor: int) -> bool:
    """Return whether a file descriptor writes to systemd's journal.

    A desktop's terminals can inherit JOURNAL_STREAM, so the variable must name this very stream (systemd.exec(5)).
    """
    status = os.fstat(descriptor)
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"
