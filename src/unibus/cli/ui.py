"""`unibus ui`: serve the web interface on loopback and open it."""

import re
import shutil
import socket
import sys
import tempfile
import threading
import webbrowser
from contextlib import AsyncExitStack, suppress
from pathlib import Path
lazy import asyncio

import click
lazy from yarl import URL

from unibus._errors import StartupError
from unibus._machine.profile_files import ProfileFile
from unibus._machine.server_layout import MAX_HOSTED_USERS, ServerPorts
from unibus._util.platforms import require_node_support
from unibus.cli.context import CliContext, in_server_option, pass_cli, run, run_with_cleanup
from unibus.cli.hosted import command as hosted_command
from unibus.cli.output import examples, format_time, print_note, print_qr, sanitize, with_global_options
from unibus.cli.text_arguments import SECRET
from unibus.errors import ConstraintError, InvalidInputError, UnavailableError, UnibusError
lazy from unibus import Client
lazy from unibus._util.tasks import BackgroundTasks
lazy from unibus.apps._invite_links import parse_origin
lazy from unibus.apps._sources.management import LocalGateway
lazy from unibus.apps._web import wait_for_stop
lazy from unibus.apps.gateway.server import GatewayOptions, listen
lazy from unibus.apps.pager.phones.pairing import CODE_LIFETIME, Pairings, hosted_profiles
lazy from unibus.apps.pager.preferences.file import Preferences
lazy from unibus.apps.ui.demo import SOURCES_ROOM, add_sample_sources, ask_sample_question, sample_bus
lazy from unibus.apps.ui.demo_fleet import start_sample_fleet
lazy from unibus.apps.ui.demo_jobs import start_sample_jobs
lazy from unibus.apps.ui.instance import Instance
lazy from unibus.apps.ui.menu import install_menu_entry
lazy from unibus.apps.ui.public.access import PublicOptions
lazy from unibus.apps.ui.server import serve_ui, write_redirect
lazy from unibus.apps.ui.session.account import Account
lazy from unibus.cli.demo import run_daemon
lazy from unibus.client._http.nodes import parse_urls

DEFAULT_PUBLIC_PORT = ServerPorts().interface
PING_URL_VARIABLE = "UNIBUS_PING_URL"
_PROGRAM = "from unibus.cli.start import command; command()"
_TEXT_BROWSERS = {"elinks", "links", "links2", "lynx", "w3m"}
_IN_FOREGROUND = "unibus is running at this private link (Ctrl-C stops it):"
_IN_BACKGROUND = "unibus is running at this private link (unibus ui --stop stops it):"
host_users_option = click.option(
    "--host-users",
    metavar="N",
    type=click.IntRange(0, MAX_HOSTED_USERS),
    help="Hold the keys of up to N invited people who have only a browser. This machine can read their rooms.",
)


def _parse_ping_url(_context: click.Context, _option: click.Parameter, text: str | None) -> str | None:
    if not text:
        return text
    with suppress(ValueError):
        url = URL(text)
        if url.scheme in {"http", "https"} and url.host and not re.search(r"[\s\"'\\]", text):
            return text
    raise click.BadParameter("expected an address such as https://hc-ping.com/UUID, without spaces or quotes")


ping_url_option = click.option(
    "--ping-url",
    type=SECRET,
    metavar="URL",
    envvar=PING_URL_VARIABLE,
    show_envvar=True,
    callback=_parse_ping_url,
    help="Request this address of an outside monitor every minute, while alerts can arrive.",
)


@click.group(
    "ui",
    invoke_without_command=True,
    subcommand_metavar="[COMMAND ...]",
    epilog=examples(
        "unibus ui",
        "unibus ui --background",
        "unibus ui --stop",
        "unibus ui --demo",
        "unibus ui --public-url https://chat.example.org",
    ),
)
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    help="A fixed port on 127.0.0.1, for a machine that only you use. Open tabs then"
    " outlast a restart.  [default: a new one]",
)
@click.option("--no-browser", is_flag=True, help="Only print the link.")
@click.option("--background", is_flag=True, help="Keep running after this command and its terminal have ended.")
@click.option("--stop", is_flag=True, help="Stop the running interface.")
@click.option("--demo", is_flag=True, help="Use a temporary bus with sample rooms, machines and a bot.")
@click.option("--public-url", metavar="URL", help="Also serve paired phones, through a proxy at this https:// address.")
@click.option(
    "--public-port",
    type=click.IntRange(1, 65535),
    default=DEFAULT_PUBLIC_PORT,
    show_default=True,
    help="Port on 127.0.0.1 to which the proxy of --public-url forwards.",
)
@click.option("--on-bus-host", is_flag=True, help="Allow --public-url on the machine that runs the bus.")
@click.option("--push-service", metavar="URL", multiple=True, help="Allow a push service on a private network.")
@host_users_option
@in_server_option
@ping_url_option
@pass_cli
def command(
    cli: CliContext,
    port: int | None,
    *,
    no_browser: bool,
    background: bool,
    stop: bool,
    demo: bool,
    public_url: str | None,
    public_port: int,
    on_bus_host: bool,
    push_service: tuple[str, ...],
    host_users: int | None,
    in_server: bool,
    ping_url: str | None,
) -> None:
    """Chat and manage the bus in your browser.

    The page is served from this machine, and your keys never leave this process. If the interface is already running
    for this profile, the command opens the running interface. Without a profile, the page asks for an invite. Anyone on
    this machine who has the link can act as you.
    """
    if click.get_current_context().invoked_subcommand is not None:
        return
    if background + stop + demo > 1:
        raise click.UsageError("use only one of --background, --stop and --demo")
    if host_users and not public_url:
        raise click.UsageError("--host-users needs --public-url")
    if in_server and (background or not public_url):
        raise click.UsageError("--in-server needs --public-url, and cannot be used with --background")
    public = None
    if public_url:
        if stop or demo:
            raise click.UsageError("--public-url cannot be used with --stop or --demo")
        services = [parse_origin(url) for url in push_service]
        # A whole server has already checked its address, which may be http://localhost. It also starts the interface
        # before there is a profile to check.
        origin = public_url if in_server else check_public_url(cli, public_url, on_bus_host=on_bus_host)
        public = PublicOptions(origin, public_port, services, host_users or 0, in_server=in_server)
    if stop:
        run(_stop(cli))
    elif demo:
        require_node_support()
        run_with_cleanup(_serve_demo(cli, port, browser=not no_browser))
    else:
        run(_open(cli, port, public, ping_url, browser=not no_browser, background=background))


command.add_command(hosted_command)


@command.command("pair", epilog=examples("unibus ui pair iphone", "unibus ui pair laptop --admin"))
@click.argument("name")
@click.option("--admin", is_flag=True, help="Let this browser also manage rooms, members and sources.")
@pass_cli
def pair(cli: CliContext, name: str, *, admin: bool) -> None:
    """Let your phone or another browser act as you.

    Shows a QR code and a one-time code. Run this command on the machine that serves --public-url, with the same
    profile.

    The browser gets no keys, and works only while this interface runs. `unibus device link` gives a computer your keys,
    and `unibus user invite` adds another person.
    """
    code, link = _open_pairings(cli).add(name, admin=admin)
    if not cli.json:
        print_qr(link)
    cli.print_result(
        {"name": name, "url": link, "code": code, "seconds": CODE_LIFETIME},
        f"scan this, or open {link.partition('#')[0]} and type {code}",
        f"this code works once, for {CODE_LIFETIME // 60} minutes",
        "whoever uses it can read all your history, and can write, command bots and approve as you",
        *(["they can also manage rooms and sources, and invite, reset and revoke members"] if admin else []),
    )


@command.command("phones", epilog=examples("unibus ui phones"))
@pass_cli
def list_phones(cli: CliContext) -> None:
    """List the paired phones and other browsers."""
    browsers = _open_pairings(cli).browsers().values()
    rows = [
        (
            browser.name,
            format_time(browser.used_at) if browser.used_at else "not paired yet",
            browser.problem or ("on" if browser.subscription else "off"),
            "yes" if browser.admin else "no",
        )
        for browser in browsers
    ]
    cli.print_table((browser.describe() for browser in browsers), ("NAME", "LAST USE", "NOTIFICATIONS", "ADMIN"), rows)


@command.command("unpair", epilog=examples("unibus ui unpair iphone"))
@click.argument("name")
@pass_cli
def unpair(cli: CliContext, name: str) -> None:
    """Cut a phone off at once, or cancel its code.

    The command then lists the rooms whose notifications are silenced, because a thief could have silenced them.
    """
    browser = _open_pairings(cli).remove(name)
    cli.print_result({"unpaired": name}, f"unpaired {sanitize(name)}")
    if browser.admin and browser.token:
        print_note(
            "the running interface cancels that browser's unused invites and links. "
            "unpairing does not take back what the browser has read or revoked"
        )
        print_note(
            "to remove the users, members, browsers and tokens that the browser added, "
            "open Settings as an administrator"
        )
    _note_silenced(cli)


def _note_silenced(cli: CliContext) -> None:
    try:
        preferences = Preferences.load(ProfileFile.UI_PREFERENCES.beside(cli.state_path))
    except UnibusError as error:  # the phone is cut off all the same
        print_note(f"cannot tell which rooms are silenced: {error.message}")
        return
    if not preferences.notifications.describe_silenced(None):
        return
    labels = None
    with suppress(UnibusError):  # unpairing needs no bus
        labels = {room.id: room.name for room in cli.run_with_client(lambda client: client.rooms())}
    if silenced := preferences.notifications.describe_silenced(labels):
        print_note(sanitize(silenced))
        print_note(
            "whoever had the phone could have chosen these notification settings: "
            "change them in the web interface, at the top of each room"
        )


def _open_pairings(cli: CliContext) -> Pairings:
    return Pairings(cli.profile)


def check_public_url(cli: CliContext, text: str, *, on_bus_host: bool) -> str:
    """Check that this profile may serve phones at a URL, and return the URL's origin. Call outside the event loop.

    On the machine that runs the bus, the user must confirm, unless `on_bus_host` is set.
    """
    origin = str(parse_origin(text))

    async def check_recovery_code(client: Client) -> None:
        if client.devices.recovery_key is None:
            raise ConstraintError("whoever breaks into this machine could take over your user: run unibus recovery new")

    # The interface must be able to start before the bus, so its listener repeats this check.
    with suppress(UnavailableError):
        cli.run_with_client(check_recovery_code)
    if not on_bus_host and any(_is_this_machine(node.host or "") for node in parse_urls(cli.url)):
        print_note("this machine also runs the bus: whoever controls it gets your keys, and can read all your rooms")
        if not (sys.stdin.isatty() and click.confirm("Serve phones from this machine anyway?", err=True)):
            raise InvalidInputError("nothing was started: use another machine, or pass --on-bus-host")
    return origin


def _is_this_machine(host: str) -> bool:
    with suppress(OSError):
        for family, kind, _, _, address in socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM):
            with suppress(OSError), socket.socket(family, kind) as probe:
                probe.bind(address)
                return True
    return (Path.home() / ".config/unibus/membershipd.env").exists()  # behind NAT, no network interface has the address


async def _open(
    cli: CliContext,
    port: int | None,
    public: PublicOptions | None,
    ping_url: str | None,
    *,
    browser: bool,
    background: bool,
) -> None:
    account = Account.load(cli.profile_name, cli.overrides)
    instance = Instance.of(cli.profile_name, cli.overrides)
    last_port = instance.port
    link = await instance.find()
    stopped = asyncio.Event()
    # After an upgrade, the running interface would serve the new scripts with its old code, so stop it. An interface
    # that is a service has its own release, and is left alone.
    if link and instance.is_outdated and not (Path.home() / ".config/systemd/user/unibus-ui.service").exists():
        own = None if public else account.profile
        if own and (Pairings(own).browsers() or hosted_profiles(own)):
            raise StartupError("another version is running: run unibus ui --stop, then start it with your --public-url")
        await instance.stop()
        print_note("stopped the interface of another version")
        link = None
    if link and (public or port not in {None, last_port}):
        raise StartupError(f"unibus ui is already running on port {last_port}: run unibus ui --stop first")
    if link and ping_url:
        print_note("unibus ui is already running: to change its --ping-url, run unibus ui --stop first")
    foreground = not link and not background
    async with AsyncExitStack() as stack:
        if foreground:
            link = await stack.enter_async_context(instance.serve(account, port, stopped.set, public, ping_url))
        variables = {PING_URL_VARIABLE: ping_url or ""}
        link = link or await instance.start_detached(_server_command(cli, port, public), variables)
        if not (public and public.in_server):  # a server's log must not contain the link
            _announce(cli, link, instance.directory if browser else None, foreground=foreground)
        if foreground:
            await wait_for_stop(stopped)
        elif background and browser:
            add_menu_entry(cli)


def add_menu_entry(cli: CliContext, python: str = sys.executable) -> None:
    """Add a desktop menu entry that opens this profile's web interface, and starts the interface if needed."""
    options = {"profile": cli.profile_name, **cli.overrides}
    values = {name: value.absolute() if isinstance(value, Path) else value for name, value in options.items() if value}
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in values.items()]
    install_menu_entry([python, "-P", "-c", _PROGRAM, "ui", "--background", *flags], cli.profile_name)


async def _stop(cli: CliContext) -> None:
    stopped = await Instance.of(cli.profile_name, cli.overrides).stop()
    cli.print_result({"stopped": stopped}, "unibus ui has stopped" if stopped else "unibus ui is not running")


async def _serve_demo(cli: CliContext, port: int | None, *, browser: bool) -> None:
    async with AsyncExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="unibus-ui-")))
        url = await stack.enter_async_context(run_daemon(directory / "data"))
        token = (directory / "data" / "bootstrap-token").read_text()
        profile = await stack.enter_async_context(sample_bus(url, token, directory))
        tasks = BackgroundTasks(lambda name, error: print_note(f"{name} failed: {error}"))
        stack.push_async_callback(tasks.close)
        tasks.spawn(ask_sample_question(profile), "the sample question")
        fleet_id = await start_sample_fleet(profile, tasks)
        await start_sample_jobs(profile, tasks)
        gateway, secret = await add_sample_sources(profile)
        await _start_demo_gateway(gateway, stack)
        link = await stack.enter_async_context(serve_ui(Account(profile), port or 0))
        headers = f"-H 'Authorization: Bearer {secret}' -H 'Priority: urgent'"
        curl = f"curl {headers} -d 'The cellar is flooding' {gateway.url}/{SOURCES_ROOM}"
        link += f"&route=/attention&latest={fleet_id}"
        _announce(cli, link, directory if browser else None, foreground=True, curl=curl)
        await wait_for_stop()


async def _start_demo_gateway(gateway: LocalGateway, stack: AsyncExitStack) -> None:
    options = GatewayOptions(
        gateway.connect,
        gateway.tokens,
        gateway.status,
        gateway.checks,
        timeout=30,
        max_upload_bytes=16 * 2**20,
        rate=0,
        public_url=None,
    )
    url = await stack.enter_async_context(listen(options))
    ProfileFile.GATEWAY_URL.beside(gateway.profile.state_path).write_text(str(url))


def _server_command(cli: CliContext, port: int | None, public: PublicOptions | None) -> list[str]:
    options = {"profile": cli.profile_name, **cli.overrides, "port": port}
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in options.items() if value is not None]
    if public:
        flags += [f"--public-url={public.origin}", f"--public-port={public.port}", "--on-bus-host"]  # already checked
        flags += [f"--push-service={url}" for url in public.push_services]
        flags += [f"--host-users={public.host_users}"]
    return [sys.executable, "-P", "-c", _PROGRAM, "ui", "--no-browser", *flags]


def _announce(cli: CliContext, link: str, redirect_directory: Path | None, *, foreground: bool, curl: str = "") -> None:
    """Print the link. With `redirect_directory`, also open the link in a browser, through a private file there."""
    result = {"url": link}
    lines = [_IN_FOREGROUND if foreground else with_global_options(_IN_BACKGROUND), f"  {link}"]
    if curl:
        result["curl"] = curl
        lines += ["send an alert from another terminal, and watch the Status page:", f"  {curl}"]
        lines += ["open the room fleet to watch machines report, and to see which one is silent"]
    cli.print_result(result, *lines)
    if redirect_directory is not None:
        # In a thread, because some browsers block until they exit.
        page = write_redirect(link, redirect_directory)
        threading.Thread(target=_open_browser, args=[page], daemon=foreground).start()


def _open_browser(page: str) -> None:
    if not (_has_graphical_browser() and webbrowser.open(page)):
        print_note("cannot start a graphical browser: open the private link yourself")


def _has_graphical_browser() -> bool:
    """Return whether the default browser is graphical. A text browser cannot run the page, and hides the link."""
    try:
        name = webbrowser.get().name
    except webbrowser.Error:
        return False
    if program := shutil.which(name):
        name = Path(program).resolve().name  # Debian's www-browser is a symbolic link
    return name not in _TEXT_BROWSERS
