"""`unibus cluster up`: all steps from `nodes.env` to a healthy cluster with an admin."""

import os
import time
from pathlib import Path
from typing import TYPE_CHECKING

import click

import unibus
from unibus import _facade
from unibus._util.files import shell_quote
from unibus.cli.cluster.generate import pass_base, print_warnings
from unibus.cli.cluster.hosts import (
    build_bundle,
    print_progress,
    ssh_config_option,
    timeout_option,
    yes_option,
)
from unibus.cli.context import CLUSTER_REQUEST_TIMEOUT, CliContext, pass_cli, run
from unibus.cli.output import examples, format_table, print_note, with_global_options
from unibus.cli.users.profile import print_enrollment
from unibus.errors import ConstraintError

if TYPE_CHECKING:
    from unibus.deploy.nodes import NodeSpec
    from unibus.deploy.runner import ClusterRunner


@click.command(
    "up", epilog=examples("unibus cluster up", "unibus cluster up --yes --admin alice", "unibus cluster up --yes")
)
@click.option("--admin", metavar="HANDLE", help="Create the bus if there is none, with you as its first admin.")
@click.option("--allow-downtime", is_flag=True, help="Stop all nodes first, for changes that cannot be rolled out.")
@timeout_option
@ssh_config_option
@yes_option
@pass_base
@pass_cli
def up(
    cli: CliContext,
    base: Path,
    *,
    admin: str | None,
    allow_downtime: bool,
    timeout: int,
    ssh_config: Path | None,
    yes: bool,
) -> None:
    """Create, upgrade or repair the cluster in nodes.env.

    Generates certificates and settings, renews certificates that expire within 45 days, builds the bundle, installs
    what differs, starts or restarts nodes one at a time, and checks their posture. Repeat it after any failure.

    Without --yes, it generates the local files and shows the remaining steps, but changes no host.
    """
    from unibus.deploy import layout, remote
    from unibus.deploy.converge import check_has_secrets, converge
    from unibus.deploy.runner import ClusterRunner
    from unibus.deploy.staging import lock_directory
    from unibus.deploy.workspace import generate_settings, read_cluster, renew_due_certs

    def report(subject: str, step: str, **details: object) -> None:
        cli.print_result({"subject": subject, "step": step, **details}, f"{subject:{width}}  {step}")

    def on_step(node: "NodeSpec", summary: str, command: list[str]) -> None:
        report(node.name, summary if yes else f"would {summary}", command=command)

    if admin is not None:
        _facade.check_handle(admin)
    cluster = read_cluster(base)
    width = max(len("certificates"), *(len(node.name) for node in cluster.nodes))
    print_warnings(cluster.warnings)
    runner = ClusterRunner(base, cluster, remote.Ssh(ssh_config), yes, on_step, print_progress, timeout)
    check_has_secrets(base, runner.fetch_facts())
    report("certificates", "issued" if renew_due_certs(base, now=time.time(), random=os.urandom) else "up to date")
    report("settings", "generated" if generate_settings(base, new_secret=False, random=os.urandom) else "up to date")
    report("bundle", build_bundle(base))
    with lock_directory(base, base / layout.SECRETS):
        converge(runner, remote.desired_state(base, cluster), allow_downtime=allow_downtime)
    if yes:
        _finish(cli, runner, admin)
        return
    if admin is not None:
        report("bus", f"would create it with the admin {admin}, unless it exists")
    print_note("dry run, no host was changed: pass --yes to apply")


def _finish(cli: CliContext, runner: "ClusterRunner", admin: str | None) -> None:
    """Show the posture, create the bus if needed, and fail if `nodes.env` still differs from the cluster."""
    from unibus.deploy.health import find_unapplied_settings
    from unibus.deploy.layout import CLIENT_CA
    from unibus.deploy.posture import HEADER, NodeReport, find_faults, format_row

    cluster, health = runner.cluster, runner.fetch_health()
    reports = [
        NodeReport(cluster.url(cluster.node(name)), state.report, "; ".join(state.reasons))
        for name, state in health.items()
    ]
    faults = find_faults(reports)
    cli.print_result({"subject": "posture", "faults": faults}, "", *format_table(HEADER, map(format_row, reports)))
    print_warnings(tuple(faults))
    url, ca = ",".join(report.url for report in reports), runner.base / CLIENT_CA.certificate
    initialized = any(report.health and report.health.initialized for report in reports)
    if admin is not None and initialized:
        save = f"unibus --url {shell_quote(url)} --ca {shell_quote(ca)} profile save default"
        print_note(f"the bus already exists, so no admin was created; if you are a user without a profile, run {save}")
    elif admin is not None:
        settings = cli.overrides | {"url": url, "ca": ca}
        token = runner.read_bootstrap_token()
        result = run(
            unibus.profiles.init_profile(
                token, admin, name=cli.profile_name, timeout=CLUSTER_REQUEST_TIMEOUT, **settings
            )
        )
        headline = f"you are {admin}, the first admin of bus {result.profile.bus}"
        print_enrollment(cli, result, headline, "user invite", "room create NAME")
    elif not initialized:
        advice = with_global_options("import one, or run unibus cluster up --yes --admin HANDLE")
        print_note(f"the cluster has no bus yet: {advice}")
    if problems := find_unapplied_settings(cluster, health):
        raise ConstraintError("; ".join(problems))
