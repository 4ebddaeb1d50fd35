"""Decides when `unibus serve` takes a backup, and runs each backup in a separate process.

Only the backup process and a daemon thread access the backup directory, so a hanging mount cannot stop the server.
"""

import asyncio
import os
import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path

from unibus._errors import describe_os_error
from unibus._machine.backup_status import BackupStatus
from unibus.apps._setup_link import SetupLink
from unibus.errors import KeyStoreError, NotFoundError, UnibusError
from unibus.ops.backups.nights import has_backup_since
from unibus.ops.serve.checks import find_profile
from unibus.ops.serve.components import describe_backup
from unibus.ops.serve.settings import Settings
from unibus.server.backup.age import BUS_DIRECTORY
from unibus.server.broker.process import launch

NIGHTLY_HOUR = 3  # local time
# In seconds.
SETTLING_TIME = 3600  # by this age, a new server has most of its phones and tokens
_POLL_INTERVAL = 60.0
_SETUP_POLL_INTERVAL = 2.0
_RETRY_DELAYS = (15, 60, 240, 900, 3600, 6 * 3600)  # a restored node rejects requests for a minute
_TIMEOUT_HOURS = 12
_MAX_ERROR_LENGTH = 500


def is_due(status: BackupStatus, now: float) -> bool:
    """Return whether to take a backup now.

    A backup is due at the server's first start, again after its first hour, and then each night. A server that was off
    at night catches up as soon as it runs.
    """
    moment = datetime.fromtimestamp(now)  # noqa: DTZ006 - local time
    last_night = moment.replace(hour=NIGHTLY_HOUR, minute=0, second=0, microsecond=0)
    if last_night > moment:
        last_night -= timedelta(days=1)
    if status.succeeded_at > now:  # the clock was wrong
        return True
    deadlines = (last_night.timestamp(), status.since + SETTLING_TIME)
    return any(status.succeeded_at < deadline <= now for deadline in deadlines)


async def take_backups(settings: Settings, log: Callable[[str], None]) -> None:
    """Back up the server whenever a backup is due, until cancelled. A failure is logged, recorded and retried."""
    owner = settings.owner
    failures = 0
    while True:
        try:
            status = _prepare(settings, owner)
            if status is None:
                await asyncio.sleep(_SETUP_POLL_INTERVAL)
                continue
            owner = status.owner  # keep this owner even if the user later selects another profile
            await _check_last_backup(status, settings.layout.root)
            if not is_due(status, time.time()):
                failures = 0
                await asyncio.sleep(_POLL_INTERVAL)
                continue
            problem = await _run_job(settings, log)
            if not problem:
                continue
            log(f"failed: {problem}")
            failed = replace(status, error=problem, failing_since=status.failing_since or time.time())
            failed.save(settings.layout.root)
        except UnibusError as error:
            log(f"failed: {error.message}")
        await asyncio.sleep(_RETRY_DELAYS[min(failures, len(_RETRY_DELAYS) - 1)])
        failures += 1


def _prepare(settings: Settings, owner: str | None) -> BackupStatus | None:
    """Return the backup status, or None while the server has no owner.

    The backup process reads its settings from the status file, so a missing or outdated file is written first.
    """
    root = settings.layout.root
    directory = settings.backups
    profile = find_profile(owner)
    if profile is None:
        return None
    bus = profile.bus or profile.pinned_bus()
    if bus is None or SetupLink(profile, settings.layout).is_pending:
        return None
    with suppress(KeyStoreError):  # a damaged file is replaced
        status = BackupStatus.load(root)
        if status and (status.bus, status.owner, status.directory) == (bus, profile.name, str(directory)):
            return status
    BackupStatus.delete(root)
    status = BackupStatus(bus, profile.name, str(directory), since=time.time())
    status.save(root)
    return status


async def _check_last_backup(status: BackupStatus, root: Path) -> None:
    """If the last backup's files are gone, record that there is no backup, and raise NotFoundError."""
    if not status.succeeded_at or await _has_files(status):
        return
    now = time.time()
    problem = f"the last backup is no longer in {status.directory}: check that its disk is mounted"
    failing_since = status.failing_since or now
    BackupStatus(status.bus, status.owner, status.directory, now, error=problem, failing_since=failing_since).save(root)
    raise NotFoundError(problem)


async def _has_files(status: BackupStatus) -> bool:
    directory = Path(status.directory, BUS_DIRECTORY.format(status.bus))
    result: Future[bool] = Future()
    result.set_running_or_notify_cancel()

    def check() -> None:
        try:
            result.set_result(has_backup_since(directory, status.succeeded_at))
        except OSError:
            result.set_result(False)

    # With `asyncio.to_thread`, a hanging mount would block the exit.
    threading.Thread(target=check, daemon=True).start()
    return await asyncio.wrap_future(result)


async def _run_job(settings: Settings, log: Callable[[str], None]) -> str:
    """Take one backup. Return the reason if the backup failed, and otherwise ""."""
    command, environment = describe_backup(settings)
    try:
        process = await asyncio.create_subprocess_exec(
            *launch.command_prefix(),
            *command,
            env=environment,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            start_new_session=True,
        )
    except OSError as error:
        return f"cannot start it: {describe_os_error(error)}"
    try:
        async with asyncio.timeout(_TIMEOUT_HOURS * 3600):
            output, errors = await process.communicate()
    except TimeoutError:
        return f"it did not finish within {_TIMEOUT_HOURS} hours: check the disk of the backups"
    finally:
        with suppress(ProcessLookupError):  # the next backup deletes any files that the killed process leaves
            os.killpg(process.pid, signal.SIGKILL)
    for line in output.decode(errors="replace").splitlines():
        log(line)
    if process.returncode == 0:
        return ""
    message = errors.decode(errors="replace").rpartition("unibus: ")[2]
    return " ".join(message.split())[-_MAX_ERROR_LENGTH:] or f"it ended with status {process.returncode}"
