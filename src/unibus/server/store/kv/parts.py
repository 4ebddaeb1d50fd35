"""Deletes parts of large entries whose writer ended before it wrote the entry itself.

Must never delete a part that an entry refers to, or is about to. A writer stores its parts in order, and the last one
in one step with the entry. So the sweep first creates the key after the last part that it found, which makes the writer
fail from then on. Then it reads everything that was stored up to there, to see whether an entry was faster.
"""

import asyncio
from collections.abc import Collection, Sequence
from typing import NamedTuple

from unibus.crypto.encoding import unb64u
from unibus.errors import InvalidInputError, StorageUnavailableError
from unibus.server.store.jetstream import Message
from unibus.server.store.kv.bucket import Create
from unibus.server.store.kv.entry import Unreadable, part_key, read_head
from unibus.server.store.kv.node import KvNode
from unibus.server.store.kv.writer import told

FILLED = 7 * 86_400
"""Seconds for which the key after deleted parts stays taken: longer than the connection of any writer that hangs."""
_FEW = 8  # messages; an entry follows its last part at once, or after what other nodes wrote meanwhile
_PAUSE = 0.02  # seconds between two questions to a server that is behind
_LATE = "the cluster did not say in time what refers to parts of records: they stay"


class _Suspect(NamedTuple):
    """Parts that nothing seems to refer to: the sequences of the first one, and of the key created after the last."""

    part: int
    end: int


class PartSweep:
    """Sweeps the bucket of `node`. It remembers which parts are in use, so that each is examined only once."""

    def __init__(self, node: KvNode) -> None:
        self._node = node
        self._kept: set[bytes] = set()

    async def sweep(self, before: float) -> int:
        """Delete unused parts that were stored before the Unix time `before`; of how many entries.

        Raises StorageUnavailableError; a later sweep deletes what is left.
        """
        listed = await self._listed()
        self._kept &= listed.keys()
        suspects = {}
        for tag in listed.keys() - self._kept:
            if suspect := await self._suspect(tag, listed[tag], before):
                suspects[tag] = suspect
        if suspects:
            self._keep(suspects, await self._referred(suspects.values()))
        for tag, suspect in suspects.items():
            async with told(_LATE):
                await self._node.bucket.purge(part_key(tag, "*"), suspect.end)
        return len(suspects)

    async def _listed(self) -> dict[bytes, int]:
        """The number of the last part there is, for each tag. Without a first part nothing is left to sweep."""
        async with told(_LATE):
            found = [_read(key) for key in await self._node.bucket.keys("part.>")]
        numbers = dict(sorted(filter(None, found)))  # the last one counts
        return {tag: numbers[tag] for tag, number in filter(None, found) if number == 0}

    async def _suspect(self, tag: bytes, number: int, before: float) -> _Suspect | None:
        bucket = self._node.bucket
        async with told(_LATE):
            last = await bucket.latest(part_key(tag, number))
            if not last or last[0].timestamp >= before:
                return None
            if tag in _tags(await bucket.after(last[0].sequence, "log.>", _FEW)):
                self._kept.add(tag)
                return None
            # The last one may be what an earlier sweep filled a place with, after the entry.
            first = await bucket.latest(part_key(tag, 0))
            end = await bucket.create([Create(part_key(tag, number + 1), b"", FILLED)])
        return None if end is None or not first else _Suspect(first[0].sequence, end)

    async def _referred(self, suspects: Collection[_Suspect]) -> set[bytes]:
        """The tags that entries name, of all that the cluster took from the first part to the last end."""
        reached, end = min(suspect.part for suspect in suspects), max(suspect.end for suspect in suspects)
        found: set[bytes] = set()
        while reached < end:
            async with told(_LATE):
                while not (messages := await self._node.bucket.after(reached)):  # noqa: ASYNC110 - a server that is behind sends no event
                    await asyncio.sleep(_PAUSE)
            found |= _tags(messages)
            reached = messages[-1].sequence
        return found

    def _keep(self, suspects: dict[bytes, _Suspect], referred: set[bytes]) -> None:
        for tag in referred & suspects.keys():
            del suspects[tag]
            self._kept.add(tag)


def _read(key: str) -> tuple[bytes, int] | None:
    """The tag and the number behind a key that `part_key` made."""
    match key.split("."):
        case ["part", token, number] if number.isascii() and number.isdigit():
            try:
                return unb64u(token), int(number)
            except InvalidInputError:
                pass
    return None


def _tags(messages: Sequence[Message]) -> set[bytes]:
    """The tags whose parts these messages refer to."""
    found = set()
    for message in messages:
        if message.key.startswith("log.") and not message.deleted:
            try:
                head = read_head(message.data)
            except Unreadable as error:
                raise StorageUnavailableError(f"{message.key} cannot be read by this version: parts stay") from error
            if head.digests:
                found.add(head.tag)
    return found
