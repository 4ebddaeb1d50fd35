"""The store's notes about restored backups, so that nothing that was used before a restore can be used again.

Used nonces are not in a backup. Instead, requests are refused that could have been used before the restore: all that
were signed up to a full time window after it, because a signer's clock may be that far ahead.
"""

from unibus.crypto.encoding import dump_json, load_json
from unibus.crypto.httpsig import WINDOW
from unibus.errors import StorageUnavailableError
from unibus.server.store.interface import Append, Store

LOG = "restores"


async def note_restore(store: Store, at: int, backup: str) -> None:
    """Note that the backup with the digest `backup` was restored at the Unix time `at`."""
    last = await store.last(LOG)
    entry = {"at": at, "backup": backup, "floor": at + WINDOW}
    await store.append(Append(LOG, last.position + 1 if last else 1, dump_json(entry)))


async def floor(store: Store) -> int:
    """The Unix time up to which signed requests are refused; 0 if no backup was restored."""
    last = await store.last(LOG)
    if last is None:
        return 0
    match load_json(last.value):
        case {"floor": int(seconds)}:
            return seconds
        case _:
            raise StorageUnavailableError("the note of the last restore is damaged: restore from a backup")
