"""What the interface remembers between launches. It is the same in every browser and on every port."""

import logging
from pathlib import Path
from typing import Literal, Self

from pydantic import BaseModel, ValidationError

from unibus import Position
from unibus._util import files
from unibus.errors import KeyStoreError, describe_os_error

Theme = Literal["system", "light", "dark"]
NotificationLevel = Literal["all", "mentions", "none"]
_log = logging.getLogger(__name__)


class Preferences(BaseModel):
    """The theme, the last room used, the compared fingerprints, the devices that need no notice, and room settings."""

    theme: Theme = "system"
    last_room: str | None = None
    read: dict[str, Position] = {}
    notification_levels: dict[str, NotificationLevel] = {}
    verified: set[str] = set()
    acknowledged_devices: set[str] = set()

    @classmethod
    def load(cls, path: Path) -> Self:
        """Read the file, or return the defaults if there is none."""
        try:
            return cls.model_validate_json(path.read_bytes())
        except FileNotFoundError:
            return cls()
        except (OSError, ValidationError) as error:
            raise KeyStoreError(f"cannot read the preferences in {path}: repair or delete the file") from error

    def save(self, path: Path) -> None:
        """Write the file. A failure is only logged, because chat works without it."""
        try:
            files.replace(path, self.model_dump_json().encode())
        except OSError as error:
            _log.warning("cannot save %s: %s", path, describe_os_error(error))
