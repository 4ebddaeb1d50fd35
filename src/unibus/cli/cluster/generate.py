"""`unibus cluster nodes|certs|env`: validate `nodes.env` and generate certificates and settings from it."""

import os
import time
from datetime import UTC, datetime
from pathlib import Path

import click
from click.decorators import pass_meta_key

from unibus.cli.context import Shared, pass_shared
from unibus.cli.output import columns, note, printable

pass_base = pass_meta_key("unibus.deploy", doc_description="the deploy directory")


@click.command("nodes")
@pass_base
@pass_shared
def nodes(cli: Shared, base: Path) -> None:
    """Validate nodes.env and list its nodes.

    Exits with status 1 if the file is invalid.
    """
    from unibus.deploy.material import read_cluster

    cluster = read_cluster(base)
    warn(cluster.warnings)
    rows = [(node.name, str(node.public), str(node.wireguard), node.user, str(node.path)) for node in cluster.nodes]
    head = ("node", "public", "wireguard", "user", "path")
    ports = {"http": cluster.http_port, "nats": cluster.nats_port, "routes": cluster.route_port}
    told = [dict(zip(map(str.lower, head), row, strict=True)) for row in rows]
    cli.tell(
        {"cluster": cluster.name, **ports, "replicas": cluster.replicas, "nodes": told, "warnings": cluster.warnings},
        *columns(head, rows),
        f"cluster {cluster.name}: {', '.join(f'{plane} {port}' for plane, port in ports.items())}; "
        f"each record on {cluster.replicas} of {len(rows)} nodes",
    )


@click.command("certs")
@click.option("--renew", is_flag=True, help="Reissue the node certificates, keeping their keys and both CAs.")
@click.option("--force", is_flag=True, help="Replace the route CA and all node keys, keeping the client CA.")
@click.option("--check", is_flag=True, help="Only show expiry dates and problems. Exit with status 1 on any problem.")
@pass_base
@pass_shared
@click.pass_context
def certs(context: click.Context, cli: Shared, base: Path, *, renew: bool, force: bool, check: bool) -> None:
    """Generate or renew the certificates.

    Creates a route certificate authority (CA), and a route and a server certificate for each node. Server certificates
    are signed by the client CA in tls/, which is created if it is missing. By default, existing files are kept.
    """
    from unibus.deploy.certificate_plan import How
    from unibus.deploy.material import check_certs, make_certs

    if renew + force + check > 1:
        raise click.UsageError("--renew, --force and --check are mutually exclusive")
    if check:
        rows = check_certs(base, now=time.time())
        cells = [(row.what, "-" if row.ends is None else _day(row.ends), row.trouble or "ok") for row in rows]
        told = [{"name": row.what, "expires": row.ends, "problem": row.trouble or None} for row in rows]
        cli.tell(told, *columns(("name", "expires", "state"), cells))
        context.exit(1 if any(row.trouble for row in rows) else 0)
    how = How.RENEW if renew else How.FORCE if force else How.KEEP
    _told(cli, base, make_certs(base, how, now=time.time(), random=os.urandom))


@click.command("env")
@click.option("--new-secret", is_flag=True, help="Replace the cluster secret.")
@pass_base
@pass_shared
def env(cli: Shared, base: Path, *, new_secret: bool) -> None:
    """Generate each node's cluster.env from nodes.env.

    Also creates the cluster secret, in a separate file, if there is none.
    """
    from unibus.deploy.material import make_settings, read_cluster

    warn(read_cluster(base).warnings)
    _told(cli, base, make_settings(base, new_secret=new_secret, random=os.urandom))


def _told(cli: Shared, base: Path, written: list[str]) -> None:
    lines = [f"wrote {printable(str(base / name))}" for name in written]
    cli.tell({"written": [str(base / name) for name in written]}, *(lines or ["up to date; nothing to do"]))


def warn(warnings: tuple[str, ...]) -> None:
    """Print each warning to standard error."""
    for warning in warnings:
        note(f"warning: {printable(warning)}")


def _day(at: int) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%d}"
