"""The kinds of service, and the text of their systemd units."""

import re
import shlex
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from unibus._machine import server_layout
from unibus.errors import InvalidInputError

ROOT = server_layout.ROOT
"""Where releases are, in the home directory."""
NODE_UNIT = "unibus-membershipd.service"
SERVER_UNIT = "unibus-server.service"
SERVER_PARTS = ("node", "gateway", "ui", "backup")
"""The services whose work `server` does."""
DEFAULT_KEEP = 30  # nightly backups
NODE_TARGET = "unibus-node.target"
"""Starts the other services after the node, and stops them before it. If they were ordered directly, systemd would not
restart a crashed node while a worker is stopping, and the worker would wait for the node to store its result."""
TARGET_TEXT = f"[Unit]\nDescription=The node has started\nAfter={NODE_UNIT} {SERVER_UNIT}\n"
RELEASE_PROGRAMS = ("unibus", "python", "python3")
"""A command that starts with one of these runs it from the current release."""
BACKUP_STAMP = ".last-success"
"""A file in the directory of the backups. Unlike systemd's result, it outlives a reboot."""
WATCHDOG = ("NotifyAccess=main", "Environment=WATCHDOG_USEC=60000000")
"""The program starts the watchdog itself. `WatchdogSec=` would kill 0.2, to which a failed upgrade can return."""
_BIN = f"%h/{ROOT}/current/bin"
_NIGHTLY = 'if unibus service nightly -h >/dev/null 2>&1; then exec unibus service nightly; else eval "$$0"; fi'
"""A failed upgrade can return to 0.1, which lacks this command. The unit then runs the `backup_script`."""
_RECORD_RESULT = 'if [ "$$SERVICE_RESULT" = success ]; then rm -f "$$0"; else touch "$$0"; fi'
_TIMER = "[Timer]\nOnCalendar=03:00\nRandomizedDelaySec=30min\nPersistent=yes\n\n[Install]\nWantedBy=timers.target\n"


@dataclass(frozen=True, slots=True)
class Kind:
    """A kind of service: the start of its command, its unit's own settings, and the port that Caddy forwards to."""

    command: str = ""
    settings: tuple[str, ...] = ()
    port: int = 0


_PORTS = server_layout.ServerPorts()
KINDS = {
    "node": Kind(port=_PORTS.node),  # its unit is a file of the release
    "gateway": Kind(
        f"{_BIN}/unibus gateway $UNIBUS_GATEWAY_FLAGS",
        ("Type=exec", "Restart=always", "ExecReload=/bin/kill -HUP $MAINPID", *WATCHDOG),
        _PORTS.gateway,
    ),
    # It prints a secret link, and other users may be able to read the journal.
    "ui": Kind(
        f"{_BIN}/unibus ui --no-browser",
        ("Type=exec", "Restart=on-failure", "StandardOutput=null", "StandardError=journal", *WATCHDOG),
        _PORTS.interface,
    ),
    # It stops its parts in order, and restarts one that the OOM killer has taken.
    "server": Kind(
        f"{_BIN}/unibus serve",
        (
            "Type=exec",
            "Restart=always",
            "KillMode=mixed",
            "TimeoutStopSec=120",
            "OOMPolicy=continue",
            "Environment=UNIBUS_TRUSTED_PROXY=127.0.0.1",
            *WATCHDOG,
        ),
        _PORTS.proxy,
    ),
    # A worker stops its own jobs, and asks for the time.
    "bot": Kind("", ("Type=exec", "Restart=always", "KillMode=mixed", "NotifyAccess=all")),
    # The timer starts no backup while an earlier one hangs.
    "backup": Kind(
        f"/bin/sh -ec '{_NIGHTLY}'",
        (
            "Type=oneshot",
            "TimeoutStartSec=23h",
            "Environment=TMPDIR=/var/tmp",
            f"ExecStartPost=touch {BACKUP_STAMP}",
            f"ExecStopPost=/bin/sh -c '{_RECORD_RESULT}' %E/unibus/backup-failed",  # for "Needs attention"
        ),
    ),
}


@dataclass(slots=True)
class Service:
    """An installed service.

    Attributes:
        name: A bot's name, and otherwise the kind.
        kind: A key of `KINDS`.
        profile: The profile that it connects with.
        arguments: What follows the kind's command.
        directory: Its working directory, if that is not the home directory.
        domain: The name under which Caddy serves it.
        node_domain: The name of the separate node that a server has replaced, which Caddy still serves.
        gateway_domain: The same for the gateway.
        sandbox: Whether the node's sandbox is on.
        keep: How many backups it keeps.
        recipients: The age or SSH public keys that backups are encrypted to, or absolute paths of files that list some.
        release: The release on which it last started successfully, or to which it moved while stopped.
        digest: A digest of that release and of its settings then. It is empty while a restart is due.
        was_failing: Whether it was failing before the last change of release, which it then cannot hold up.
    """

    name: str
    kind: str
    profile: str = ""
    arguments: tuple[str, ...] = ()
    directory: str = ""
    domain: str = ""
    sandbox: bool = False
    keep: int = 0
    recipients: tuple[str, ...] = ()
    release: str = ""
    digest: str = ""
    was_failing: bool = False
    node_domain: str = ""
    gateway_domain: str = ""

    @property
    def is_central(self) -> bool:
        """Whether it may run the node, so that the others depend on it."""
        return self.kind in {"node", "server"}

    @property
    def sites(self) -> dict[str, str]:
        """The names that Caddy serves for it, each with the kind of service that answers there."""
        kinds = {self.domain: self.kind, self.node_domain: "node", self.gateway_domain: "gateway"}
        return {domain: kind for domain, kind in kinds.items() if domain}

    @property
    def settings_files(self) -> list[str]:
        """The names of the files with its variables. A server also reads those of its parts, and the last one wins."""
        stems = ["membershipd", "gateway", "ui"] if self.kind == "server" else []
        return [f"{stem}.env" for stem in (*stems, self.stem)]

    def option(self, name: str) -> str:
        """Return the value of its argument `--name=VALUE`, or ""."""
        prefix = f"--{name}="
        return next((word.removeprefix(prefix) for word in self.arguments if word.startswith(prefix)), "")

    @property
    def stem(self) -> str:
        """The name of its settings file, and of its units after `unibus-`."""
        return "membershipd" if self.kind == "node" else self.name

    @property
    def unit(self) -> str:
        """The unit that runs its command."""
        return f"unibus-{self.stem}.service"

    @property
    def enabled_unit(self) -> str:
        """The unit that starts at boot."""
        return "unibus-backup.timer" if self.kind == "backup" else self.unit

    @property
    def log_hint(self) -> str:
        """Where to find its log."""
        return f"see journalctl --user -u {self.unit}"


def render_units(service: Service, node_unit: str) -> dict[str, str]:
    """Return the unit files of a service, by name. The others take their hardening from the text of the node's."""
    if service.kind == "node":
        return {NODE_UNIT: node_unit}
    hardening = node_unit.partition("\n# Hardening")[2].partition("\n\n")[0].splitlines()[1:]
    kind = KINDS[service.kind]
    words = list(map(_quote, service.arguments))
    if not kind.command:  # systemd would take some first characters as prefixes, and rejects others
        words[:1] = [f"{_BIN}/{name}"] if (name := service.arguments[0]) in RELEASE_PROGRAMS else ["env", words[0]]
    lines = [
        f"# Generated by unibus, which overwrites changes. Use: systemctl --user edit {service.unit}",
        f"[Unit]\nDescription=unibus {service.name}",
        *(() if service.is_central else (f"Wants={NODE_TARGET}", f"After={NODE_TARGET}")),
        "StartLimitIntervalSec=0\n\n[Service]",
        f"ExecStart={' '.join([kind.command, *words]).strip()}",
        f"WorkingDirectory={service.directory.replace('%', '%%') or '~'}",
        f'Environment=UNIBUS_PROFILE={service.profile} PYTHONUNBUFFERED=1 "PATH={_BIN}:/usr/local/bin:/usr/bin:/bin"',
        *(f"EnvironmentFile=-%E/unibus/{name}" for name in service.settings_files),
        f"SyslogIdentifier=unibus-{service.stem}",
        "RestartSec=2",
        "LimitCORE=0",  # a core dump would contain keys
        "LimitNOFILE=65536",
        *kind.settings,
        *(hardening if kind.command else ()),  # a bot may need sudo or a JIT compiler
    ]
    if service.kind == "backup":
        return {service.unit: "\n".join([*lines, ""]), service.enabled_unit: _TIMER}
    return {service.unit: "\n".join([*lines, "\n[Install]\nWantedBy=default.target\n"])}


def render_sandbox(template: str, root: Path, data_dir: Path, pythons: Iterable[Path]) -> str:
    """Return the drop-in that shows the node only the releases in `root`, their `pythons` and its data."""
    paths = [("BindReadOnlyPaths", f"{root}"), ("BindPaths", f"{data_dir}")]
    paths += [("BindReadOnlyPaths", f"-{path}") for path in sorted(set(pythons)) if not path.is_relative_to("/usr")]
    if data_dir.name == "local_files" and data_dir.parent not in {root, Path("/")}:
        paths.append(("TemporaryFileSystem", f"{data_dir.parent}:ro"))  # a checkout can hold a cluster's secrets
    return template + "".join(f'{name}="{path}"\n' for name, path in paths)


def backup_service(profile: str, directory: str, recipients: Sequence[str], keep: int) -> Service:
    """Return the service that takes the nightly backup."""
    script = backup_script(recipients, keep)
    return Service("backup", "backup", profile, (script,), directory, keep=keep, recipients=tuple(recipients))


def backup_script(recipients: Iterable[str], keep: int) -> str:
    """Return the backup service's argument. 0.1 runs it, and 0.2 and 0.3 take the recipients from it."""
    options = shlex.join(f"--encrypt-to={recipient}" for recipient in recipients)
    return (
        f'unibus backup "bus-$(date -u +%Y%m%dT%H%M%SZ).backup.age" {options}; '
        f"ls -r bus-????????T??????Z.backup.age | tail -n +{keep + 1} | xargs rm -f"
    )


def migrate_recipients(service: Service) -> None:
    """Set the `recipients` of a saved backup service that a release up to 0.2 has installed or changed.

    Those write only the script. After a rollback they also keep our `recipients`, which may name a key that has been
    replaced since, so a script that differs from them wins.

    Raises:
        ValueError: The script is damaged.
    """
    script = "".join(service.arguments)
    if script == backup_script(service.recipients, service.keep):
        return
    words = shlex.split(script.rpartition("; ls -r ")[0])
    options = [word for word in words if word.startswith("--encrypt-to=")]
    service.recipients = tuple(option.removeprefix("--encrypt-to=") for option in options)


def is_bot_name(name: str) -> bool:
    """Return whether `name` is a handle that no other kind of service uses."""
    reserved = {*KINDS, "membershipd"} - {"bot", "server"}  # a bot may be older than that kind
    return bool(re.fullmatch(r"[a-z0-9][a-z0-9._-]{0,31}", name)) and name not in reserved


def check_path(path: Path) -> Path:
    """Return `path`, or raise InvalidInputError if a unit's settings cannot name it."""
    if re.search(r"[\"'\\:$%]| $", str(path)) or not str(path).isprintable():
        raise InvalidInputError(f"cannot use {path} in a unit file: move it to a path without quotes or : \\ $ %")
    return path


def _quote(word: str) -> str:
    """Quote an argument so that systemd expands nothing in it."""
    data = word.replace("%", "%%").replace("$", "$$").encode(errors="surrogateescape")
    return '"' + "".join(chr(c) if 0x20 <= c < 0x7F and c not in b'"\\' else f"\\x{c:02x}" for c in data) + '"'
