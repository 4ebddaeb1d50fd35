"""Runs systemctl, Caddy and sudo on this host."""

import asyncio
import getpass
import http.client
import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from yarl import URL

from unibus._errors import StartupError, UnreachableError
from unibus._machine.server_layout import ServerLayout
from unibus._util.files import read_text, replace
from unibus.ops.systemd import caddy
from unibus.ops.systemd.units import REPLACED_BY_SERVER, Service
lazy from unibus.apps import outbound  # aiohttp is slow to import

MIN_SYSTEMD = 251
WATCH_SECONDS = 30  # how long a service must keep running to count as working
_POLL_INTERVAL = 0.25  # seconds


@dataclass(frozen=True, slots=True)
class UnitState:
    """A unit's state according to systemd. The fields are in the order of the properties that `show` requests."""

    state: str
    status: str = ""
    result: str = ""
    invocation: str = ""
    file_state: str = ""
    pid: str = "0"
    restarts: str = "0"
    started_at: str = "0"
    errno: str = "0"

    def is_failing(self) -> bool:
        """Return whether the unit has failed, or has only just been restarted after a crash."""
        if self.state != "active":
            return self.state != "inactive"
        uptime = time.monotonic() - int(self.started_at) / 1e6
        has_crashed = self.restarts not in {"", "0"}
        return has_crashed and uptime < WATCH_SECONDS

    @property
    def problems(self) -> list[str]:
        """The reasons from /healthz. A running node lists them in its status line, after its addresses."""
        return self.status.split("; ")[1:]

    def is_ready(self, *, degraded: bool) -> bool:
        """Return whether a node is healthy. If `degraded` is set, it is enough that the node serves clients."""
        is_serving = self.state == "active" and bool(self.status) and self.errno == "0"
        return is_serving and (degraded or not self.problems)


def run(
    *command: str | Path, stdin: str = "", environment: Mapping[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    """Run a command with `env`, and capture its output. A missing program has status 127."""
    arguments = ["env", *map(str, command)]
    return subprocess.run(  # noqa: S603 - no shell
        arguments, input=stdin, env=environment, capture_output=True, text=True, errors="replace", check=False
    )


def environment() -> Mapping[str, str]:
    """Return the variables of the shell that started this command."""
    return os.environ


def has_systemd() -> bool:
    """Return whether systemd runs on this host. In a container it does not."""
    return Path("/run/systemd/system").is_dir()


def check_host() -> None:
    """Raise StartupError unless this user can have systemd services."""
    if os.getuid() == 0:
        raise StartupError("do not run this as root: log in as the user who will own the services (see adduser)")
    if not shutil.which("systemctl"):
        raise StartupError("systemd is not installed: run unibus-membershipd under your own service manager")
    if not has_systemd():
        raise StartupError("systemd is installed but not running (is this a container?): run unibus-membershipd")
    version = int(match[0]) if (match := re.search(r"\d+", run("systemctl", "--version").stdout)) else 0
    if version < MIN_SYSTEMD:
        raise StartupError(f"found systemd {version}: {MIN_SYSTEMD} or newer is required")
    os.environ.setdefault("XDG_RUNTIME_DIR", f"/run/user/{os.getuid()}")
    if not try_systemctl("show-environment"):
        raise StartupError(
            "no systemd session for this user: log in over ssh or on the console (su and sudo do not create one), "
            f"or run: sudo loginctl enable-linger {os.getuid()}"
        )


def systemctl(*arguments: str) -> str:
    """Run `systemctl --user` and return its output. Raises StartupError if it fails."""
    if (result := run("systemctl", "--user", *arguments)).returncode:
        raise StartupError(f"systemctl {' '.join(arguments)} failed: {' '.join(result.stderr.split())}")
    return result.stdout


def try_systemctl(*arguments: str) -> bool:
    """Run `systemctl --user` and return whether it succeeded."""
    return not run("systemctl", "--user", *arguments).returncode


def show(unit: str) -> UnitState:
    """Return a unit's state."""
    names = (
        "ActiveState",
        "StatusText",
        "Result",
        "InvocationID",
        "UnitFileState",
        "MainPID",
        "NRestarts",
        "ActiveEnterTimestampMonotonic",
        "StatusErrno",
    )
    values = dict(re.findall(r"(?m)^(\w+)=(.*)", systemctl("show", f"--property={','.join(names)}", unit)))
    return UnitState(*(values.get(name, "") for name in names))


def is_inside(unit: str) -> bool:
    """Return whether this process belongs to `unit`, so that systemd ends it when the unit stops."""
    return unit in re.split(r"[/\n]", read_text(Path("/proc/self/cgroup")))


def read_log(invocation: str) -> list[str]:
    """Return the last lines that one run of a unit has logged, if this user may read them."""
    return run("journalctl", "--user", "-qn15", "-ocat", f"_SYSTEMD_INVOCATION_ID={invocation}").stdout.splitlines()


def sandbox_works() -> bool:
    """Return whether units can have their own user and mount namespaces."""
    settings = ("PrivateUsers=yes", "PrivateTmp=yes", "ProtectSystem=strict", "RuntimeMaxSec=10")
    return not run("systemd-run", "--user", "--wait", *(f"--property={text}" for text in settings), "true").returncode


def wait(predicate: Callable[[], bool], timeout: float) -> bool:
    """Poll `predicate` for up to `timeout` seconds, and return its last result."""
    deadline = time.monotonic() + timeout
    while not (result := predicate()) and time.monotonic() < deadline:
        time.sleep(_POLL_INTERVAL)
    return result


def is_listening(port: int) -> bool:
    """Return whether a port on loopback accepts connections."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def probe_domain(domain: str) -> str:
    """Return why the service at `domain` cannot be reached through Caddy, or "" if it can."""

    async def fetch_status() -> int:
        async with outbound.request("GET", URL(f"https://{domain}/healthz"), timeout=5) as response:
            return response.status

    try:
        return "Caddy cannot reach the service" if asyncio.run(fetch_status()) == 502 else ""
    except UnreachableError as error:
        return error.message


@dataclass(frozen=True, slots=True)
class ComponentProblem:
    """A component of a whole server, such as "gateway", and the component's state, such as "down"."""

    component: str
    state: str

    def __str__(self) -> str:
        """Return a clause, such as "the gateway is down"."""
        return f"the {self.component} is {self.state}"


NOT_LISTENING = ComponentProblem("server", "not listening")


def probe_server() -> list[ComponentProblem]:
    """Return the problems that this user's `unibus serve` reports in `/healthz`, or `NOT_LISTENING`."""
    url = ServerLayout.load().find_proxy()
    if url is None:
        return [NOT_LISTENING]
    try:
        with closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=15)) as connection:
            connection.request("GET", "/healthz")
            report = json.load(connection.getresponse())
    except OSError, http.client.HTTPException, ValueError:
        return [NOT_LISTENING]
    parts = report.get("parts", {"interface": "down"})  # only a running web interface lists the components
    return [ComponentProblem(name, state) for name, state in parts.items() if state != "ok"]


def write_text(path: Path, text: str) -> bool:
    """Atomically write `text` to a file, or delete the file if `text` is empty. Return whether anything changed."""
    if read_text(path) == text and not path.is_symlink():
        return False
    path.parent.mkdir(0o700, parents=True, exist_ok=True)
    if text:
        replace(path, text.encode(errors="surrogateescape"))
    else:
        path.unlink()
    return True


def plan_packages(program: str) -> list[str]:
    """Return root's commands to install `program` if it is missing."""
    if shutil.which(program):
        return []
    if not shutil.which("apt-get"):
        raise StartupError(f"{program} is missing: install your distribution's {program} package")
    return ["apt-get update", f"apt-get install -y {program}"]


def plan_linger() -> list[str]:
    """Return root's command that keeps this user's services running without a login, unless that is enabled."""
    linger = run("loginctl", "show-user", str(os.getuid()), "--property=Linger", "--value").stdout.strip()
    return [] if linger == "yes" else [f"loginctl enable-linger {getpass.getuser()}"]


def plan_proxy(service: Service, staging: Path) -> list[str]:
    """Write Caddy's files for `service` to `staging`, and return the commands with which root installs them."""
    site = caddy.site_path(service)
    steps = plan_packages("caddy")
    adapt = ("caddy", "adapt", "--adapter", "caddyfile", "--config")
    replaced = _list_replaced_sites(service, staging)
    own_text = "".join(map(read_text, [site, *replaced]))
    # With two sites for one name, Caddy would not start, nor serve any other site.
    for domain in service.sites:
        if f"\n{domain} {{" in own_text:
            continue
        result = run(*adapt, "/dev/stdin", stdin=f"import {caddy.CADDYFILE}\n{domain} {{\n}}\n")
        if "ambiguous site definition" in result.stderr:
            raise StartupError(
                f"{caddy.CADDYFILE} already has a site for {domain}: "
                "remove it, choose another name, or share it as in docs/how-to/proxy.md"
            )
    adapted = run(*adapt, caddy.CADDYFILE).stdout
    has_limits = "max_header_bytes" in adapted and "read_header_timeout" in adapted
    imports = caddy.plan_imports(read_text(caddy.CADDYFILE), site, has_limits=has_limits)
    for path, text in {site: caddy.render_site(service), caddy.LIMITS_FILE: caddy.LIMITS}.items():
        write_text(staging / path.name, text)
        if read_text(path) != text:
            steps.append(shlex.join(["install", "-m", "644", str(staging / path.name), str(path)]))
    for path in replaced:
        steps += caddy.plan_removal(path)
    steps += _plan_restart(staging)
    steps += imports + (["systemctl enable caddy"] if run("systemctl", "is-enabled", "caddy").returncode else [])
    # A reload also makes Caddy retry at once, after DNS or the firewall was fixed.
    return [*steps, "systemctl reload-or-restart caddy"] if steps or any(map(probe_domain, service.sites)) else []


def _plan_restart(staging: Path) -> list[str]:
    """Return root's commands that make systemd restart Caddy after a crash, unless Caddy has a restart policy."""
    policy = run("systemctl", "show", "caddy", "--property=Restart", "--value").stdout.strip()
    if policy not in {"", "no"} or caddy.RESTART_FILE.exists():
        return []
    staged = staging / "caddy-restart.conf"
    write_text(staged, caddy.RESTART)
    return [shlex.join(["install", "-D", "-m", "644", str(staged), str(caddy.RESTART_FILE)]), "systemctl daemon-reload"]


def _list_replaced_sites(service: Service, staging: Path) -> list[Path]:
    """Return this user's Caddy site files that installing a whole server replaces.

    A site file without a copy in `staging` belongs to another user.
    """
    names = REPLACED_BY_SERVER if service.kind == "server" else ()
    paths = [caddy.site_path(Service(name, name)) for name in names]
    return [path for path in paths if path.exists() and (staging / path.name).exists()]


def run_as_root(steps: list[str], confirm: Callable[[list[str]], bool], report: Callable[[str], None]) -> list[str]:
    """Run shell commands with sudo, and return the commands that were not run.

    If sudo needs a password, `confirm` must agree first. Without sudo or that agreement, no command is run.
    """
    if not (steps and shutil.which("sudo")) or (run("sudo", "-n", "true").returncode and not confirm(steps)):
        return steps
    for step in steps:
        if subprocess.run(["sudo", "sh", "-c", step], stdout=2, check=False).returncode:  # noqa: S603, S607 - our own commands
            raise StartupError(f"this step failed: sudo {step}; fix the cause, then repeat this command")
        report(f"ran sudo {step}")
    return []
