"""`unibus doctor`: find out why this machine cannot use a bus."""

import click

from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples, print_line, sanitize, with_global_options
from unibus.cli.rooms.pending import list_phone_problems


@click.command("doctor", epilog=examples("unibus doctor", "unibus --url https://example.org/bus doctor"))
@pass_cli
@click.pass_context
def command(context: click.Context, cli: CliContext) -> None:
    """Find out why this machine cannot use the bus.

    Checks DNS, TLS, HTTP, the clock, your identity, your state file and both NATS transports of each node, and says
    how to fix what fails. Exits with status 1 if a node cannot be used. One working transport is enough. A store that
    is too large causes only a warning.

    The command also fails if a gateway is down. It checks the gateway on this machine, and any gateway whose room
    `gateway-heartbeat` you are in. On a machine that runs `unibus serve`, the command fails if the server's self-test
    finds that alerts cannot arrive.

    When something does not work, run this command first. `unibus health` shows a node's own report, and `unibus verify`
    checks its stored data.
    """
    from unibus.apps._sources.diagnosis import Finding, diagnose_gateways
    from unibus.apps.pager.self_test.diagnosis import diagnose_server
    from unibus.client._http.nodes import parse_urls
    from unibus.client.setup.doctor import diagnose

    nodes = parse_urls(cli.url)
    failed = False
    for node in nodes:
        if len(nodes) > 1 and not cli.json:
            print_line(str(node))
        for name, status, detail in run(diagnose(node, cli.tls, cli.load_identity, cli.state_path, cli.profile.bus)):
            failed |= status == "fail"
            cli.print_result(
                {"url": str(node), "check": name, "status": status, "detail": with_global_options(detail)},
                f"{status:6}{name:11}{sanitize(with_global_options(detail))}",
            )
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
