"""The files that belong to a profile, apart from those that it names: its identity, CAs and client certificate.

Each is beside the state file, and has that file's name followed by a dot. So backups and deletions also find those that
a newer unibus has added. The journals of unfinished uploads are not listed: the command line places them.
"""

from enum import StrEnum
from pathlib import Path

from unibus._util.files import PARTIAL_PREFIX

_LOCK_SUFFIX = ".lock"


class ProfileFile(StrEnum):
    """A file or directory beside the state file. The value is the end of its name."""

    CURSORS = "cursors"  # a directory with the positions of durable readers
    FIRST_RUN = "first-run"  # one for each bot, with its name
    CACHE = "cache"  # a directory of files that can be rebuilt
    PENDING = "pending"  # where `unibus pending` left off
    GATEWAY_CHECKS = "gateway-checks"  # a directory with the state of each check
    GATEWAY_STATUS = "gateway-status"
    GATEWAY_TOKENS = "gateway-tokens"
    GATEWAY_URL = "gateway-url"
    UI_PREFERENCES = "ui"
    UI_BROWSERS = "ui-browsers"
    UI_JOURNAL = "ui-journal"
    UI_SETUP = "ui-setup"  # while a server's first run is unfinished
    UI_UNSENT = "ui-unsent"  # a directory with the local page's drafts and unsent messages
    HOSTED_USERS = "hosted"  # a directory with each one's identity, state file and files like these

    def beside(self, state_path: Path, name: str = "") -> Path:
        """Return its path. `name` tells several files of one kind apart."""
        suffix = f"{name}.{self}" if name else self
        return state_path.with_name(f"{state_path.name}.{suffix}")


def list_all(state_path: Path) -> list[Path]:
    """Return the state file and the files and directories beside it, with their locks and unfinished writes."""
    paths = []
    for path in sorted(state_path.parent.glob("*")):
        name = path.name.removeprefix(PARTIAL_PREFIX)
        if name == state_path.name or name.startswith(f"{state_path.name}."):
            paths.append(path)
    return paths


def list_for_backup(state_path: Path) -> list[Path]:
    """Return the files of `list_all` and of its directories, without locks, caches, drafts and unfinished writes."""
    paths = []
    for path in list_all(state_path):
        paths.append(path)
        paths.extend(sorted(path.rglob("*")))
    return [path for path in paths if path.is_file() and not _is_disposable(path)]


def _is_disposable(path: Path) -> bool:
    is_cached = path.parent.suffix == f".{ProfileFile.CACHE}"
    is_setup = path.suffix == f".{ProfileFile.UI_SETUP}"  # a restored bus must never offer the first run
    is_unsent = path.parent.suffix == f".{ProfileFile.UI_UNSENT}"  # a restore must not send what was since discarded
    return is_cached or is_setup or is_unsent or path.suffix == _LOCK_SUFFIX or path.name.startswith(PARTIAL_PREFIX)
