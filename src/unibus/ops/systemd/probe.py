"""Finds out whether a release can use a service's bus.

A running service proves nothing: the web interface and some bots wait for the bus, and a backup runs only at night.
"""

import json
import subprocess
from collections.abc import Iterable
from pathlib import Path

from unibus.ops.systemd import host, settings
from unibus.ops.systemd.units import Service

_TRANSPORT_CHECKS = {"nats", "websocket"}


def find_connection_problem(release: Path, service: Service, settings_paths: Iterable[Path]) -> str:
    """Return why the `unibus` of `release` cannot connect with the service's profile and settings, or "" if it can."""
    environment = settings.strip_shell_settings(host.environment()) | {"UNIBUS_PROFILE": service.profile}
    for path in settings_paths:
        environment |= settings.read_variables(settings.read(path))

    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        directory = service.directory or Path.home()
        return host.run(f"--chdir={directory}", release / "bin/unibus", *arguments, environment=environment)

    if (whoami := run("whoami")).returncode:
        return whoami.stderr.strip().rpartition("\n")[2] or f"exit status {whoami.returncode}"
    # Only `doctor` logs in to NATS without a room. Its other checks can fail on a machine that works.
    for check in map(json.loads, run("--json", "doctor").stdout.splitlines()):
        if check["check"] in _TRANSPORT_CHECKS and check["status"] == "fail":
            return str(check["detail"])
    return ""
