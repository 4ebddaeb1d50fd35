"""The note `queue-workers`, which declares who runs a queue. It changes no record's validity."""

import hashlib
from typing import NamedTuple

from unibus.crypto.encoding import b64u, dump_json, load_json, unb64u
from unibus.errors import InvalidInputError
from unibus.model.bodies import MAX_NOTE_LENGTH, LogNote
from unibus.model.names import HANDLE

_NAME = "queue-workers"


class WorkerList(NamedTuple):
    """Handles. The events of `workers` and `former` count, but only `workers` may take jobs.

    If `ordered` is set, every worker must keep the jobs' order.
    """

    workers: frozenset[str]
    former: frozenset[str] = frozenset()
    ordered: bool = False

    @property
    def trusted(self) -> frozenset[str]:
        """Everyone whose events count."""
        return self.workers | self.former


class Declaration(NamedTuple):
    """A note that counts. `by_owner` says whether the user with the handle `signer` owned the room at that record."""

    signer: str
    by_owner: bool
    listed: WorkerList


def queue_digest(room_id: str, queue: str) -> str:
    """Return what stands for a queue's name in a note, because the node can read notes."""
    return b64u(hashlib.sha256(f"{room_id} {queue}".encode()).digest()[:16])


def workers_note(digest: str, listed: WorkerList) -> LogNote:
    """Build the note for the queue with this digest. Raise `InvalidInputError` if the list does not fit."""
    handles = {"workers": sorted(listed.workers), "former": sorted(listed.former)}
    data = b64u(dump_json({"queue": digest, **handles, "ordered": listed.ordered}))
    if len(data) > MAX_NOTE_LENGTH:
        raise InvalidInputError(f"{len(listed.trusted)} users are too many for one queue: let machines share a user")
    return LogNote(name=_NAME, data=data)


def read_workers_note(note: LogNote) -> tuple[str, WorkerList] | None:
    """Return the queue's digest and its list, or None if the note is malformed or has another name."""
    try:
        content = load_json(unb64u(note.data)) if note.name == _NAME else None
    except InvalidInputError:
        return None
    match content:
        case {"queue": str(digest), "workers": list(workers), "former": list(former), **rest} if workers:
            if all(isinstance(handle, str) and HANDLE.fullmatch(handle) for handle in workers + former):
                return digest, WorkerList(frozenset(workers), frozenset(former), rest.get("ordered") is True)
    return None
