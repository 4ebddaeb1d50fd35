"""The kinds of service, and the text of their systemd units."""

import re
import shlex
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from unibus._machine import server_layout
from unibus.errors import InvalidInputError

ROOT = server_layout.ROOT
"""The directory with the releases, relative to the home directory."""
NODE_UNIT = "unibus-membershipd.service"
SERVER_UNIT = "unibus-server.service"
REPLACED_BY_SERVER = ("node", "gateway", "ui", "backup")
"""The kinds of service that the service `server` replaces."""
DEFAULT_KEEP = 30  # nightly backups
NODE_TARGET = "unibus-node.target"
"""A target that makes the other services start after the node, and stop before the node.

If the services were ordered directly after the node, systemd would not restart a crashed node while a worker is
stopping, and the worker would wait for the node to store its result.
"""
TARGET_TEXT = f"[Unit]\nDescription=The node has started\nAfter={NODE_UNIT} {SERVER_UNIT}\n"
RELEASE_PROGRAMS = ("unibus", "python", "python3")
"""The programs that a bot's command runs from the current release, if the command starts with their name."""
BACKUP_STAMP = ".last-success"
"""A file in the backup directory that each successful backup touches. Unlike systemd's result, it survives a reboot."""
WATCHDOG = ("NotifyAccess=main", "Environment=WATCHDOG_USEC=60000000")
"""Unit settings that let the program enable systemd's watchdog, which then does not limit the time to start."""
HARDENING = (
    "UMask=0077",
    "NoNewPrivileges=yes",
    "KeyringMode=private",
    "LockPersonality=yes",
    "MemoryDenyWriteExecute=yes",
    "RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK",
    "RestrictNamespaces=yes",
    "RestrictRealtime=yes",
    "RestrictSUIDSGID=yes",
    "SystemCallArchitectures=native",
    "SystemCallFilter=@system-service",
    "SystemCallFilter=~@resources @privileged",
    "SystemCallErrorNumber=EPERM",
)
"""Unit settings that restrict every service except a bot. The node's unit file has the same settings."""
_BIN = f"%h/{ROOT}/current/bin"
_RUN_IN_DIRECTORY = """/bin/sh -c 'cd -- "$$0" && exec "$$@"'"""
"""Starts a bot. systemd refuses some characters in a program's path or a working directory, but none in an argument.

The shell also sets `PWD`, by which a worker follows a link such as `current` after a deploy.
"""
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
    "node": Kind(port=_PORTS.node),  # the node's unit file comes with the release
    "gateway": Kind(
        f"{_BIN}/unibus gateway $UNIBUS_GATEWAY_FLAGS",
        ("Type=exec", "Restart=always", "ExecReload=/bin/kill -HUP $MAINPID", *WATCHDOG),
        _PORTS.gateway,
    ),
    # Standard output is dropped: the interface prints a secret link, and other users may be able to read the journal.
    "ui": Kind(
        f"{_BIN}/unibus ui --no-browser",
        ("Type=exec", "Restart=on-failure", "StandardOutput=null", "StandardError=journal", *WATCHDOG),
        _PORTS.interface,
    ),
    # The server itself stops its components in order, and restarts a component that the OOM killer has killed.
    "server": Kind(
        f"{_BIN}/unibus serve",
        (
            "Type=exec",
            "Restart=always",
            "KillMode=mixed",
            "TimeoutStopSec=120",
            "OOMPolicy=continue",
            "Environment=UNIBUS_TRUSTED_PROXY=127.0.0.1",
            "SystemCallFilter=pidfd_getfd",  # as in the node's unit; the hardening adds the other calls
            *WATCHDOG,
        ),
        _PORTS.proxy,
    ),
    # A worker stops its own jobs, and asks systemd for the time that this needs.
    "bot": Kind("", ("Type=exec", "Restart=always", "KillMode=mixed", "NotifyAccess=all")),
    # A backup needs a timeout, because the timer starts no backup while an earlier backup hangs.
    "backup": Kind(
        f"{_BIN}/unibus service nightly",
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
        name: The bot's name for a bot, and otherwise the same as `kind`.
        kind: A key of `KINDS`.
        profile: The profile that the service connects with.
        arguments: The arguments that follow the kind's command.
        directory: The working directory, or "" for the home directory.
        domain: The domain under which Caddy serves the service.
        node_domain: The domain of the separate node that a server has replaced. Caddy still serves this domain.
        gateway_domain: The domain of the separate gateway that a server has replaced. Caddy still serves this domain.
        sandbox: Whether the node's sandbox is on.
        keep: How many backups the service keeps.
        recipients: The age or SSH public keys that backups are encrypted to, or absolute paths of files that list such
            keys.
        release: The release on which the service last started successfully, or to which it moved while stopped.
        digest: A digest of `release`, and of the units and settings at that time. Empty while a restart is due.
        was_failing: Whether the service was failing before the last change of release. If so, its failure does not undo
            that change.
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
        """Whether the service may run the node, on which the other services depend."""
        return self.kind in {"node", "server"}

    @property
    def sites(self) -> dict[str, str]:
        """The domains that Caddy serves for this service, each with the kind of service that answers there."""
        kinds = {self.domain: self.kind, self.node_domain: "node", self.gateway_domain: "gateway"}
        return {domain: kind for domain, kind in kinds.items() if domain}

    @property
    def settings_files(self) -> list[str]:
        """The names of the service's settings files. A server also reads its components' files, and later files win."""
        stems = ["membershipd", "gateway", "ui"] if self.kind == "server" else []
        return [f"{stem}.env" for stem in (*stems, self.stem)]

    def option(self, name: str) -> str:
        """Return the value of the service's argument `--name=VALUE`, or "" if there is no such argument."""
        prefix = f"--{name}="
        return next((word.removeprefix(prefix) for word in self.arguments if word.startswith(prefix)), "")

    @property
    def stem(self) -> str:
        """The NAME in the service's settings file `NAME.env` and in its unit `unibus-NAME.service`."""
        return "membershipd" if self.kind == "node" else self.name

    @property
    def unit(self) -> str:
        """The unit that runs the service's command."""
        return f"unibus-{self.stem}.service"

    @property
    def enabled_unit(self) -> str:
        """The unit that starts at boot."""
        return "unibus-backup.timer" if self.kind == "backup" else self.unit

    @property
    def log_hint(self) -> str:
        """Advice on where to find the service's log."""
        return f"see journalctl --user -u {self.unit}"


def render_units(service: Service, node_unit: str) -> dict[str, str]:
    """Return a service's unit files, by name. `node_unit` is the text of the node's unit file."""
    if service.kind == "node":
        return {NODE_UNIT: node_unit}
    kind = KINDS[service.kind]
    directory = "" if service.kind == "bot" else service.directory
    lines = [
        f"# Generated by unibus, which overwrites changes. Use: systemctl --user edit {service.unit}",
        f"[Unit]\nDescription=unibus {service.name}",
        *(() if service.is_central else (f"Wants={NODE_TARGET}", f"After={NODE_TARGET}")),
        "StartLimitIntervalSec=0\n\n[Service]",
        f"ExecStart={_render_command(service)}",
        f"WorkingDirectory={directory.replace('%', '%%') or '~'}",
        f'Environment=UNIBUS_PROFILE={service.profile} PYTHONUNBUFFERED=1 "PATH={_BIN}:/usr/local/bin:/usr/bin:/bin"',
        *(f"EnvironmentFile=-%E/unibus/{name}" for name in service.settings_files),
        f"SyslogIdentifier=unibus-{service.stem}",
        "RestartSec=2",
        "LimitCORE=0",  # a core dump would contain keys
        "LimitNOFILE=65536",
        *kind.settings,
        *(HARDENING if kind.command else ()),  # a bot may need sudo or a JIT compiler
    ]
    if service.kind == "backup":
        return {service.unit: "\n".join([*lines, ""]), service.enabled_unit: _TIMER}
    return {service.unit: "\n".join([*lines, "\n[Install]\nWantedBy=default.target\n"])}


def _render_command(service: Service) -> str:
    if service.kind == "backup":
        return KINDS["backup"].command
    if service.kind != "bot":
        return " ".join([KINDS[service.kind].command, *map(_quote, service.arguments)])
    program, *arguments = service.arguments
    if program in RELEASE_PROGRAMS:
        path = f"{_BIN}/{program}"
    else:
        path = _quote(f"./{program}" if program.startswith("-") else program)
    return " ".join([_RUN_IN_DIRECTORY, _quote(service.directory or "."), path, *map(_quote, arguments)])


def render_sandbox(template: str, root: Path, data_dir: Path, pythons: Iterable[Path]) -> str:
    """Return the systemd drop-in that lets the node see only the releases in `root`, their `pythons` and its data."""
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
    """Return the backup service's saved argument. Nothing runs the script, but the list of services requires it."""
    options = shlex.join(f"--encrypt-to={recipient}" for recipient in recipients)
    return (
        f'unibus backup "bus-$(date -u +%Y%m%dT%H%M%SZ).backup.age" {options}; '
        f"ls -r bus-????????T??????Z.backup.age | tail -n +{keep + 1} | xargs rm -f"
    )


def migrate_recipients(service: Service) -> None:
    """Set the `recipients` of a saved backup service from its script.

    The oldest lists of services have only the script, or `recipients` that name a key which has been replaced since.
    If the script and `recipients` differ, the script therefore wins. Without a script, `recipients` stay.

    Raises:
        ValueError: The script is damaged.
    """
    script = "".join(service.arguments)
    if not script or script == backup_script(service.recipients, service.keep):
        return
    words = shlex.split(script.rpartition("; ls -r ")[0])
    options = [word for word in words if word.startswith("--encrypt-to=")]
    service.recipients = tuple(option.removeprefix("--encrypt-to=") for option in options)


def is_bot_name(name: str) -> bool:
    """Return whether `name` is a handle that no other kind of service uses."""
    reserved = {*KINDS, "membershipd"} - {"bot", "server"}  # an installed bot may predate the kind "server"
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
