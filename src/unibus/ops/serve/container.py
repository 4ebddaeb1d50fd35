"""Chooses what the container image runs by default. The image's command is `python -m unibus.serve.start`."""

import os
import sys
from collections.abc import Mapping
from pathlib import Path

from unibus._errors import StartupError
from unibus._machine.server_layout import ServerLayout

_BACKUPS = "/backups"


def main() -> None:
    """Replace this process with the whole server or with a node."""
    try:
        layout = ServerLayout.load()
    except StartupError as error:
        sys.exit(f"unibus: {error.message}")
    try:
        command = choose_command(os.environ, layout)
    except PermissionError as error:
        sys.exit(f"unibus: user {os.getuid()} cannot read {error.filename}: run the container as the user who owns it")
    if os.environ.get("UNIBUS_DOMAIN") and "serve" not in command:
        sys.stderr.write(
            "unibus: UNIBUS_DOMAIN is ignored, because this volume belongs to a node that runs alone. "
            "for a whole server, set the container's command to `unibus serve`\n"
        )
    os.execvp(command[0], command)  # noqa: S606 - the image's own program


def choose_command(environment: Mapping[str, str], layout: ServerLayout) -> list[str]:
    """Return the command of the whole server if an address is set, and otherwise the command of a node.

    A volume that belongs to a node that runs alone always gets the node's command.
    """
    has_address = environment.get("UNIBUS_DOMAIN") or environment.get("UNIBUS_PUBLIC_URL")
    if has_address and not _has_lone_node(layout):  # a node reads UNIBUS_PUBLIC_URL too
        return ["unibus", "serve"]
    return ["unibus-membershipd"]


def _has_lone_node(layout: ServerLayout) -> bool:
    return layout.has_bus() and not layout.origin_path.exists()


def find_backup_volume() -> Path | None:
    """Return `/backups` if a volume is mounted there, or else None: without a volume, the backups would not persist."""
    mounts = Path("/proc/self/mounts").read_text(errors="replace")  # unlike stat, this cannot hang on a network mount
    mount_points = {line.split(" ")[1] for line in mounts.splitlines()}
    return Path(_BACKUPS) if _BACKUPS in mount_points else None
