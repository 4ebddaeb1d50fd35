"""Shared by both ends of a move of a bus into a cluster: its progress, how much is moved, and its digest.

Pure. The manifest of a move has the same form as that of a backup, so the same code verifies both.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from hashlib import sha256
from typing import Annotated, Literal

from pydantic import Field

from unibus.crypto.encoding import b64u, dump_json
from unibus.model.backup import Header, Line, Messages, Records
from unibus.model.bodies import Digest, Strict

Number = Annotated[int, Field(ge=0)]

BEING_MOVED = "a bus is being moved in here: wait until migrate-to-kv is through"
"""Why a node serves nobody during a move. Whoever moves the bus need not be told."""


@dataclass(frozen=True, slots=True)
class Totals:
    """How much a bus holds."""

    logs: int
    records: int
    messages: int
    message_bytes: int
    blobs: int
    blob_bytes: int


class MoveView(Strict):
    """How far a move into this cluster is: `source` is the digest of what is moved, `messages` whether they are there.

    `done` of `of` is how far the node is with what it is `doing`.
    """

    stage: Literal["none", "begun", "finished"]
    bus: Digest | None = None
    source: Digest | None = None
    messages: bool = False
    activity: str = ""
    done: Number = 0
    total: Number = 0


def contents(lines: Iterable[Line]) -> str:
    """A digest of the contents that a manifest lists. It is the same for all copies of a bus that does not change.

    It does not depend on when the files were written, nor on their exact bytes.
    """
    hasher = sha256()
    for line in lines:
        match line:
            case Header():
                kept = line.model_dump(include={"bus"})
            case Messages():
                kept = line.model_dump(exclude={"size", "sha256"})
            case Records():
                continue
            case _:
                kept = line.model_dump()
        hasher.update(dump_json(kept) + b"\n")
    return b64u(hasher.digest())
