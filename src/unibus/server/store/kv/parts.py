"""Garbage-collects the parts of large entries whose writer died before committing the entry.

A part that is or will be referenced must never be deleted. A writer stores parts in order, the last one atomically with
the entry. The sweeper first creates the next part's key itself. This *fence* makes the writer's next write conflict, if
it is still alive. The sweeper then reads the stream up to the fence to check whether the entry was committed first.
"""

import asyncio
from collections.abc import Collection, Sequence
from typing import NamedTuple

from unibus.crypto.encoding import unb64u
from unibus.errors import InvalidInputError, StorageUnavailableError
from unibus.server.store.jetstream import StreamMessage
from unibus.server.store.kv.bucket import NewKey
from unibus.server.store.kv.entry import DecodeError, parse_envelope, part_key
from unibus.server.store.kv.node import KvNode
from unibus.server.store.kv.writer import cluster_request

FENCE_TTL = 7 * 86_400
"""Seconds that a fence lasts: longer than any stalled writer's connection."""
_LOOKAHEAD = 8  # messages; an entry follows its last part, possibly after other nodes' writes
_POLL_INTERVAL = 0.02  # seconds between polls of a lagging server
_TIMEOUT_MESSAGE = "timed out checking for orphaned record parts; the next sweep will retry"


class _Candidate(NamedTuple):
    """Apparently orphaned parts: the sequences of the first part and of the fence."""

    first_part: int
    fence: int


class PartSweeper:
    """Sweeps a node's bucket, caching referenced tags so that each is checked only once."""

    def __init__(self, node: KvNode) -> None:
        self._node = node
        self._in_use: set[bytes] = set()

    async def sweep(self, before: float) -> int:
        """Delete orphaned parts stored before the Unix time `before`.

        Returns:
            The number of entries whose parts were deleted.

        Raises:
            StorageUnavailableError: The sweep failed. A later one deletes the rest.
        """
        last_parts = await self._list_parts()
        self._in_use &= last_parts.keys()
        candidates = {}
        for tag in last_parts.keys() - self._in_use:
            if candidate := await self._fence_writer(tag, last_parts[tag], before):
                candidates[tag] = candidate
        if candidates:
            self._exclude_referenced(candidates, await self._scan_references(candidates.values()))
        for tag, candidate in candidates.items():
            async with cluster_request(_TIMEOUT_MESSAGE):
                await self._node.bucket.purge(part_key(tag, "*"), candidate.fence)
        return len(candidates)

    async def _list_parts(self) -> dict[bytes, int]:
        """Return the highest part number of each tag. Tags without a part 0 are already swept."""
        async with cluster_request(_TIMEOUT_MESSAGE):
            parts = [_parse_part_key(key) for key in await self._node.bucket.keys("part.>")]
        numbers = dict(sorted(filter(None, parts)))  # the highest number wins
        return {tag: numbers[tag] for tag, number in filter(None, parts) if number == 0}

    async def _fence_writer(self, tag: bytes, number: int, before: float) -> _Candidate | None:
        bucket = self._node.bucket
        async with cluster_request(_TIMEOUT_MESSAGE):
            last = await bucket.latest(part_key(tag, number))
            if not last or last[0].timestamp >= before:
                return None
            if tag in _referenced_tags(await bucket.fetch_after(last[0].sequence, "log.>", _LOOKAHEAD)):
                self._in_use.add(tag)
                return None
            # Start at part 0: the last part may be an earlier sweep's fence, stored after the entry.
            first = await bucket.latest(part_key(tag, 0))
            fence = await bucket.create([NewKey(part_key(tag, number + 1), b"", FENCE_TTL)])
        return None if fence is None or not first else _Candidate(first[0].sequence, fence)

    async def _scan_references(self, candidates: Collection[_Candidate]) -> set[bytes]:
        """Return the tags that entries reference between the earliest part and the latest fence."""
        sequence, fence = (
            min(candidate.first_part for candidate in candidates),
            max(candidate.fence for candidate in candidates),
        )
        tags: set[bytes] = set()
        while sequence < fence:
            async with cluster_request(_TIMEOUT_MESSAGE):
                while not (messages := await self._node.bucket.fetch_after(sequence)):  # noqa: ASYNC110 - there is no event to wait for
                    await asyncio.sleep(_POLL_INTERVAL)
            tags |= _referenced_tags(messages)
            sequence = messages[-1].sequence
        return tags

    def _exclude_referenced(self, candidates: dict[bytes, _Candidate], referenced_tags: set[bytes]) -> None:
        for tag in referenced_tags & candidates.keys():
            del candidates[tag]
            self._in_use.add(tag)


def _parse_part_key(key: str) -> tuple[bytes, int] | None:
    match key.split("."):
        case ["part", token, number] if number.isascii() and number.isdigit():
            try:
                return unb64u(token), int(number)
            except InvalidInputError:
                pass
    return None


def _referenced_tags(messages: Sequence[StreamMessage]) -> set[bytes]:
    tags = set()
    for message in messages:
        if message.key.startswith("log.") and not message.deleted:
            try:
                envelope = parse_envelope(message.data)
            except DecodeError as error:
                raise StorageUnavailableError(f"cannot decode record {message.key}: no parts were deleted") from error
            if envelope.digests:
                tags.add(envelope.tag)
    return tags
