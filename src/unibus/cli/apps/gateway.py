"""`unibus gateway`: publish to rooms over HTTP, and subscribe to them."""

import signal
import sys
import time
from contextlib import suppress
from datetime import datetime
from pathlib import Path
lazy import ssl

import click
lazy from yarl import URL

import unibus
from unibus._errors import StartupError, describe_os_error
from unibus._machine.profile_files import ProfileFile
from unibus._machine.server_layout import GATEWAY_NAME, ServerPorts
from unibus._machine.working_directory import make_absolute
from unibus._util.durations import format_duration, format_period, parse_duration
from unibus._util.files import replace_if_changed, shell_quote
from unibus.cli.context import CliContext, in_server_option, pass_cli, run
from unibus.cli.output import (
    examples,
    format_time,
    print_note,
    print_qr,
    sanitize,
    with_global_options,
)
from unibus.cli.text_arguments import CONTENT
from unibus.errors import InvalidInputError, NotFoundError, UnknownUserError
from unibus.model.sizes import format_size, parse_size
lazy from unibus._util.addresses import is_local, try_parse_base_url
lazy from unibus._util.tls import create_server_context
lazy from unibus.apps._sources.enrollment import enroll
lazy from unibus.apps._sources.kinds import SourceKind, choose_topic, find_kind, list_settings
lazy from unibus.apps._sources.management import LocalGateway, find_gateway_handle
lazy from unibus.apps._sources.schedule import Schedule, build_schedule, suggest_grace
lazy from unibus.apps._sources.tokens import Token, build_token, grant_queues
lazy from unibus.apps.gateway.server import GatewayOptions, run_gateway
lazy from unibus.model.names import check_handle
lazy from unibus.server.daemon.tls.files import read_certified_key

DEFAULT_PORT = ServerPorts().gateway
FIRST_TOKEN = "default"  # noqa: S105 - a name
_FILE = click.Path(path_type=Path, dir_okay=False)
_zone_option = click.option("--zone", metavar="ZONE", help="The time zone of a cron expression, such as Europe/Madrid.")
_grace_option = click.option(
    "--grace",
    metavar="DURATION",
    help="How late a ping may be, and how long a job may run after /start.  [default: 1h with a cron expression]",
)


@click.group(
    "gateway",
    invoke_without_command=True,
    subcommand_metavar="[COMMAND ...]",
    epilog=examples(
        "TOKEN=$(unibus gateway init --room ops)",
        "unibus gateway",
        'curl -H "Authorization: Bearer $TOKEN" -d "disk full" localhost:8471/ops',
    ),
)
@click.option("--host", default="127.0.0.1", show_default=True, help="Address to listen on.")
@click.option(
    "--port", type=click.IntRange(0, 65535), default=DEFAULT_PORT, show_default=True, help="Port to listen on."
)
@click.option("--tls-cert", type=_FILE, help="PEM certificate chain, to serve HTTPS. SIGHUP reloads the certificate.")
@click.option("--tls-key", type=_FILE, help="PEM private key for --tls-cert.")
@click.option("--public-url", metavar="URL", help="The address that phones use, for links and QR codes.")
@click.option(
    "--timeout",
    type=click.FloatRange(0, 600, min_open=True),
    metavar="SECONDS",
    default=15,
    show_default=True,
    help="How long to wait for the bus before responding with 503.",
)
@click.option(
    "--max-upload", metavar="SIZE", default="100M", show_default=True, help="Largest file to accept or serve."
)
@click.option(
    "--rate",
    type=click.FloatRange(0, 1e9),
    metavar="N",
    default=100,
    show_default=True,
    help="Requests per second for each token, in bursts of ten times as many. 0 is unlimited.",
)
@in_server_option
@pass_cli
def command(
    cli: CliContext,
    host: str,
    port: int,
    tls_cert: Path | None,
    tls_key: Path | None,
    public_url: str | None,
    timeout: float,
    max_upload: str,
    rate: float,
    *,
    in_server: bool,
) -> None:
    """Accept alerts from curl, webhooks, and ntfy and Gotify clients, and deliver them to the ntfy app.

    The gateway has its own user, in the profile `gateway` unless you name another profile. The gateway decrypts that
    user's rooms, so run it on a machine that you trust with plaintext.
    """
    if click.get_current_context().invoked_subcommand is not None:
        return
    if sys.platform != "win32":
        signal.signal(signal.SIGHUP, signal.SIG_IGN)  # ignore SIGHUP until the gateway installs its handler
    if (tls_cert is None) != (tls_key is None):
        raise click.UsageError("--tls-cert and --tls-key must be used together")
    public = _parse_url(public_url, "--public-url") if public_url else None
    if tls_cert and public and public.scheme == "http":
        raise click.UsageError(f"--public-url {public} cannot work, because the gateway serves only TLS: use https://")
    if in_server and public is None:
        raise click.UsageError("--in-server needs --public-url")
    gateway = _open_gateway(cli)
    options = GatewayOptions(
        cli.connect,
        gateway.tokens,
        gateway.status,
        gateway.checks,
        timeout,
        parse_size(max_upload),
        rate,
        public,
        in_server=in_server,
    )
    if not options.tokens.list():
        print_note(with_global_options("there are no tokens yet: run unibus gateway token add NAME --write ROOM"))
    if tls_cert is None and host not in {"127.0.0.1", "::1", "localhost"}:
        print_note(f"warning: tokens and messages sent to {host} are not encrypted: use --tls-cert and --tls-key")

    def on_ready(url: str) -> None:
        with suppress(OSError):  # the file only provides the default for a token's --public-url
            replace_if_changed(_url_path(cli), public_url or url)
        cli.print_result({"url": url}, f"listening on {url}")

    tls_files = [path and make_absolute(path) for path in (tls_cert, tls_key)]  # a reload reads them
    run(run_gateway(options, host, port, lambda: _load_tls(*tls_files), on_ready), use_uvloop=True)


@command.command(
    "init", epilog=examples("unibus gateway init --room ops", "unibus gateway init --room ops --handle gateway-2")
)
@click.option("--room", "rooms", metavar="ROOM", multiple=True, required=True, help="A room for alerts. Repeatable.")
@click.option(
    "--name",
    default=GATEWAY_NAME,
    show_default=True,
    help="The gateway's profile and default handle. `unibus serve` runs only the profile `gateway`.",
)
@click.option("--handle", help="The handle of a new gateway, if it must differ from --name, as on a second server.")
@pass_cli
def init(cli: CliContext, rooms: tuple[str, ...], name: str, handle: str | None) -> None:
    """Create the gateway's user and profile, and print a token. The token may publish to each --room.

    Requires an admin who owns the rooms. Missing rooms are created. Run the command again to add rooms.

    The command also creates the room `HANDLE-heartbeat`, where HANDLE is the gateway's handle. Members of that room are
    paged if the gateway stops.
    """

    async def enroll_gateway(client: unibus.Client) -> tuple[str, unibus.Profile, dict[str, str]]:
        default_handle = find_gateway_handle(client) if name == GATEWAY_NAME else name
        user = handle or default_handle
        profile, ids = await enroll(client, cli.profile, name, rooms, user)
        return user, profile, ids

    check_handle(name)
    if handle is not None:
        check_handle(handle)
    is_default = name == GATEWAY_NAME and not _names_identity(cli)
    gateway = "unibus gateway" if is_default else f"unibus --profile {name} gateway"
    user, profile, ids = cli.run_with_client(enroll_gateway)
    cli.profile = profile
    local = LocalGateway(cli.profile)
    secret = None
    if not local.tokens.list():
        secret, _ = local.add(Token(name=FIRST_TOKEN, write=ids), None)
    cli.print_result({"profile": name, "rooms": ids, "token": secret}, *([secret] if secret else []))
    if not cli.json:
        start = f"start it with: {gateway}"
        if name == GATEWAY_NAME:
            start = f"a whole server starts the gateway automatically; otherwise, {start}"
        step = start if secret else f"for a token, run: {gateway} token add NAME --write ROOM"
        print_note(f"the user {user} is in {sanitize(', '.join(ids))}; {step}")


@command.group("token")
def token_group() -> None:
    """Manage access tokens. Changes apply without a restart."""


@token_group.command(
    "add",
    epilog=examples(
        "unibus gateway token add cron --write ops",
        "unibus gateway token add backup --write ops --kind cron --expect 1d --grace 2h",
        "unibus gateway token add pixel --user alice --read ops --qr",
        "unibus gateway token add shop --queue orders/mail --worker pool",
    ),
)
@click.argument("name")
@click.option("--read", metavar="ROOM", multiple=True, help="A room that the token may subscribe to. Repeatable.")
@click.option("--write", metavar="ROOM", multiple=True, help="A room that the token may publish to. Repeatable.")
@click.option(
    "--queue",
    "queue_paths",
    metavar="ROOM/QUEUE",
    multiple=True,
    help="A queue in which the token may submit jobs, and look up its own. Repeatable.",
)
@click.option(
    "--worker",
    "workers",
    metavar="HANDLE",
    multiple=True,
    help="A user who runs the queues' workers. Only their results count. Repeatable. Defaults to the users whom a "
    "room owner has declared with `unibus queue workers`.",
)
@click.option(
    "--user",
    metavar="HANDLE",
    help="The user whom the token is for, required with --read. The token works only in that user's rooms.",
)
@click.option("--kind", metavar="KIND", help="Also print the settings for a program, such as curl, cron or gatus.")
@click.option(
    "--expect",
    metavar="SCHEDULE",
    help="Raise an urgent alert if the token misses a run. Give the job's interval, such as 1d, with --grace, or a "
    "cron expression.",
)
@_zone_option
@_grace_option
@click.option("--qr", is_flag=True, help="Also show QR codes for the ntfy Android app.")
@click.option(
    "--public-url",
    "url",
    metavar="URL",
    help="The gateway's address for the phone.  [default: the address at the gateway's last start]",
)
@pass_cli
def add_token(
    cli: CliContext,
    name: str,
    read: tuple[str, ...],
    write: tuple[str, ...],
    queue_paths: tuple[str, ...],
    workers: tuple[str, ...],
    user: str | None,
    kind: str | None,
    expect: str | None,
    zone: str | None,
    grace: str | None,
    *,
    qr: bool,
    url: str | None,
) -> None:
    """Create a token and print it. The token cannot be shown again."""
    queues = _parse_queues(queue_paths, workers)
    if not (read or write or queues):
        raise click.UsageError("a token needs at least one --read ROOM, --write ROOM or --queue ROOM/QUEUE")
    _check_reading(read, user, qr=qr)
    if not (name and name.isprintable()):
        raise click.UsageError(f"invalid token name {name!r}: use printable characters")
    schedule = _parse_schedule(expect or None, zone, grace)
    source_kind = _check_kind(kind, read, write, schedule) if kind else None
    own_profile = cli.profile  # save it now, because `_open_gateway` replaces `cli.profile`
    gateway = _open_gateway(cli)
    address = _phone_url(url or gateway.url) if qr else None

    async def prepare_token(client: unibus.Client) -> Token:
        if not _names_identity(cli):
            rooms = (*read, *write, *(room for room, _ in queues))
            await _check_gateway_rooms(client, rooms, await _list_own_rooms(own_profile, client.id))
        person = None if user == client.user.handle else user  # every token is limited to the gateway's access
        token = await build_token(client, name, read, write, person, kind)
        return await grant_queues(client, token, queues, workers)

    token = cli.run_with_client(prepare_token)
    secret, ping_url = gateway.add(token, schedule)
    result = _describe_token(token) | _describe_schedule(schedule) | {"token": secret, "ping_url": ping_url}
    lines = [secret]
    settings_have_ping_url = source_kind is not None and source_kind.use == "ping"
    if ping_url and not settings_have_ping_url:
        lines.append(ping_url)
    if source_kind:
        settings = list_settings(source_kind, token, gateway.url, secret, ping_url)
        result["settings"] = settings
        lines += ["", source_kind.hint, *(f"\n{label}:\n{value}" for label, value in settings.items())]
    links = {} if address is None else {room: _ntfy_link(address, room, token.read[room]) for room in read}
    cli.print_result(result | ({"links": links} if qr else {}), *lines)
    _explain_check(cli, gateway, schedule)
    if address is not None and not cli.json:
        click.echo(f"\n1. In the ntfy app, open Settings, Manage users, and add a user for {str(address).rstrip('/')}.")
        click.echo("   Any user name works. The password is the token, which you can copy from this code:")
        print_qr(secret)
        for step, (room, link) in enumerate(links.items(), 2):
            click.echo(f"{step}. Scan this code to subscribe to {sanitize(room)}: {link}")
            print_qr(link)


@token_group.command("list", epilog=examples("unibus gateway token list"))
@pass_cli
def list_tokens(cli: CliContext) -> None:
    """List the tokens, with their rooms and what each did last. WRITE shows a queue as ROOM/QUEUE."""
    gateway = _open_gateway(cli)
    values = []
    rows = []
    for token in gateway.tokens.list():
        report = gateway.report(token)
        paused_until = token.heartbeat.paused_until if token.heartbeat and report.state == "paused" else None
        times = {"last_message_at": report.heard_at, "due_at": report.due_at, "paused_until": paused_until}
        values.append(_describe_token(token) | times | {"state": report.state})
        expected = token.heartbeat.describe() if token.heartbeat else ""
        last = format_time(report.heard_at) if report.heard_at else ""
        state = f"paused until {format_time(paused_until)}" if paused_until else report.state
        writes = [*token.write, *(f"{queue.room}/{queue.name}" for queue in token.queues)]
        cells = (token.name, token.handle, ", ".join(token.read), ", ".join(writes), expected, last, state)
        rows.append([cell or "-" for cell in cells])
    cli.print_table(values, ("NAME", "USER", "READ", "WRITE", "EXPECT", "LAST HEARD", "STATE"), rows)


@token_group.command(
    "expect",
    epilog=examples(
        "unibus gateway token expect backup 1d --grace 2h",
        "unibus gateway token expect backup '30 2 * * 1-5' --zone Europe/Madrid",
        "unibus gateway token expect backup never",
    ),
)
@click.argument("name")
@click.argument("text", type=CONTENT, metavar="SCHEDULE")
@_zone_option
@_grace_option
@pass_cli
def expect_token(cli: CliContext, name: str, text: str, zone: str | None, grace: str | None) -> None:
    """Raise an urgent alert if a token misses its SCHEDULE. SCHEDULE is a duration, or a cron expression in quotes.

    The new schedule starts now. The token's previous schedule, grace time and pause no longer apply.

    Each message that the token publishes counts as a ping, and so does each request to the token's ping URL. The ping
    URL is printed when you first set a schedule, and cannot be shown again. The schedule `never` ends both the check
    and the URL.
    """
    schedule = _parse_schedule(None if text == "never" else text, zone, grace)
    gateway = _open_gateway(cli)
    result = {"name": name} | _describe_schedule(schedule)
    if schedule is None:
        gateway.remove_check(name)
        cli.print_result(result | {"ping_url": None})
        return
    ping_url = gateway.set_schedule(name, schedule)
    cli.print_result(result | {"ping_url": ping_url}, *([ping_url] if ping_url else []))
    _explain_check(cli, gateway, schedule)
    if not (ping_url or cli.json):
        print_note("its ping URL has not changed")


@token_group.command(
    "pause", epilog=examples("unibus gateway token pause backup 7d", "unibus gateway token pause backup off")
)
@click.argument("name")
@click.argument("until")
@pass_cli
def pause_token(cli: CliContext, name: str, until: str) -> None:
    """Pause a token's check, and resolve its alert. The next deadline runs from the end of the pause.

    UNTIL is a duration such as 7d, a local time such as 2030-08-31T09:00, or `off` to end the pause now.
    """
    gateway = _open_gateway(cli)
    if until == "off":
        gateway.resume(name)
        cli.print_result({"name": name, "paused_until": None}, f"{sanitize(name)} is watched")
        return
    end = _parse_pause(until)
    gateway.pause(name, end)
    cli.print_result({"name": name, "paused_until": end}, f"paused {sanitize(name)} until {format_time(end)}")


@token_group.command("history", epilog=examples("unibus gateway token history backup"))
@click.argument("name")
@pass_cli
def show_history(cli: CliContext, name: str) -> None:
    """List the last 100 results of a token's check, oldest first."""
    gateway = _open_gateway(cli)
    results = gateway.report(gateway.require_check(name)).results
    rows = []
    for result in results:
        duration = "" if result.duration is None else format_duration(result.duration)
        cells = (format_time(result.at), result.outcome, result.exit_status, duration, result.position)
        rows.append([cell or "-" for cell in cells])
    values = [result.model_dump() for result in results]
    cli.print_table(values, ("TIME", "OUTCOME", "EXIT STATUS", "DURATION", "MESSAGE"), rows)


@token_group.command("budget", epilog=examples("unibus gateway token budget camera --files 1G"))
@click.argument("name")
@click.option("--messages", metavar="SIZE", help="Bytes of messages a day. A new token has 8M.")
@click.option("--files", metavar="SIZE", help="Bytes of attachments a day. A new token has 128M.")
@pass_cli
def set_budget(cli: CliContext, name: str, messages: str | None, files: str | None) -> None:
    """Show or change how much a token may store in a day."""
    message_bytes = None if messages is None else parse_size(messages)
    file_bytes = None if files is None else parse_size(files)
    budget = _open_gateway(cli).set_budget(name, messages=message_bytes, files=file_bytes)
    sizes = f"{format_size(budget.messages)} of messages and {format_size(budget.files)} of files"
    result = {"name": name, "message_bytes": budget.messages, "file_bytes": budget.files}
    cli.print_result(result, f"{sanitize(name)} may store {sizes} a day")


@token_group.command("test", epilog=examples("unibus gateway token test backup"))
@click.argument("name")
@pass_cli
def send_test(cli: CliContext, name: str) -> None:
    """Send a test message in a token's name.

    The running gateway sends the message, which does not count as a ping.
    """
    run(_open_gateway(cli).send_test(name))
    cli.print_result({"tested": name}, f"sent a test as {sanitize(name)}")


@token_group.command("revoke", epilog=examples("unibus gateway token revoke dashboard"))
@click.argument("name")
@pass_cli
def revoke_token(cli: CliContext, name: str) -> None:
    """Revoke a token. Its streams end, its open alerts are resolved, and no more pings are expected."""
    _open_gateway(cli).tokens.revoke(name)
    cli.print_result({"revoked": name}, f"revoked token {sanitize(name)}")


def _names_identity(cli: CliContext) -> bool:
    return bool(cli.profile_name or cli.overrides["identity"])


def _select_gateway(cli: CliContext) -> None:
    """Switch to the gateway's profile, unless the user has named a profile or an identity.

    With the user's own profile, any token could command bots in the user's name.
    """
    if _names_identity(cli):
        return
    try:
        cli.profile = unibus.profiles.resolve_profile(GATEWAY_NAME, **cli.overrides)
    except NotFoundError as error:
        raise NotFoundError(
            "the gateway needs its own user: run unibus gateway init --room ROOM, or name one with --profile"
        ) from error


def _open_gateway(cli: CliContext) -> LocalGateway:
    _select_gateway(cli)
    return LocalGateway(cli.profile, cli.connect)


async def _list_own_rooms(profile: unibus.Profile, bus_id: str) -> list[unibus.Room]:
    """Return the active rooms of the person who runs the command, or none if `profile` has no user on this bus."""
    if not profile.identity.exists() or profile.pinned_bus() != bus_id:
        return []
    try:
        async with unibus.connect(profile=profile) as client:
            rooms = await client.rooms(on_missing=lambda _error: None, on_invalid=lambda _room_id, _error: None)
    except UnknownUserError:  # revoked
        return []
    return [room for room in rooms if not room.archived]


async def _check_gateway_rooms(gateway: unibus.Client, names: tuple[str, ...], own_rooms: list[unibus.Room]) -> None:
    """Check that the gateway is in each named room, and that the user has no different room with the same name."""
    for name in names:
        try:
            target = await gateway.room(name)
        except NotFoundError as error:  # the error says "you", but the user may well be in the room
            if any(room.name == name for room in await gateway.rooms()):
                raise  # the name is ambiguous
            raise NotFoundError(
                f"the gateway is not in a room called {name!r}: "
                f"check the name, or run unibus gateway init --room {shell_quote(name)}"
            ) from error
        # Any admin can add the gateway to a room of the same name, and would then receive the token's messages.
        if any(room.name == name and room.id != target.id for room in own_rooms):
            raise InvalidInputError(
                f"the gateway's room {name!r} ({target.id}) is not your room of that name: "
                "add the gateway to your room, and give that room's id in place of its name"
            )


def _parse_queues(paths: tuple[str, ...], workers: tuple[str, ...]) -> list[tuple[str, str]]:
    """Return each queue's room and name."""
    if workers and not paths:
        raise click.UsageError("--worker needs --queue")
    queues = []
    for path in dict.fromkeys(paths):
        room, _, name = path.rpartition("/")
        if not (room and name):
            raise click.UsageError(f"invalid --queue {path!r}: give the room too, as in orders/mail")
        queues.append((room, name))
    return queues


def _check_reading(read: tuple[str, ...], user: str | None, *, qr: bool) -> None:
    if qr and not read:
        raise click.UsageError("--qr subscribes a phone, so it needs --read ROOM")
    if read and not user:
        raise click.UsageError(
            "a token that reads must end when its person leaves: add --user HANDLE, or for a program that belongs to "
            "nobody, the gateway's own handle"
        )


def _check_kind(name: str, read: tuple[str, ...], write: tuple[str, ...], schedule: Schedule | None) -> SourceKind:
    kind = find_kind(name)
    if kind.use == "read" and not read:
        raise click.UsageError(f"--kind {name} needs --read ROOM")
    if kind.use != "read" and not write:
        raise click.UsageError(f"--kind {name} needs --write ROOM")
    if kind.use == "ping" and schedule is None:
        raise click.UsageError(f"--kind {name} uses a ping URL, so it needs --expect DURATION")
    return kind


def _describe_token(token: Token) -> dict[str, object]:
    scope = token.model_dump(include={"name", "user", "handle", "read", "write", "queues", "kind"})
    return scope | _describe_schedule(token.heartbeat)


def _describe_schedule(schedule: Schedule | None) -> dict[str, object]:
    if schedule is None:
        return dict.fromkeys(("expect", "cron", "zone", "grace"))
    return {"expect": schedule.period, "cron": schedule.cron, "zone": schedule.zone, "grace": schedule.grace or None}


def _parse_schedule(text: str | None, zone: str | None, grace: str | None) -> Schedule | None:
    if text is None:
        if zone or grace:
            raise click.UsageError("--zone and --grace apply only to a check that has a schedule")
        return None
    grace_seconds = parse_duration(grace) if grace else None
    if len(text.split()) > 1 or text.startswith(("@", "*")):
        return build_schedule(cron=text, zone=zone, grace=grace_seconds)
    return build_schedule(period=parse_duration(text), zone=zone, grace=grace_seconds)


def _explain_check(cli: CliContext, gateway: LocalGateway, schedule: Schedule | None) -> None:
    if cli.json or schedule is None:
        return
    if schedule.period and not schedule.grace:
        grace = format_period(suggest_grace(schedule.period))
        print_note(
            "without a grace time, a ping that is a second late opens an urgent alert: run unibus gateway token expect "
            f"with the job's real interval and --grace {grace}. A grace time also limits a run after /start"
        )
    if schedule.zone:
        print_note(f"expected {schedule.describe()}")
        print_note("next runs: " + ", ".join(schedule.format_next_runs(time.time())))
    if problem := run(gateway.probe()):
        print_note(f"warning: the job is watched only while the gateway runs, and {problem}")


def _parse_pause(text: str) -> float:
    with suppress(InvalidInputError):
        return time.time() + parse_duration(text)
    with suppress(ValueError, OverflowError, OSError):
        return datetime.fromisoformat(text).timestamp()
    raise InvalidInputError(f"invalid end of a pause {text!r}: expected a duration such as 7d, a date, or off")


def _url_path(cli: CliContext) -> Path:
    return ProfileFile.GATEWAY_URL.beside(cli.state_path)


def _parse_url(text: str, option: str) -> URL:
    url = try_parse_base_url(text)
    if url is None:
        raise InvalidInputError(f"invalid {option} {text!r}: expected a URL such as https://alerts.example.com")
    return url


def _phone_url(text: str) -> URL:
    url = _parse_url(text, "--public-url")
    if url.scheme != "https" or is_local(url):
        print_note(f"a phone needs a reachable https address, not {url}: pass --public-url here or to the gateway")
    if url.path != "/":
        raise InvalidInputError(f"the app's links cannot have a path: omit --qr, and enter {url} in the app")
    return url


def _ntfy_link(address: URL, room: str, room_id: str) -> str:
    """Return the link that subscribes the Android app: https://docs.ntfy.sh/subscribe/phone/#ntfy-links."""
    query = {} if address.scheme == "https" else {"secure": "false"}
    if choose_topic(room, room_id) != room:
        query = query | {"display": room}
        room = room_id
    return "ntfy://" + str((address / room).with_query(query)).partition("://")[2]


def _load_tls(certificate: Path | None, key: Path | None) -> ssl.SSLContext | None:
    if certificate is None or key is None:
        return None
    read_certified_key(certificate, key, time.time())
    try:
        return create_server_context(certificate, key)
    except OSError as error:
        reason = describe_os_error(error)
        raise StartupError(
            f"cannot load {certificate} and {key}: {reason}; both must be PEM in UTF-8, not UTF-16"
        ) from error
