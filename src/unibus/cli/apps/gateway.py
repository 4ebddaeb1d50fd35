"""`unibus gateway`: publish to rooms over HTTP, and manage the tokens for it."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples, print_note, sanitize, with_global_options
from unibus.errors import StartupError, describe_os_error
from unibus.model.sizes import parse_size

if TYPE_CHECKING:
    import ssl

    from unibus import Client
    from unibus.apps.gateway.tokens import TokenStore

_FILE = click.Path(path_type=Path, dir_okay=False)


@click.group(
    "gateway",
    invoke_without_command=True,
    subcommand_metavar="[token ...]",
    epilog=examples(
        "TOKEN=$(unibus gateway token add cron --write ops)",
        "unibus gateway",
        'curl -H "Authorization: Bearer $TOKEN" -d "disk full" localhost:8471/ops',
    ),
)
@click.option("--host", default="127.0.0.1", show_default=True, help="Address to listen on.")
@click.option("--port", type=click.IntRange(0, 65535), default=8471, show_default=True, help="Port to listen on.")
@click.option("--tls-cert", type=_FILE, help="PEM certificate chain, to serve HTTPS.")
@click.option("--tls-key", type=_FILE, help="PEM private key for --tls-cert.")
@click.option(
    "--timeout",
    type=click.FloatRange(0, 600, min_open=True),
    metavar="SECONDS",
    default=15,
    show_default=True,
    help="How long to wait for the bus before responding with 503.",
)
@click.option("--max-upload", metavar="SIZE", default="100M", show_default=True, help="Largest file to accept.")
@pass_cli
def command(
    cli: CliContext, host: str, port: int, tls_cert: Path | None, tls_key: Path | None, timeout: float, max_upload: str
) -> None:
    """Accept messages from curl, ntfy clients, Slack webhooks and Alertmanager.

    The gateway encrypts them and sends them as your identity. Run it on a machine that you trust with plaintext.
    """
    if click.get_current_context().invoked_subcommand is not None:
        return
    from unibus.apps.gateway.server import GatewayOptions, run_gateway

    tls = _load_tls(tls_cert, tls_key)
    options = GatewayOptions(cli.connect, _open_tokens(cli), timeout, parse_size(max_upload))
    if not options.tokens.list():
        print_note(with_global_options("there are no tokens yet: run unibus gateway token add NAME --write ROOM"))
    if tls is None and host not in {"127.0.0.1", "::1", "localhost"}:
        print_note(f"warning: tokens and messages sent to {host} are not encrypted: use --tls-cert and --tls-key")
    run(run_gateway(options, host, port, tls, lambda url: cli.print_result({"url": url}, f"listening on {url}")))


@command.group("token")
def token_group() -> None:
    """Manage access tokens. Changes apply without a restart."""


@token_group.command("add", epilog=examples("unibus gateway token add dashboard --read ops --read builds"))
@click.argument("name")
@click.option("--read", metavar="ROOM", multiple=True, help="A room that the token may stream. Repeatable.")
@click.option("--write", metavar="ROOM", multiple=True, help="A room that the token may publish to. Repeatable.")
@pass_cli
def add_token(cli: CliContext, name: str, read: tuple[str, ...], write: tuple[str, ...]) -> None:
    """Create a token and print it. It cannot be shown again."""
    from unibus.apps.gateway.tokens import Token

    if not (read or write):
        raise click.UsageError("a token needs at least one --read ROOM or --write ROOM")
    if not (name and name.isprintable()):
        raise click.UsageError(f"invalid token name {name!r}: use printable characters")

    async def resolve(client: "Client") -> Token:
        ids = {room: (await client.room(room)).id for room in (*read, *write)}
        return Token(name=name, read={room: ids[room] for room in read}, write={room: ids[room] for room in write})

    token = cli.run_with_client(resolve)
    secret = _open_tokens(cli).add(token)
    cli.print_result({**token.model_dump(), "token": secret}, secret)


@token_group.command("list", epilog=examples("unibus gateway token list"))
@pass_cli
def list_tokens(cli: CliContext) -> None:
    """List the tokens and their rooms."""
    tokens = _open_tokens(cli).list()
    rows = [(token.name, ", ".join(token.read) or "-", ", ".join(token.write) or "-") for token in tokens]
    cli.print_table((token.model_dump() for token in tokens), ("NAME", "READ", "WRITE"), rows)


@token_group.command("revoke", epilog=examples("unibus gateway token revoke dashboard"))
@click.argument("name")
@pass_cli
def revoke_token(cli: CliContext, name: str) -> None:
    """Revoke a token. Its open streams receive no more messages."""
    _open_tokens(cli).revoke(name)
    cli.print_result({"revoked": name}, f"revoked token {sanitize(name)}")


def _open_tokens(cli: CliContext) -> "TokenStore":
    from unibus.apps.gateway.tokens import TokenStore

    return TokenStore(Path(f"{cli.state_path}.gateway-tokens"))


def _load_tls(certificate: Path | None, key: Path | None) -> "ssl.SSLContext | None":
    import ssl

    if certificate is None and key is None:
        return None
    if certificate is None or key is None:
        raise click.UsageError("--tls-cert and --tls-key must be used together")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    try:
        context.load_cert_chain(certificate, key)
    except OSError as error:
        raise StartupError(f"cannot load {certificate} and {key}: {describe_os_error(error)}") from error
    return context
