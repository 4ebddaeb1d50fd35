"""The log of restores, which prevents replay of requests from before a restore.

Backups do not contain used nonces. Instead, all requests signed up to `MAX_CLOCK_SKEW` after the restore are rejected,
because a signer's clock may be that far ahead.
"""

from unibus._errors import StorageUnavailableError
from unibus.crypto.encoding import dump_json, load_json
from unibus.crypto.httpsig import MAX_CLOCK_SKEW
from unibus.server.store.interface import Append, Store

RESTORE_LOG = "restores"


async def record_restore(store: Store, at: int, backup: str) -> None:
    """Record that the backup with digest `backup` was restored at Unix time `at`."""
    last = await store.last(RESTORE_LOG)
    entry = {"at": at, "backup": backup, "replay_cutoff": at + MAX_CLOCK_SKEW}
    await store.append(Append(RESTORE_LOG, last.position + 1 if last else 1, dump_json(entry)))


async def read_replay_cutoff(store: Store) -> int:
    """Return the Unix time up to which signed requests are rejected, or 0 if there was no restore."""
    last = await store.last(RESTORE_LOG)
    if last is None:
        return 0
    match load_json(last.value):
        case {"replay_cutoff": int(seconds)}:
            return seconds
        case _:
            raise StorageUnavailableError("the restore log is damaged: restore from a backup")
