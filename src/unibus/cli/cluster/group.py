"""The `unibus cluster` command group, with the commands that check and reconfigure a running cluster."""

from pathlib import Path
lazy import asyncio

import click

from unibus._errors import describe_os_error
from unibus._util.decoding import decode_text
from unibus._util.platforms import LINUX, require_server_support
from unibus.cli.cluster.demo import demo
from unibus.cli.cluster.generate import certs, env, nodes
from unibus.cli.cluster.hosts import bundle, deploy, roll, up
from unibus.cli.context import REQUEST_TIMEOUT, CliContext, pass_cli, run
from unibus.cli.output import (
    examples,
    format_table,
    note_replaced_node,
    print_json,
    print_line,
    print_note,
    repeat_in_advice,
    sanitize,
)
from unibus.errors import InvalidInputError, UnibusError
lazy from unibus.client._config.profiles import known_node_urls
lazy from unibus.client._http.health import fetch_advertised_urls, fetch_health
lazy from unibus.client._http.nodes import format_url, merge_nodes, parse_urls
lazy from unibus.deploy.cluster.nodes import parse
lazy from unibus.deploy.cluster.workspace import find_nodes_file
lazy from unibus.deploy.hosts.posture import (
    HEADER,
    NodeReport,
    describe_unchecked,
    find_availability_problem,
    find_faults,
    find_warnings,
    format_row,
    select_learned,
)


@click.group("cluster")
@click.option(
    "--dir",
    "deploy_dir",
    type=click.Path(path_type=Path, file_okay=False),
    callback=repeat_in_advice("cluster"),
    help="Directory that contains nodes.env or cluster/nodes.env. Default: the current directory if it has a "
    "nodes.env, or else ./deploy.",
)
@click.pass_context
def command(context: click.Context, deploy_dir: Path | None) -> None:
    """Configure, deploy, check and restart the cluster described by nodes.env.

    If cluster/nodes.local.env exists, it is used instead of nodes.env. Git ignores nodes.local.env.
    """
    name = context.invoked_subcommand
    if name == "demo" or (not LINUX and name not in {"posture", "scale", "remove"}):
        require_server_support()
    if deploy_dir is None and Path("nodes.env").exists():
        # In a checkout's deploy/cluster, the deploy directory is the parent.
        deploy_dir = Path(".." if Path("deploy-cluster").exists() else ".")
    context.meta["unibus.deploy"] = deploy_dir or Path("deploy")


for subcommand in (up, nodes, certs, env, bundle, deploy, roll, demo):
    command.add_command(subcommand)


@command.command("scale", epilog=examples("unibus cluster scale --replicas 3"))
@click.option("--replicas", type=click.Choice(["1", "3", "5"]), required=True, help="New replica count.")
@pass_cli
def scale(cli: CliContext, replicas: str) -> None:
    """Raise the replica count (admins only).

    Applies to records, messages and blobs, without downtime. The count cannot be lowered. Run `unibus cluster posture`
    to see when all replicas have caught up.
    """
    cli.run_with_client(lambda client: client.admin.set_replicas(int(replicas)))
    cli.print_result({"replicas": int(replicas)}, f"replica count set to {replicas}; copying may still be in progress")


@command.command("remove", epilog=examples("unibus cluster remove n3"))
@click.argument("node")
@pass_cli
def remove(cli: CliContext, node: str) -> None:
    """Remove a permanently lost node (admins only).

    Until NODE is removed, the cluster waits for it to come back. A running node cannot be removed. It is safe to
    repeat the command. If the node's machine boots again, the node leaves the cluster by itself.
    """
    cli.run_with_client(lambda client: client.admin.remove_node(node))
    cli.print_result(
        {"removed": node},
        f"removed {sanitize(node)} from the cluster",
        "wait five minutes before you start a new node with the same name",
    )


@command.command(
    "posture",
    epilog=examples(
        "unibus cluster posture https://n1.example:8470 https://n2.example:8470",
        "unibus --ca deploy/tls/ca.crt cluster posture deploy/cluster/nodes.env",
    ),
)
@click.argument("nodes", type=click.UNPROCESSED, nargs=-1, metavar="URL...|NODES.ENV")
@click.option("--require-ha", is_flag=True, help="Also exit with status 1 if the bus is not highly available.")
@pass_cli
@click.pass_context
def posture(context: click.Context, cli: CliContext, nodes: tuple[str, ...], *, require_ha: bool) -> None:
    """Compare the health and security settings of all nodes.

    Takes node URLs or a nodes.env file. By default, checks the node at --url and all other nodes that the cluster
    advertises, or has told this client about.

    Exits with status 1 if a node is unreachable or degraded, has no quorum, has other settings than the rest, or does
    not enforce authentication, ACLs and TLS. Versions may differ. Needs an identity only for a node behind a proxy.

    Names each running member of the cluster that was not checked. With --require-ha, that is a failure.

    Warns of a node without --public-url, because clients cannot learn of that node and fail over to it.
    """
    reports = run(_probe(cli, _resolve_urls(nodes)) if nodes else _probe_cluster(cli))
    problems = find_faults(reports)
    warnings = find_warnings(reports)
    availability_problem = find_availability_problem(reports)
    if require_ha and availability_problem:
        problems.append(availability_problem)
    if require_ha:
        problems += describe_unchecked(reports)
    else:
        warnings += describe_unchecked(reports)
    if cli.json:
        for node in reports:
            print_json(
                {
                    "url": node.url,
                    "health": node.health.model_dump(mode="json") if node.health else None,
                    "error": node.error or None,
                }
            )
        print_json({"faults": problems, "warnings": warnings, "highly_available": availability_problem is None})
    else:
        for line in format_table(HEADER, map(format_row, reports)):
            print_line(line)
        if availability_problem and not require_ha:
            print_line(availability_problem)
        for note in (*problems, *(f"warning: {warning}" for warning in warnings)):
            print_note(sanitize(note))
    context.exit(1 if problems else 0)


async def _probe(cli: CliContext, urls: list[str]) -> list[NodeReport]:
    """Fetch the health of the nodes at `urls`, all at once."""
    tls = cli.tls

    async def probe(url: str) -> NodeReport:
        try:
            return NodeReport(url, await fetch_health(url, REQUEST_TIMEOUT, tls, load_identity=cli.load_identity))
        except UnibusError as error:
            return NodeReport(url, None, error.message)

    return await asyncio.gather(*(probe(url) for url in urls))


async def _probe_cluster(cli: CliContext) -> list[NodeReport]:
    """Fetch the health of the profile's own nodes, followed by that of the cluster's other nodes."""
    own_nodes = parse_urls(cli.url)
    known = known_node_urls(cli.profile)
    reports = await _probe(cli, known)
    # The state file lacks the nodes that have joined, or come back, since this client last connected.
    for url in [report.url for report in reports if report.health]:
        if describe_unchecked(reports):
            advertised = merge_nodes(own_nodes, await fetch_advertised_urls(url, REQUEST_TIMEOUT, cli.tls))
            asked = {report.url for report in reports}
            reports += await _probe(cli, [new for new in map(format_url, advertised) if new not in asked])
    configured = reports[: len(own_nodes)]
    learned = select_learned(configured, reports[len(own_nodes) :])
    if any(node.is_ok for node in learned) and not all(node.health for node in configured):
        note_replaced_node()
    return configured + learned


def _resolve_urls(nodes: tuple[str, ...]) -> list[str]:
    """Expand a mix of URLs and `nodes.env` paths into node URLs."""
    urls: list[str] = []
    for node in nodes:
        if "://" in node:
            urls.append(node)
        else:
            urls += _read_urls(Path(node))
    return urls


def _read_urls(path: Path) -> list[str]:
    path = find_nodes_file(path)
    try:
        cluster = parse(decode_text(path.read_bytes()))
    except OSError as error:
        reason = describe_os_error(error)
        raise InvalidInputError(f"{path} is neither a URL nor a readable nodes.env file: {reason}") from error
    except InvalidInputError as error:
        raise InvalidInputError(f"{path}: {error.message}") from error
    return [cluster.url(node) for node in cluster.nodes]
