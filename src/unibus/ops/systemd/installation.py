"""Reads and saves a host's list of services, and locates their settings and the node's data. Never calls systemd."""

from dataclasses import asdict, fields
from pathlib import Path
from typing import Any

import platformdirs

from unibus._util.versions import FileFormat
from unibus.ops.systemd.units import KINDS, Service, migrate_recipients

_FORMAT = FileFormat("list of services", "you must install each service again")


class Installation:
    """This user's services, as saved in `root`. Pass `data_dir` if the node's data is elsewhere, as in the container.

    Attributes:
        root: The directory with the list of services and the node's data.
        config_dir: The directory with the services' settings and the user's profiles.
        services: The installed services, by name.
    """

    def __init__(self, root: Path, data_dir: Path | None = None) -> None:
        self.root = root
        self._data_dir = data_dir or root / "local_files"
        self.config_dir = platformdirs.user_config_path("unibus")
        self._saved: dict[str, Any] = {}  # also keeps the members and kinds of service that only a newer release knows
        self.services = _FORMAT.load(self.list_path, self._parse) or {}

    @property
    def list_path(self) -> Path:
        """The file that lists the services."""
        return self.root / "services.json"

    @property
    def data_dir(self) -> Path:
        """The node's data directory. If the data is in a checkout, `local_files` in `root` is a link to it."""
        return self._data_dir.resolve()

    @property
    def restore_marker(self) -> Path:
        """A file that exists during a restore, until all services run. It holds the state archive's timestamp."""
        return self.root / "restoring"

    def settings_path(self, service: Service) -> Path:
        """Return the file with the service's environment variables."""
        return self.config_dir / f"{service.stem}.env"

    def list_settings_paths(self, service: Service) -> list[Path]:
        """Return all files from which the service reads variables."""
        return [self.config_dir / name for name in service.settings_files]

    def _parse(self, members: dict[str, Any]) -> dict[str, Service]:
        self._saved = dict(members["services"])
        return {name: _parse_service(entry) for name, entry in self._saved.items() if entry["kind"] in KINDS}

    def _save(self) -> None:
        for name, service in self.services.items():
            self._saved[name] = self._saved.get(name, {}) | asdict(service)
        _FORMAT.save(self.list_path, {"services": self._saved})


def _parse_service(entry: dict[str, Any]) -> Service:
    known = {field.name: entry[field.name] for field in fields(Service) if field.name in entry}
    service = Service(**known)
    service.arguments = tuple(service.arguments)
    service.recipients = tuple(service.recipients)
    if service.kind == "backup":
        migrate_recipients(service)
    return service
