"""The `unibus-membershipd` entry point: parses flags, runs a node and handles signals."""

import asyncio
import errno
import os
import resource
import shutil
import signal
import sys
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import click
import structlog
import uvloop

from unibus._errors import NO_DATA_ADVICE, ConfigurationError, StartupError
from unibus._util.addresses import connect_host, host_port, is_loopback
from unibus._util.files import shell_quote
from unibus._util.platforms import MACOS
from unibus._util.tasks import cancel_tasks
from unibus._util.usage import format_usage_error, refuse_secrets, version_option
from unibus._util.version import full_version
from unibus.errors import UnibusError, UpgradeRequiredError
from unibus.model.api.health import BrokerStatus
from unibus.server.daemon.config.flags import (
    Flags,
    SectionedCommand,
    check_environment,
    click_options,
    notify_environment,
)
from unibus.server.daemon.config.options import Options, resolve
from unibus.server.daemon.logs import configure
from unibus.server.daemon.node import Node, open_node
from unibus.server.daemon.sd_notify import SystemdNotifier
from unibus.server.daemon.tls import auto
from unibus.server.data_dir import TOKEN_FILE

log = structlog.stdlib.get_logger("unibus.node")

PROGRAM = "unibus-membershipd"
MAX_OPEN_FILES = 10_240 if MACOS else 65_536  # macOS may refuse more than its OPEN_MAX
"""Matches the systemd units. With a shell's default of 1024, a connection flood could exhaust file descriptors."""
_HEALTHY_INTERVAL = 15.0  # seconds between updates of a healthy node's status line
_DEGRADED_INTERVAL = 1.0  # seconds between updates of a degraded node's status line
_SHUTDOWN_TIMEOUT = 120.0  # seconds to disconnect clients, flush writes and stop nats-server


@click.command(
    cls=SectionedCommand,
    params=click_options(),
    epilog="\b\nFor example:\n  unibus-membershipd --data-dir /var/lib/unibus --tls-cert node.crt --tls-key node.key",
    context_settings={"help_option_names": ["-h", "--help"]},
)
@version_option(PROGRAM)
def command(**values: object) -> None:
    """Run a unibus node: an HTTP control plane and a supervised nats-server with JetStream.

    No option is required. Every option can also be set in the environment: --http-bind is UNIBUS_HTTP_BIND.
    In a SIZE, K, M, G and T are powers of 1024.
    """
    notifier = SystemdNotifier(notify_environment(), os.getpid())
    try:
        options = _load_options(values)
        soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        if 0 <= soft_limit < MAX_OPEN_FILES:  # negative means unlimited
            resource.setrlimit(
                resource.RLIMIT_NOFILE,
                (MAX_OPEN_FILES if hard_limit < 0 else min(MAX_OPEN_FILES, hard_limit), hard_limit),
            )
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # a crash must not write the daemon's keys to disk
        sys.exit(uvloop.run(run(options, notifier)))
    except UnibusError as error:
        notifier.notify(STATUS=error.message)
        _print_error(error.message)
        # The systemd units do not restart the daemon after EX_CONFIG, or after click's status 2 for a usage error.
        sys.exit(os.EX_CONFIG if isinstance(error, ConfigurationError | UpgradeRequiredError) else 1)


refuse_secrets(command, allowed={"cluster_pass", "routes"})


def _load_options(values: dict[str, object]) -> Options:
    try:
        warnings = check_environment(click.get_current_context())
        options = resolve(Flags.model_validate(values))
    except StartupError as error:
        raise ConfigurationError(error.message) from error
    configure()
    for warning in warnings:
        log.warning(warning)
    return options


def main() -> None:
    """Run the daemon and exit with its status."""
    try:
        sys.exit(command.main(prog_name=PROGRAM, standalone_mode=False))
    except click.ClickException as error:
        message = format_usage_error(error)
        SystemdNotifier(notify_environment(), os.getpid()).notify(STATUS=message)
        _print_error(message)
        sys.exit(error.exit_code)
    except click.Abort:  # interrupted before startup
        sys.exit(130)


def _print_error(message: str) -> None:
    click.echo(f"{PROGRAM}: {message}", err=True)


async def run(options: Options, notifier: SystemdNotifier) -> int:
    """Run a node until it is stopped or fails.

    SIGTERM and SIGINT stop it, even during startup. SIGHUP reloads its certificates.

    Returns:
        The exit status: 0 after a signal, 70 (EX_SOFTWARE) after an unexpected failure.

    Raises:
        UnibusError: Startup or a component failed for a reason that the operator can fix.
    """
    loop = asyncio.get_running_loop()
    stop_requested = asyncio.Event()
    for signum in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(signum, stop_requested.set)
    reload_requested = asyncio.Event()
    loop.add_signal_handler(signal.SIGHUP, reload_requested.set)
    node_task = asyncio.create_task(_serve(options, reload_requested, notifier), name="node")
    stop_task = asyncio.create_task(stop_requested.wait(), name="stop signal")
    try:
        await asyncio.wait({node_task, stop_task}, return_when=asyncio.FIRST_COMPLETED)
    finally:
        stop_task.cancel()
    if not node_task.done():
        log.info("stopping")
        notifier.notify(STOPPING="1", STATUS="stopping")
        await cancel_tasks(node_task, retry_interval=_SHUTDOWN_TIMEOUT)
    if node_task.cancelled():
        return 0 if stop_requested.is_set() else os.EX_SOFTWARE
    return node_task.result()


async def _serve(options: Options, reload_requested: asyncio.Event, notifier: SystemdNotifier) -> int:
    """Run a node until it is cancelled, or return the exit status when it fails."""
    async with open_node(options) as node:
        # A KV node cannot tell yet whether there are users. If there are none, the node logs a hint after joining.
        initialized = node.state.initialized or options.store == "kv"
        _print_lines(
            banner(options, node.http_port, node.broker.client_port, initialized=initialized, program=_cli_command())
        )
        notifier.notify(READY="1")
        status = _StatusReporter(node, notifier)
        supervise = node.maintenance.supervise
        if notifier.is_enabled:
            supervise(status.run, "status line")
        if options.tls_auto:
            supervise(partial(_reissue_certificate, options, reload_requested), "certificate issuing")
        supervise(partial(_reload_on_signal, reload_requested, node, notifier), "certificate renewal")
        supervise(partial(notifier.run_watchdog, node.broker.status, status.describe, time.monotonic), "watchdog")
        await asyncio.wait([node.failed])
        error = node.failed.exception()
        if isinstance(error, UnibusError):
            raise error
        log.critical("node component failed", exc_info=error)
    return os.EX_SOFTWARE


def _print_lines(lines: list[str]) -> None:
    try:
        for line in lines:
            click.echo(line)
    except OSError:  # a full disk or a closed pipe is no reason to stop serving
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # lets the buffer flush at exit


async def _reload_on_signal(reload_requested: asyncio.Event, node: Node, notifier: SystemdNotifier) -> None:
    while True:
        await reload_requested.wait()
        reload_requested.clear()
        notifier.notify(RELOADING="1", MONOTONIC_USEC=str(time.monotonic_ns() // 1000))
        try:
            await node.renew_certificate()
        finally:
            notifier.notify(READY="1")


async def _reissue_certificate(options: Options, reload_requested: asyncio.Event) -> None:
    directory = options.data_dir / auto.DIRECTORY
    while True:
        await asyncio.sleep(auto.CHECK_INTERVAL)
        try:
            if await asyncio.to_thread(auto.ensure_certificate, directory, options.named_hosts, time.time()):
                reload_requested.set()
        except StartupError as error:  # health is degraded if this lasts until a week before the expiry
            log.warning("certificate not reissued", reason=error.message)


class _StatusReporter:
    """Keeps the node's health in the service manager's status line, which is readable without a URL or certificate."""

    def __init__(self, node: Node, notifier: SystemdNotifier) -> None:
        self._node = node
        self._notifier = notifier
        options = node.state.options
        http = host_port(options.http_host, node.http_port)
        nats = host_port(options.nats_host, node.broker.client_port)
        self._addresses = f"{'https' if options.tls else 'http'} {http}, nats {nats}"
        self._problems: list[str] | None = None

    def describe(self, broker: BrokerStatus) -> dict[str, str]:
        return describe_status(self._addresses, broker, self._problems)

    async def run(self) -> None:
        while True:
            report = await self._node.health.report()
            # An upgrade goes back for any problem in the status line, which would not get the key confirmed.
            self._problems = [
                reason for reason in report.reasons if report.reason_codes.get(reason) != "node-key-unconfirmed"
            ]
            self._notifier.notify(**self.describe(self._node.broker.status()))
            await asyncio.sleep(_DEGRADED_INTERVAL if self._problems else _HEALTHY_INTERVAL)


def describe_status(addresses: str, broker: BrokerStatus, problems: Sequence[str] | None) -> dict[str, str]:
    """Return the fields for the service manager. `problems` is None until the first health report.

    The installer expects a semicolon before each problem, and a nonzero `ERRNO` while the node cannot serve clients.
    """
    is_serving = broker.ready and problems is not None
    if not broker.ready:
        problems = [f"the broker is down: {broker.reason}"]
    elif problems is None:
        problems = ["starting"]
    return {
        "STATUS": "; ".join([f"{addresses}, bus-auth {broker.auth}", *problems]),
        "ERRNO": str(0 if is_serving else errno.EAGAIN),
    }


def banner(options: Options, http_port: int, nats_port: int, *, initialized: bool, program: str) -> list[str]:
    """Return the startup banner. For a bus without users, it includes the `unibus init` command."""
    lines = [
        f"unibus {full_version()}",
        f"  http  {host_port(options.http_host, http_port)}",
        f"  nats  {host_port(options.nats_host, nats_port)}  bus-auth {options.bus_auth}",
        f"  data  {shell_quote(options.data_dir.absolute())}",
    ]
    if MACOS:
        lines += [
            "",
            "on macOS, this node is only for trials, and was tested only in a simulation. use Linux for real data.",
        ]
    if options.cluster and options.tls is None and not is_loopback(options.http_host):
        lines += ["", "other machines refuse a cluster without TLS: add --tls-cert and --tls-key, or an HTTPS proxy."]
    if not initialized:
        scheme = "http" if options.tls is None else "https"
        url = options.public_url or f"{scheme}://{host_port(connect_host(options.http_host), http_port)}"
        command = [program, *(["--url", url] if url != "http://127.0.0.1:8470" else []), "init", "YOUR-HANDLE"]
        if options.data_dir != Path("local_files"):
            command += ["--token-file", str(options.data_dir / TOKEN_FILE)]
        instructions = ["this bus has no users yet. To create the first admin, run in another terminal:"]
        if options.tls_auto:
            command[1:1] = ["--ca", str(options.data_dir / auto.CA_FILE)]
        elif options.tls is not None:
            instructions = [
                "this bus has no users yet. To create the first admin, run in another terminal",
                "(use a host name from the certificate; --ca is needed only for a private CA):",
            ]
            command[1:1] = ["--ca", "AUTHORITY.pem"]
        if options.tls is not None and options.tls.ca is not None:
            command[1:1] = ["--client-cert", "YOURS.pem"]
        lines += [
            "",
            f"{NO_DATA_ADVICE}.",
            *instructions,
            f"  {' '.join(map(shell_quote, command))}",
        ]
    return lines


def _cli_command() -> str:
    executable = Path(sys.argv[0])
    sibling = (executable if executable.name == PROGRAM else Path(sys.executable)).with_name("unibus")
    on_path = shutil.which("unibus")
    return "unibus" if on_path and Path(on_path).resolve() == sibling.resolve() else str(sibling)
