"""Garbage-collects the parts of large entries whose writer died before committing the entry.

A part that is or will be referenced must never be deleted. A writer stores parts in order, the last one atomically with
the entry. The sweeper first fences the writer off by creating the next part's key. It then reads the stream up to that
fence to check whether the entry was committed first.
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
"""Seconds that a fence lasts: longer than any stalled writer's connection."""
_FEW = 8  # messages; an entry follows its last part, possibly after other nodes' writes
_PAUSE = 0.02  # seconds between polls of a lagging server
_LATE = "timed out checking for orphaned record parts; the next sweep will retry"


class _Suspect(NamedTuple):
    """Apparently orphaned parts: the sequences of the first part and of the fence."""

    part: int
    end: int


class PartSweep:
    """Sweeps a node's bucket, caching referenced tags so that each is checked only once."""

    def __init__(self, node: KvNode) -> None:
        self._node = node
        self._kept: set[bytes] = set()

    async def sweep(self, before: float) -> int:
        """Delete orphaned parts stored before the Unix time `before`.

        Returns:
            The number of entries whose parts were deleted.

        Raises:
            StorageUnavailableError: The sweep failed. A later one deletes the rest.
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
        """Return the highest part number of each tag. Tags without a part 0 are already swept."""
        async with told(_LATE):
            found = [_read(key) for key in await self._node.bucket.keys("part.>")]
        numbers = dict(sorted(filter(None, found)))  # the highest number wins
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
            # Start at part 0: the last part may be an earlier sweep's fence, stored after the entry.
            first = await bucket.latest(part_key(tag, 0))
            end = await bucket.create([Create(part_key(tag, number + 1), b"", FILLED)])
        return None if end is None or not first else _Suspect(first[0].sequence, end)

    async def _referred(self, suspects: Collection[_Suspect]) -> set[bytes]:
        """Return the tags that entries reference between the earliest part and the latest fence."""
        reached, end = min(suspect.part for suspect in suspects), max(suspect.end for suspect in suspects)
        found: set[bytes] = set()
        while reached < end:
            async with told(_LATE):
                while not (messages := await self._node.bucket.after(reached)):  # noqa: ASYNC110 - there is no event to wait for
                    await asyncio.sleep(_PAUSE)
            found |= _tags(messages)
            reached = messages[-1].sequence
        return found

    def _keep(self, suspects: dict[bytes, _Suspect], referred: set[bytes]) -> None:
        for tag in referred & suspects.keys():
            del suspects[tag]
            self._kept.add(tag)


def _read(key: str) -> tuple[bytes, int] | None:
    match key.split("."):
        case ["part", token, number] if number.isascii() and number.isdigit():
            try:
                return unb64u(token), int(number)
            except InvalidInputError:
                pass
    return None


def _tags(messages: Sequence[Message]) -> set[bytes]:
    found = set()
    for message in messages:
        if message.key.startswith("log.") and not message.deleted:
            try:
                head = read_head(message.data)
            except Unreadable as error:
                raise StorageUnavailableError(f"cannot decode record {message.key}: no parts were deleted") from error
            if head.digests:
                found.add(head.tag)
    return found
