"""`unibus doctor`: find out why this machine cannot use a bus."""

from collections.abc import Sequence

import click
lazy from yarl import URL

from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples, note_replaced_node, print_line, print_note, sanitize, with_global_options
from unibus.cli.rooms.pending import list_phone_problems
lazy from unibus.apps._sources.diagnosis import Finding, diagnose_gateways
lazy from unibus.apps.pager.self_test.diagnosis import diagnose_server
lazy from unibus.client._http.nodes import parse_url, parse_urls
lazy from unibus.client.setup.doctor import Check, diagnose


@click.command("doctor", epilog=examples("unibus doctor", "unibus --url https://example.org/bus doctor"))
@pass_cli
@click.pass_context
def command(context: click.Context, cli: CliContext) -> None:
    """Find out why this machine cannot use the bus.

    Checks DNS, TLS, HTTP, the clock, your identity, your state file and both NATS transports of each node, and says
    how to fix what fails. Exits with status 1 if a node cannot be used. One working transport is enough. A store that
    is too large or was never backed up, over 3,000 users, and an untested or vulnerable nats-server cause only a
    warning.

    If none of the profile's nodes responds, the command also checks the other nodes of their cluster. With --url, only
    those nodes are checked.

    The command also fails if a gateway is down. It checks the gateway on this machine, and any gateway whose room
    `gateway-heartbeat` you are in. On a machine that runs `unibus serve`, the command fails if the server's self-test
    finds that alerts cannot arrive.

    When something does not work, run this command first. `unibus health` shows a node's own report, and `unibus verify`
    checks its stored data.
    """
    nodes = parse_urls(cli.url)
    checks = _check_nodes(cli, nodes, with_headings=len(nodes) > 1)
    if not _has_response(checks) and (others := cli.fallback_urls):
        print_note(f"{cli.url} does not respond; checking the other nodes of the cluster")
        if _has_response(_check_nodes(cli, [parse_url(url) for url in others], with_headings=True)):
            note_replaced_node()
    failed = any(check.status == "fail" for check in checks)
    findings: dict[str, list[Finding]] = {
        "gateway": [] if failed else run(diagnose_gateways(cli.profile)),
        "self-test": run(diagnose_server()),
        "phones": [("warn", detail) for detail in list_phone_problems(cli.profile)],
    }
    for name, results in findings.items():
        for status, detail in results:
            failed |= status == "fail"
            result = {"url": cli.url, "check": name, "status": status, "detail": detail}
            cli.print_result(result, f"{status:6}{name:11}{sanitize(detail)}")
    context.exit(1 if failed else 0)


def _check_nodes(cli: CliContext, nodes: Sequence[URL], *, with_headings: bool) -> list[Check]:
    """Print and return the checks of all `nodes`."""
    checks = []
    for node in nodes:
        if with_headings and not cli.json:
            print_line(str(node))
        for check in run(diagnose(node, cli.tls, cli.load_identity, cli.state_path, cli.profile.bus)):
            checks.append(check)
            detail = with_global_options(check.detail)
            cli.print_result(
                {"url": str(node), "check": check.name, "status": check.status, "detail": detail},
                f"{check.status:6}{check.name:11}{sanitize(detail)}",
            )
    return checks


def _has_response(checks: Sequence[Check]) -> bool:
    return any(check.name == "http" and check.status in {"ok", "warn"} for check in checks)
