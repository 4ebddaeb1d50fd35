"""The `unibus-membershipd` entry point: parses flags, runs a node and handles signals."""

import asyncio
import os
import resource
import shutil
import signal
import sys
import time
from pathlib import Path

import click
import structlog
import uvloop

from unibus import __version__
from unibus.errors import UnibusError
from unibus.files import shell_quote
from unibus.model.addresses import host_port, reached_at
from unibus.model.health import BrokerStatus
from unibus.server.daemon.config.flags import Flags, SectionedCommand, click_options, service_manager
from unibus.server.daemon.config.options import Options, resolve
from unibus.server.daemon.logs import configure
from unibus.server.daemon.node import Node, open_node
from unibus.server.daemon.sd_notify import Manager
from unibus.server.data_dir import TOKEN
from unibus.tasks import end_tasks
from unibus.usage import usage_line

log = structlog.stdlib.get_logger("unibus.node")

PROGRAM = "unibus-membershipd"
OPEN_FILES = 65_536
"""Matches the systemd units. With a shell's default of 1024, a connection flood could exhaust file descriptors."""
_STOPS_WITHIN = 120.0  # seconds to disconnect clients, flush writes and stop nats-server


@click.command(
    cls=SectionedCommand,
    params=click_options(),
    epilog="\b\nFor example:\n  unibus-membershipd --data-dir /var/lib/unibus --tls-cert node.crt --tls-key node.key",
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__, prog_name=PROGRAM)
def command(**values: object) -> None:
    """Run a unibus node: an HTTP control plane and a supervised nats-server with JetStream.

    Every option can also be set in the environment: --http-bind is UNIBUS_HTTP_BIND.
    """
    manager = Manager(service_manager(), os.getpid())
    try:
        options = resolve(Flags.model_validate(values))
        configure()
        usual, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        if 0 <= usual < OPEN_FILES:  # negative means unlimited
            resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES if most < 0 else min(OPEN_FILES, most), most))
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # a crash must not write the daemon's keys to disk
        sys.exit(uvloop.run(run(options, manager)))
    except UnibusError as error:
        manager.tell(STATUS=error.message)
        _complain(error.message)
        sys.exit(1)


def main() -> None:
    """Run the daemon and exit with its status."""
    try:
        sys.exit(command.main(prog_name=PROGRAM, standalone_mode=False))
    except click.ClickException as error:
        _complain(usage_line(error))
        sys.exit(error.exit_code)
    except click.Abort:  # interrupted before startup
        sys.exit(130)


def _complain(what: str) -> None:
    click.echo(f"{PROGRAM}: {what}", err=True)


async def run(options: Options, manager: Manager) -> int:
    """Run a node until it is stopped or fails.

    SIGTERM and SIGINT stop it, even during startup. SIGHUP reloads its certificates.

    Returns:
        The exit status: 0 after a signal, 70 (EX_SOFTWARE) after an unexpected failure.

    Raises:
        UnibusError: Startup or a component failed for a reason that the operator can fix.
    """
    loop = asyncio.get_running_loop()
    asked = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, asked.set)
    hangups = asyncio.Event()
    loop.add_signal_handler(signal.SIGHUP, hangups.set)
    serving = asyncio.create_task(_serve(options, hangups, manager), name="node")
    ending = asyncio.create_task(asked.wait(), name="stop signal")
    try:
        await asyncio.wait({serving, ending}, return_when=asyncio.FIRST_COMPLETED)
    finally:
        ending.cancel()
    if not serving.done():
        log.info("stopping")
        manager.tell(STOPPING="1", STATUS="stopping")
        await end_tasks(serving, again=_STOPS_WITHIN)
    return 0 if serving.cancelled() else serving.result()


async def _serve(options: Options, hangups: asyncio.Event, manager: Manager) -> int:
    """Run a node until it is cancelled, or return the exit status when it fails."""
    async with open_node(options) as node:
        # A KV node cannot tell yet whether there are users. It logs that after joining.
        founded = node.state.founded or options.store == "kv"
        _say(greeting(options, node.http_port, node.bus.client_port, founded=founded, program=_program()))
        manager.tell(READY="1")
        http, nats = host_port(options.http_host, node.http_port), host_port(options.nats_host, node.bus.client_port)
        where = f"http {http}, nats {nats}"
        informing = manager.keep_informed(node.bus.status, lambda bus: status(where, bus), time.monotonic)
        node.tasks.spawn(_renew_at(hangups, node, manager), "certificate renewal")
        node.tasks.spawn(informing, "watchdog")
        await asyncio.wait([node.tasks.failed])
        error = node.tasks.failed.exception()
        if isinstance(error, UnibusError):
            raise error
        log.critical("node component failed", exc_info=error)
    return 70


def _say(lines: list[str]) -> None:
    try:
        for line in lines:
            click.echo(line)
    except OSError:  # a full disk or a closed pipe is no reason to stop serving
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # lets the buffer flush at exit


async def _renew_at(hangups: asyncio.Event, node: Node, manager: Manager) -> None:
    while True:
        await hangups.wait()
        hangups.clear()
        manager.tell(RELOADING="1", MONOTONIC_USEC=str(time.monotonic_ns() // 1000))
        await node.renew_certificate()
        manager.tell(READY="1")


def status(where: str, bus: BrokerStatus) -> str:
    """Return the status line for the service manager."""
    return f"{where}, bus-auth {bus.auth}" + ("" if bus.ready else f"; the broker is down: {bus.reason}")


def greeting(options: Options, http_port: int, nats_port: int, *, founded: bool, program: str) -> list[str]:
    """Return the startup banner. For a bus without users, it includes the `unibus init` command."""
    lines = [
        f"unibus {__version__}",
        f"  http  {host_port(options.http_host, http_port)}",
        f"  nats  {host_port(options.nats_host, nats_port)}  bus-auth {options.bus_auth}",
        f"  data  {shell_quote(options.data_dir.absolute())}",
    ]
    if not founded:
        scheme = "http" if options.tls is None else "https"
        url = options.public_url or f"{scheme}://{host_port(reached_at(options.http_host), http_port)}"
        command = [program, *(["--url", url] if url != "http://127.0.0.1:8470" else []), "init", "YOUR-HANDLE"]
        if options.data_dir != Path("local_files"):
            command += ["--token-file", str(options.data_dir / TOKEN)]
        told = ["this bus has no users yet. To create the first admin, run in another terminal:"]
        if options.tls is not None:
            told = [
                "this bus has no users yet. To create the first admin, run in another terminal",
                "(use a host name from the certificate; --ca is needed only for a private CA):",
            ]
            command[1:1] = ["--ca", "AUTHORITY.pem"]
            if options.tls.authorities is not None:
                command[1:1] = ["--client-cert", "YOURS.pem"]
        lines += [
            "",
            *told,
            f"  {' '.join(map(shell_quote, command))}",
        ]
    return lines


def _program() -> str:
    started = Path(sys.argv[0])
    beside = (started if started.name == PROGRAM else Path(sys.executable)).with_name("unibus")
    found = shutil.which("unibus")
    return "unibus" if found and Path(found).resolve() == beside.resolve() else str(beside)
