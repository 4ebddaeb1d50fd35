"""Installs, upgrades and removes services, which all run the current release.

`services.json` lists the services. A service is marked there as due for a restart before anything that it depends on
changes, so repeating an interrupted command always finishes the command.
"""

import re
import tempfile
import time
from collections.abc import Callable, Iterable
from functools import partial
from hashlib import sha256
from pathlib import Path

from unibus._errors import StartupError
from unibus._machine.backup_status import BackupStatus
from unibus._machine.server_layout import NODE_START_TIMEOUT, ServerLayout, read_release_version
from unibus._util.files import read_text
from unibus._util.text import sanitize
from unibus.deploy import release
from unibus.errors import ConstraintError, InvalidInputError
from unibus.ops.systemd import caddy, host, settings, units, whole_server
from unibus.ops.systemd.installation import Installation
from unibus.ops.systemd.probe import find_connection_problem
from unibus.ops.systemd.units import KINDS, NODE_UNIT, REPLACED_BY_SERVER, Service

_SANDBOX = f"{NODE_UNIT}.d/10-install.conf"
_READY_TIMEOUT = 90  # seconds; a restored node rejects requests for a minute
_SERVER_READY_TIMEOUT = 180  # seconds; after the node, the other components have to reconnect
_SETTLE_SECONDS = 3  # how long a command without a port must survive to count as started
_OLDEST_TARGET = (0, 10)  # the oldest release that runs with this release's units and settings


class ServiceManager(Installation):
    """Runs the services under systemd. To change services, create the manager while holding `release.lock(root)`.

    `report` is called with a description of each change.

    Attributes:
        changed: Whether a change has been reported.
    """

    def __init__(self, root: Path, report: Callable[[str], None]) -> None:
        super().__init__(root)
        self.changed = False
        self._report = report
        self._unit_dir = self.config_dir.parent / "systemd/user"
        if "node" not in self.services and (current := release.find(root)) and host.show(NODE_UNIT).file_state:
            # The node was installed by hand. Manage it too, or it would keep running a release that an upgrade removes.
            self.services["node"] = Service("node", "node", release=current.name, digest="unknown")

    @property
    def _central(self) -> Service | None:
        """The service that may run the node: `node` or `server`."""
        return self.services.get("node") or self._server

    @property
    def _server(self) -> Service | None:
        return next((service for service in self.services.values() if service.kind == "server"), None)

    def report(self, change: str) -> None:
        """Tell the user about a change."""
        self.changed = True
        self._report(change)

    def find_problems(self, service: Service) -> list[str]:
        """Return why a running node or server is unhealthy."""
        unit = host.show(service.unit)
        if service.kind == "server" and unit.state == "active":
            return [str(problem) for problem in host.probe_server()]
        return unit.problems

    def check_conflict(self, name: str, kind: str) -> None:
        """Raise ConstraintError if the server includes this service, or another kind of service has its name."""
        if self._server and kind in REPLACED_BY_SERVER:
            raise ConstraintError(
                f"the {kind} already runs inside unibus-server.service: "
                "to reconfigure it, run `unibus service install server` again"
            )
        if name in self.services and self.services[name].kind != kind:
            raise ConstraintError(
                f"the name {name} is taken by a {self.services[name].kind} service: uninstall that service first"
            )

    def find_release(self, unit: host.UnitState) -> str:
        """Return the name of the release that a unit's process runs, or of the current release if no process runs."""
        mapped_files = host.run("cat", f"/proc/{unit.pid}/maps").stdout
        loaded = re.search("/releases/([^/]+)/lib/python", mapped_files)
        return loaded[1] if loaded else (self.root / release.CURRENT).resolve().name

    def check_checkout(self, checkout: Path) -> None:
        """Raise ConstraintError if there is a node whose data is not in `checkout`."""
        in_use = "node" in self.services or self.data_dir.parent == self.root
        if in_use and self.data_dir.exists() and self.data_dir != (checkout / "local_files").resolve():
            raise ConstraintError(
                f"this user's node keeps its data in {self.data_dir}: uninstall the node, or move that directory"
            )

    def configure_node(self, node: Service, checkout: Path | None, *, tls: bool) -> None:
        """Check and complete the node's settings, and create its data directory, in `checkout` if there is one."""
        path = self.settings_path(node)
        link = self.root / "local_files"
        text = settings.read(path)
        self._check_settings(node)
        # Recover the domain of an uninstalled node. Its staged site file and its settings are both kept.
        public = settings.read_setting(text, "UNIBUS_PUBLIC_URL").removeprefix("https://")
        if not node.domain and public and f"\n{public} {{" in read_text(self.root / caddy.site_path(node).name):
            node.domain = public
        if (configured := settings.configure(text, path, node.domain, tls=tls)) != text:
            host.write_text(path.resolve(), configured)
            self.report(f"updated {path}")
        if checkout and self.data_dir != (checkout / "local_files").resolve():
            link.unlink(missing_ok=True)
            link.symlink_to(checkout / "local_files")
        units.check_path(self.data_dir).mkdir(0o700, exist_ok=True)

    def set_variable(self, service: Service, name: str, value: str) -> None:
        """Set an environment variable in the service's settings file. The next `install` applies the change."""
        path = self.settings_path(service)
        if host.write_text(path.resolve(), settings.write_setting(settings.read(path), name, value)):
            self.report(f"updated {path}")

    def install(self, service: Service, *, upgrade: bool = False) -> None:
        """Add or change a service, and start it.

        The service runs the same release as the installed services. With `upgrade`, or if there is no working release,
        all services move to a release of the running version.
        """
        is_shared = self.services and not upgrade and release.runs(self.root / release.CURRENT)
        if not is_shared:
            _check_outside(self.services.values())
        new = None if is_shared else self._build(None)
        if old := self.services.get(service.name):
            service.release = old.release
            service.digest = old.digest if host.show(service.enabled_unit).state == "active" else ""
        self.services[service.name] = service
        self._save()
        self._write_units(service, new or self.root / release.CURRENT)
        if host.show(service.enabled_unit).file_state != "enabled":
            host.systemctl("enable", service.enabled_unit)
            self.report(f"enabled {service.enabled_unit}")
        if new:
            self._activate(new)
        else:
            self._restart([service])
        if service.kind == "node" and not host.wait(lambda: not host.show(NODE_UNIT).problems, _READY_TIMEOUT):
            raise StartupError(f"the node is unhealthy: {host.show(NODE_UNIT).status}")

    def install_server(self, server: Service) -> None:
        """Install `server` in place of the separate services. Reinstall them if the server does not become healthy."""
        whole_server.check_settings(self)
        parts = [self.services[name] for name in REPLACED_BY_SERVER if name in self.services]
        if not parts:
            self.install(server)
            return
        if node := self.services.get("node"):
            path = self.settings_path(node)
            host.write_text(path.resolve(), whole_server.keep_public_binds(settings.read(path)))
        # Save the server first, so that an interruption loses none of the settings that it takes over.
        self.services[server.name] = server
        self._save()
        self.uninstall(part.name for part in parts)
        try:
            self.install(server)
        except StartupError as error:
            self.services |= {part.name: part for part in parts}
            self.uninstall([server.name])
            for part in parts:
                self.install(part)
            raise StartupError(f"went back to the separate services, because {error.message}") from error

    def upgrade(self, wheel: Path | None) -> None:
        """Move all services to `wheel`, or to the running version. Go back if a service that worked now fails."""
        _check_outside(self.services.values())
        if node := self.services.get("node"):
            self._check_settings(node)
        new = self._build(wheel)
        _check_supported(new)
        self._activate(new)

    def rollback(self) -> None:
        """Move all services to the previous release. Undo the rollback if the node does not become ready there."""
        _check_outside(self.services.values())
        newer = release.find(self.root)
        older = release.find_previous(self.root)
        node = self._central
        if older:
            _check_supported(older)
        before = host.show(node.unit if node else NODE_UNIT)
        is_healthy = not host.probe_server() if self._server else before.is_ready(degraded=False)
        start = partial(self._restart, [node] if node else [], degraded=not is_healthy)
        try:
            if older or all(service.digest for service in self.services.values()):
                release.switch_back(self.root, self.data_dir, self._stop_node, start)
            else:  # an interrupted rollback has already switched the release, so only the restarts remain
                start()
        except StartupError as error:
            if not newer or newer == release.find(self.root) or before.state != "active":
                raise
            release.switch(self.root, newer, self.data_dir)
            release.confirm(self.root)
            self._restart(self.services.values(), degraded=True)
            raise StartupError(f"stayed on {newer.name}, because on the previous release {error.message}") from error
        self._restart(self.services.values())

    def uninstall(self, names: Iterable[str]) -> list[str]:
        """Remove services but not their data, and return root's commands that remove the services' Caddy sites.

        Removing the last service also deletes all releases.
        """
        services = [self.services[name] for name in names]
        _check_outside(services)
        # Stop the node last, because a worker needs the node to finish its jobs.
        for service in sorted(services, key=lambda service: service.is_central):
            for unit in dict.fromkeys([service.enabled_unit, service.unit]):
                if host.show(unit).state != "inactive":
                    host.systemctl("stop", unit)
                host.try_systemctl("disable", unit)
                host.try_systemctl("reset-failed", unit)
                # The second directory holds units that were linked by hand.
                for directory in (self._unit_dir, self.root.parent / "systemd/user"):
                    (directory / unit).unlink(missing_ok=True)
            if service.kind == "node":
                host.write_text(self._unit_dir / _SANDBOX, "")
            if service.kind == "server":
                BackupStatus.delete(self.root)
            host.systemctl("daemon-reload")
            del self.services[service.name]
            self._saved.pop(service.name, None)
            self._save()
            self.report(f"removed {service.enabled_unit}")
        if not (self.services or self._saved):
            host.write_text(self._unit_dir / units.NODE_TARGET, "")
            for link in (release.FALLBACK, release.PREVIOUS, release.CURRENT):
                (self.root / link).unlink(missing_ok=True)
            release.prune(self.root)
        return self._plan_site_removal()

    def _plan_site_removal(self) -> list[str]:
        """Return root's commands that remove the Caddy sites of uninstalled services.

        If none of our sites remains, the commands also remove our limits and our restart policy.
        """
        sites = {kind: path for kind in KINDS if (path := caddy.site_path(Service(kind, kind))).exists()}
        # A site without a staged copy belongs to another user.
        unused = [
            path for kind, path in sites.items() if kind not in self.services and (self.root / path.name).exists()
        ]
        if len(unused) == len(sites) and caddy.LIMITS_FILE.exists():
            unused.append(caddy.LIMITS_FILE)
        steps = [step for path in unused for step in caddy.plan_removal(path)]
        if caddy.LIMITS_FILE in unused and caddy.RESTART_FILE.exists():
            steps += [f"rm {caddy.RESTART_FILE}", "systemctl daemon-reload"]
        return [*steps, "systemctl try-reload-or-restart caddy"] if steps else []

    def _check_settings(self, node: Service) -> None:
        path = self.settings_path(node)
        if problems := list(settings.find_problems(settings.read(path), path, host.environment())):
            raise InvalidInputError("; ".join(problems))

    def _build(self, wheel: Path | None) -> Path:
        with tempfile.TemporaryDirectory() as scratch:
            wheel = wheel or release.write_wheel(Path(scratch))
            python = release.find_python(wheel)
            if not (path := self.root / "releases" / release.release_id(wheel, python)).exists():
                self.report(f"building release {path.name}")
            return release.build(self.root, wheel, python)

    def _activate(self, new: Path) -> None:
        node = self._central
        # A problem that the node already has, such as a nearly full disk, does not stop an upgrade.
        degraded = bool(node and node.release not in {"", new.name} and self.find_problems(node))
        if new != release.find(self.root):
            expected = [service for service in self.services.values() if not service.was_failing]
            if all(service.digest and not host.show(service.enabled_unit).is_failing() for service in expected):
                # An earlier upgrade may have been interrupted while it watched the restarted services.
                release.confirm(self.root)
            self._schedule_restarts()
            if node:
                # A crash may leave either release current, so the sandbox must allow both Pythons.
                self._write_units(node, new)
            release.switch(self.root, new, self.data_dir)
        fallback = release.find_previous(self.root) if release.is_on_trial(self.root) else None
        try:
            self._restart([node] if node else [], degraded=degraded)
            self._restart(self.services.values())
            if fallback:
                self._watch(degraded=degraded)
                self._check_connections(new, fallback)
        except StartupError as error:
            if not fallback:
                raise
            start = partial(self._restart, self.services.values(), degraded=True)
            try:
                release.switch_back(self.root, self.data_dir, self._stop_node, start)
            except (ConstraintError, StartupError) as cause:
                release.confirm(self.root)  # the new release stays, so the next upgrade must be able to go back to it
                raise StartupError(f"on {new.name}, {error.message}; going back failed too: {cause.message}") from cause
            raise StartupError(f"went back to {fallback.name}, because on {new.name} {error.message}") from error
        release.confirm(self.root)
        release.prune(self.root)

    def _watch(self, *, degraded: bool) -> None:
        """Raise StartupError unless the services that worked before the switch keep running."""
        watched = [service for service in self.services.values() if not service.was_failing]
        first_states = {service.name: host.show(service.enabled_unit) for service in watched}
        for seconds_left in range(host.WATCH_SECONDS, 0, -1):
            if seconds_left % 10 == 0:
                self.report(f"watching the services for {seconds_left} s")
            time.sleep(1)
            for service in watched:
                first = first_states[service.name]
                if first.state != "inactive" and not _is_running(service.enabled_unit, first.invocation):
                    raise StartupError(self._report_failure(service, first.invocation, "has exited"))
                if service.kind == "server" and not degraded:  # it restarts its parts without exiting
                    for problem in host.probe_server():
                        if problem.state == "down":
                            failure = f"reports that {problem}"
                            raise StartupError(self._report_failure(service, first.invocation, failure))

    def _check_connections(self, new: Path, old: Path) -> None:
        """Raise StartupError if a service can connect only with the `old` release. An outage affects both releases."""
        for service in self.services.values():
            if service.is_central or service.was_failing or host.show(service.enabled_unit).state == "inactive":
                continue
            probe = partial(find_connection_problem, service=service, settings_paths=self.list_settings_paths(service))
            # The new release gets a second try, because an outage may have ended before the old release's try.
            if probe(new) and not probe(old) and (problem := probe(new)):
                raise StartupError(f"{service.unit} cannot connect: {sanitize(problem)}")

    def _report_failure(self, service: Service, invocation: str, problem: str) -> str:
        """Report the last log lines of a failed run, which show the exception, and return an error message."""
        for line in host.read_log(invocation):
            self.report(f"{service.name}: {sanitize(line)}")
        return f"{service.unit} {problem} ({service.log_hint})"

    def _stop_node(self) -> None:
        self.report("going back to the previous release")
        self._schedule_restarts()
        if self._central:
            host.systemctl("stop", self._central.unit)

    def _schedule_restarts(self) -> None:
        for service in self.services.values():
            if not release.is_on_trial(self.root):
                service.was_failing = host.show(service.enabled_unit).is_failing()
            if host.show(service.enabled_unit).state != "inactive":  # a service that the user has stopped stays stopped
                service.digest = ""
        self._save()

    def _write_units(self, service: Service, source: Path) -> list[str]:
        """Install the service's unit files from the templates of the release `source`, and return the files' texts."""
        (templates,) = source.glob("lib/python*/site-packages/unibus/_source/deploy")
        files = units.render_units(service, (templates / NODE_UNIT).read_text())
        if service.kind == "node":
            releases = (source, release.find(self.root), release.find_previous(self.root))
            pythons = [(path / "bin/python").resolve().parents[1] for path in releases if path]
            sandbox = units.render_sandbox((templates / "sandbox.conf").read_text(), self.root, self.data_dir, pythons)
            files[_SANDBOX] = sandbox if service.sandbox else ""
        else:
            host.write_text(self._unit_dir / units.NODE_TARGET, units.TARGET_TEXT)
        for name, text in files.items():
            host.write_text(self._unit_dir / name, text)
        return list(files.values())

    def _restart(self, services: Iterable[Service], *, degraded: bool = False) -> None:
        """Restart each service that is outdated or has failed, starting with the node.

        If a service fails to start, the other services are still restarted before StartupError is raised.
        """
        current = (self.root / release.CURRENT).resolve()
        errors = []
        for service in sorted(services, key=lambda service: not service.is_central):
            texts = [current.name, *self._write_units(service, current)]
            for path in self.list_settings_paths(service):
                texts.append(self._prepare_settings(path))
            digest = sha256(repr(texts).encode()).hexdigest()
            before = host.show(service.enabled_unit)
            if before.state == "active" and service.digest == digest:
                continue
            host.systemctl("daemon-reload")
            if before.state != "inactive" or not service.digest:
                error = self._start(service, degraded=degraded)
                if error and (service.is_central or not service.was_failing):
                    errors.append(error)
                    continue
                self.report(
                    f"warning: this service was already failing before the change: {error}"
                    if error
                    else f"started {service.enabled_unit}"
                )
            service.release = current.name
            service.digest = digest
            self._save()
        if errors:
            raise StartupError("; ".join(errors))

    def _prepare_settings(self, path: Path) -> str:
        """Make a settings file readable for systemd, and return its text."""
        if settings.convert(path):
            self.report(f"converted {path} to UTF-8")
        return settings.read(path)

    def _describe_sandbox(self, node: Service) -> str:
        return f"; the sandbox hides your files, except those in {self.data_dir}" if node.sandbox else ""

    def _start(self, service: Service, *, degraded: bool) -> str:
        """Restart a service and wait until it works. Return an error message if it does not, and otherwise ""."""
        unit = service.enabled_unit
        host.try_systemctl("reset-failed", unit)  # otherwise earlier crashes would still count
        failed = not host.try_systemctl("restart", unit)
        invocation = host.show(unit).invocation
        port = KINDS[service.kind].port if service.domain else 0

        def has_exited() -> bool:
            return failed or not _is_running(unit, invocation)

        if service.kind == "node":
            host.wait(lambda: has_exited() or host.show(unit).is_ready(degraded=degraded), _READY_TIMEOUT)
            if (state := host.show(unit)).is_ready(degraded=degraded) and not has_exited():
                return ""
            advice = f"; settings are in {self.settings_path(service)}{self._describe_sandbox(service)}"
            return self._report_failure(service, invocation, f"is not ready: {state.status or state.result}{advice}")
        if service.kind == "server":
            if ServerLayout.load().has_live_bus():
                host.wait(lambda: has_exited() or _has_node_started(), NODE_START_TIMEOUT)
            host.wait(lambda: has_exited() or not _find_blocking_problems(degraded=degraded), _SERVER_READY_TIMEOUT)
            problems = [] if has_exited() else _find_blocking_problems(degraded=degraded)
            if problems:
                return self._report_failure(service, invocation, f"is not ready: {', '.join(problems)}")
        elif port:
            if not host.wait(lambda: has_exited() or host.is_listening(port), _READY_TIMEOUT):
                return self._report_failure(service, invocation, f"does not listen on port {port}")
        elif service.kind != "backup":
            host.wait(has_exited, _SETTLE_SECONDS)
        return self._report_failure(service, invocation, "has exited") if has_exited() else ""


def _check_outside(services: Iterable[Service]) -> None:
    """Refuse to stop the service that runs this command. A worker would wait for the command, and then repeat it."""
    for service in services:
        if host.is_inside(service.enabled_unit):
            raise ConstraintError(
                f"this command runs inside {service.unit}, which it would stop: "
                "start the command with systemd-run --user, without --wait or --scope (docs/how-to/provision.md)"
            )


def _check_supported(target: Path) -> None:
    """Refuse a release that is too old to go back to. A failed upgrade skips this check when it returns."""
    if read_release_version(target) < _OLDEST_TARGET:
        major, minor = _OLDEST_TARGET
        raise ConstraintError(
            f"cannot go back to {target.name}: this version goes back only as far as {major}.{minor}. "
            f"to change the release, pass a wheel of {major}.{minor} or later to unibus service upgrade"
        )


def _find_blocking_problems(*, degraded: bool) -> list[str]:
    """Return why the server is not ready. If `degraded` is set, only the node and the web interface must respond."""
    fatal = {host.NOT_LISTENING, host.ComponentProblem("node", "down"), host.ComponentProblem("interface", "down")}
    return [str(problem) for problem in host.probe_server() if not degraded or problem in fatal]


def _has_node_started() -> bool:
    """Return whether the server's node has started.

    The node's port may have been changed, so the web interface's port counts too: the interface starts after the node.
    """
    return host.is_listening(KINDS["node"].port) or host.is_listening(KINDS["ui"].port)


def _is_running(unit: str, invocation: str) -> bool:
    """Return whether the unit is still active with the systemd invocation ID `invocation`. A restart changes the ID."""
    now = host.show(unit)
    return now.state == "active" and now.invocation == invocation
