"""Names the nightly backups' files, and chooses which backups to delete."""

import time
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from pathlib import Path

BUS = "bus-{}.backup.age"
"""The file name of a nightly backup of the bus. `{}` stands for the timestamp."""
STATE = "services-{}.tar.age"
"""The file name of a nightly archive of the services' state. `{}` stands for the timestamp."""
_TIME_GLOB = "[0-9]" * 8 + "T" + "[0-9]" * 6 + "Z"


def format_now() -> str:
    """Return the current timestamp for a file name, such as 20260131T030000Z. Timestamps sort chronologically."""
    return time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())


def list_times(directory: Path, name: str, until: str | None = None) -> list[str]:
    """Return the timestamps of the files that match `name` (`BUS` or `STATE`), oldest first and up to `until`."""
    prefix, suffix = name.split("{}")
    times = []
    for path in directory.glob(name.format(_TIME_GLOB)):
        timestamp = path.name.removeprefix(prefix).removesuffix(suffix)
        try:
            datetime.fromisoformat(timestamp)
        except ValueError:  # an impossible date
            continue
        if until is None or timestamp <= until:
            times.append(timestamp)
    return sorted(times)


def has_backup_since(directory: Path, since: float) -> bool:
    """Return whether a backup that began at or after the Unix time `since` has both its bus file and its state file."""
    complete = set(list_times(directory, BUS)) & set(list_times(directory, STATE))
    return any(datetime.fromisoformat(timestamp).timestamp() >= int(since) for timestamp in complete)


def list_expendable(directory: Path, keep: int) -> list[Path]:
    """Return the backups of the bus that may be deleted to free space, in the order of deletion.

    The latest backup is never listed, nor is the latest backup that has a state archive.
    """
    times = list_times(directory, BUS, format_now())  # a backup dated in the future must not count as the latest
    complete = set(times) & set(list_times(directory, STATE))
    latest_complete = max(complete, default=None)
    return [directory / BUS.format(timestamp) for timestamp in thin_out(times, keep) if timestamp != latest_complete]


def thin_out(times: Iterable[str], keep: int) -> Iterator[str]:
    """Yield all timestamps but the latest in the order of deletion, so that older backups end up further apart."""
    left = sorted(times)
    while len(left) > 1:
        yield left.pop(_choose_next(left, keep))


def _choose_next(times: list[str], keep: int) -> int:
    """Return the index of the backup whose deletion leaves the smallest gap relative to its age."""
    latest = datetime.fromisoformat(times[-1])
    ages = [latest - datetime.fromisoformat(timestamp) + timedelta(days=1) for timestamp in times]
    if ages[0].days > keep:  # otherwise the oldest backup would stay for as long as space is short
        return 0
    inner = range(1, len(times) - 1)
    return min(inner, key=lambda index: ages[index - 1] / ages[index + 1], default=0)


def delete_surplus(directory: Path, keep: int) -> None:
    """Delete backups of the bus until `keep` remain.

    A run that cannot save the services' state still adds a backup of the bus, and ends before the usual cleanup.
    """
    surplus = max(0, len(list_times(directory, BUS, format_now())) - keep)
    for file in list_expendable(directory, keep)[:surplus]:
        file.unlink()


def delete_old(directory: Path, now: str, keep: int) -> None:
    """Delete all but the newest `keep` backups, and each state archive whose backup is gone.

    Backups dated after `now` are ignored.
    """
    earlier = [timestamp for timestamp in reversed(list_times(directory, BUS, now)) if timestamp != now]
    for timestamp in earlier[keep - 1 :]:
        (directory / BUS.format(timestamp)).unlink()
    for timestamp in set(list_times(directory, STATE)) - set(list_times(directory, BUS)):
        (directory / STATE.format(timestamp)).unlink()
