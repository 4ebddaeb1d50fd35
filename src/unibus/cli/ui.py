"""`unibus ui`: serve the web interface on loopback and open it."""

import socket
import sys
import tempfile
import threading
import webbrowser
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from unibus import _facade
from unibus._errors import StartupError
from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples, print_note, with_global_options
from unibus.errors import ConstraintError, InvalidInputError, UnavailableError

if TYPE_CHECKING:
    from unibus import Client

DEFAULT_PUBLIC_PORT = 8472
_PROGRAM = "from unibus.cli.start import command; command()"
_IN_FOREGROUND = "unibus is running at this private link (Ctrl-C stops it):"
_IN_BACKGROUND = "unibus is running at this private link (unibus ui --stop stops it):"


@click.command("ui", epilog=examples("unibus ui", "unibus ui --background", "unibus ui --stop", "unibus ui --demo"))
@click.option(
    "--port", type=click.IntRange(0, 65535), help="Port on 127.0.0.1, or 0 for a new one.  [default: the last one]"
)
@click.option("--no-browser", is_flag=True, help="Only print the link.")
@click.option("--background", is_flag=True, help="Keep running after this command and its terminal have ended.")
@click.option("--stop", is_flag=True, help="Stop the running interface.")
@click.option("--demo", is_flag=True, help="Use a temporary bus with sample rooms and a bot.")
@click.option("--public-url", metavar="URL", help="Also serve paired phones, through a proxy at this https:// address.")
@click.option(
    "--public-port",
    type=click.IntRange(1, 65535),
    default=DEFAULT_PUBLIC_PORT,
    show_default=True,
    help="Port on 127.0.0.1 for that proxy.",
)
@click.option("--on-bus-host", is_flag=True, help="Allow --public-url on the machine that runs the bus.")
@pass_cli
def command(
    cli: CliContext,
    port: int | None,
    no_browser: bool,
    background: bool,
    stop: bool,
    demo: bool,
    public_url: str | None,
    public_port: int,  # noqa: ARG001
    on_bus_host: bool,
) -> None:
    """Chat and manage the bus in your browser.

    The page is served from this machine, and your keys never leave this process. If the interface is already running
    for this profile, this opens it. Without a profile, it asks for an invite. Anyone on this machine who has the link
    can act as you.
    """
    if background + stop + demo > 1:
        raise click.UsageError("use only one of --background, --stop and --demo")
    if public_url:
        check_public_url(cli, public_url, on_bus_host=on_bus_host)
    if stop:
        run(_stop(cli))
    elif demo:
        run(_serve_demo(cli, port, browser=not no_browser))
    else:
        run(_open(cli, port, browser=not no_browser, background=background))


def check_public_url(cli: CliContext, text: str, *, on_bus_host: bool) -> str:
    """Check that this profile may serve phones at a URL, and return its origin. Call this outside the event loop.

    On the bus's host it asks for a confirmation, unless `on_bus_host` gives it.
    """
    from yarl import URL

    origin = ""
    with suppress(ValueError):
        if (url := URL(text)).scheme == "https" and url.path_qs == "/" and not (url.user or url.fragment):
            origin = str(url.origin())
    if not origin:
        raise InvalidInputError(
            f"invalid public URL {text!r}: expected https://NAME or https://NAME:PORT, with no path"
        )

    async def check_recovery_code(client: "Client") -> None:
        if _facade.directory_of(client).recovery_key(client.user_id) is None:
            raise ConstraintError("whoever breaks into this machine could take over your user: run unibus recovery new")

    with suppress(UnavailableError):  # it must start before the bus does, so the listener checks this too
        cli.run_with_client(check_recovery_code)
    if not on_bus_host and any(_is_this_machine(node.host or "") for node in _facade.parse_urls(cli.url)):
        print_note("this machine also runs the bus: whoever controls it gets your keys, and can read all your rooms")
        if not (sys.stdin.isatty() and click.confirm("Serve phones from it anyway?", err=True)):
            raise InvalidInputError("nothing was started: use another machine, or pass --on-bus-host")
    return origin


def _is_this_machine(host: str) -> bool:
    with suppress(OSError):
        for family, kind, _, _, address in socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM):
            with suppress(OSError), socket.socket(family, kind) as probe:
                probe.bind(address)
                return True
    return Path("/opt/unibus/membershipd.env").exists()  # behind NAT, the bus's address is on no interface


async def _open(cli: CliContext, port: int | None, *, browser: bool, background: bool) -> None:
    import asyncio

    from unibus.apps._web import wait_for_stop
    from unibus.apps.ui.account import Account
    from unibus.apps.ui.instance import Instance

    account = Account.load(cli.profile_name, cli.overrides)
    instance = Instance.of(cli.profile_name, cli.overrides)
    last_port, link, stopped = instance.port, await instance.find(), asyncio.Event()
    if link and port not in {None, last_port}:
        raise StartupError(f"unibus ui is already running on port {last_port}: run unibus ui --stop first")
    foreground = not link and not background
    async with AsyncExitStack() as stack:
        if foreground:
            link = await stack.enter_async_context(instance.serve(account, port, stopped.set))
        link = link or await instance.start_detached(_server_command(cli, port))
        if port is None and last_port not in {None, instance.port}:
            print_note(f"another program has taken port {last_port}: close the tabs that use it, without reloading")
        _announce(cli, link, instance.directory if browser else None, foreground=foreground)
        if foreground:
            await wait_for_stop(stopped)
        elif background and browser:
            add_menu_entry(cli)


def add_menu_entry(cli: CliContext, python: str = sys.executable) -> None:
    """Add an entry to the desktop's menu that opens this profile's interface, and starts it if necessary."""
    from unibus.apps.ui.menu import install_menu_entry

    options = {"profile": cli.profile_name, **cli.overrides}
    values = {name: value.absolute() if isinstance(value, Path) else value for name, value in options.items() if value}
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in values.items()]
    install_menu_entry([python, "-P", "-c", _PROGRAM, "ui", "--background", *flags], cli.profile_name)


async def _stop(cli: CliContext) -> None:
    from unibus.apps.ui.instance import Instance

    stopped = await Instance.of(cli.profile_name, cli.overrides).stop()
    cli.print_result({"stopped": stopped}, "unibus ui has stopped" if stopped else "unibus ui is not running")


async def _serve_demo(cli: CliContext, port: int | None, *, browser: bool) -> None:
    from unibus.apps._web import wait_for_stop
    from unibus.apps.ui.account import Account
    from unibus.apps.ui.demo import sample_bus
    from unibus.apps.ui.server import serve_ui
    from unibus.cli.demo import run_daemon

    async with AsyncExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="unibus-ui-")))
        url = await stack.enter_async_context(run_daemon(directory / "data"))
        token = (directory / "data" / "bootstrap-token").read_text()
        account = Account(await stack.enter_async_context(sample_bus(url, token, directory)))
        link = await stack.enter_async_context(serve_ui(account, port or 0))
        _announce(cli, link, directory if browser else None, foreground=True)
        await wait_for_stop()


def _server_command(cli: CliContext, port: int | None) -> list[str]:
    options = {"profile": cli.profile_name, **cli.overrides, "port": port}
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in options.items() if value is not None]
    return [sys.executable, "-P", "-c", _PROGRAM, "ui", "--no-browser", *flags]


def _announce(cli: CliContext, link: str, redirect_directory: Path | None, *, foreground: bool) -> None:
    """Print the link, and open it if there is a private directory for the redirect."""
    from unibus.apps.ui.server import write_redirect

    cli.print_result({"url": link}, _IN_FOREGROUND if foreground else with_global_options(_IN_BACKGROUND), f"  {link}")
    if redirect_directory is not None:
        # In a thread, because some browsers block until they exit.
        page = write_redirect(link, redirect_directory)
        threading.Thread(target=webbrowser.open, args=[page], daemon=foreground).start()
