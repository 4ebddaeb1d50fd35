"""Writes entries and claims to the cluster in atomic batches (NATS ADR-50).

A batch costs one disk sync on a quorum of nodes, whatever its size. A write succeeds only once it is acknowledged and
readable on this node, and is never reported as rejected if it may have been applied.
"""

import asyncio
import contextlib
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Sequence
from itertools import chain
from typing import Any, NamedTuple

import nats.errors

from unibus.errors import InvalidInputError, StorageUnavailableError
from unibus.server.store.interface import NO_TEXT, Append, PositionTaken
from unibus.server.store.kv.bucket import WITHIN, Create
from unibus.server.store.kv.entry import PART_BYTES, TAG_BYTES, Run, Stored, gather, log_key, pack, part_key
from unibus.server.store.kv.follower import Applied
from unibus.server.store.kv.node import KvNode
from unibus.server.store.kv.queue import SLOW, Queue, Waiter
from unibus.server.store.sqlite.plan import Adds, place_all
from unibus.tasks import look_at, settle

UNKNOWN = "the cluster did not respond, so the outcome of the write is unknown: it is safe to retry"
MOST_APPENDS = 128
MOST_CLAIMS = 256
FEW_CLAIMS = 8
"""Up to this many, concurrent single writes are faster than one batch."""
_REMEMBERED = 16_384
_READ_BACK = 2**20
"""Worst-case bytes per second for reading parts back, which must finish before the write returns."""
_RETRY = 0.25  # before retrying a position that conflicted but was never written

Appends = Waiter[Adds, None]
Claims = Waiter[Create, bool]


class _Packed(NamedTuple):
    """A run of entries and the message that stores it. The random `tag` identifies this writer's message."""

    run: Run
    tag: bytes
    stored: Stored

    @property
    def key(self) -> str:
        return log_key(self.run.adds[0].log, self.run.first)


class KvWriter:
    """Writes through `node`. The owner must pass every replicated entry to `on_applied`."""

    def __init__(self, node: KvNode, random: Callable[[int], bytes]) -> None:
        self._node = node
        self._random = random
        self._appends: Queue[Adds, None] = Queue(self._write_all, MOST_APPENDS, PART_BYTES, WITHIN)
        self._claims: Queue[Create, bool] = Queue(self._claim_all, MOST_CLAIMS, PART_BYTES, WITHIN)
        self._awaited: dict[tuple[str, int], asyncio.Future[bytes]] = {}
        self._claimed: OrderedDict[str, None] = OrderedDict()

    async def append(self, adds: Adds) -> None:
        """Append entries atomically; see `Store.append`."""
        await self._appends.put(adds, adds.size)

    async def claim(self, key: str, value: bytes, seconds: int | None) -> bool:
        """Create `key` with a lifetime of `ttl` seconds. Return False if it already exists."""
        create = Create(key, value, seconds)
        if key in self._claimed:
            # Send known replays separately, so that they cannot fail other callers' batches.
            return await self._claim(create)
        claimed = await self._claims.put(create)
        self._claimed[key] = None
        if len(self._claimed) > _REMEMBERED:
            self._claimed.popitem(last=False)
        return claimed

    def forget(self, key: str) -> None:
        """Remove a pruned claim from the cache of recent claims."""
        self._claimed.pop(key, None)

    def heard(self, entries: Sequence[Applied]) -> None:
        """Notify pending writes that these entries have reached the replica."""
        for append, position, tag in entries:
            filled = self._awaited.get((append.log, position))
            if filled is not None and not filled.done():
                filled.set_result(tag)

    async def _claim_all(self, claims: Sequence[Claims]) -> None:
        first: dict[str, Claims] = {}
        for waiter in claims:
            first.setdefault(waiter.what.key, waiter)
        again = [waiter for waiter in claims if first[waiter.what.key] is not waiter]
        if len(first) > FEW_CLAIMS and await self._create([waiter.what for waiter in first.values()]):
            for waiter in first.values():
                settle(waiter.answer, True)
        # A rejected batch does not say which key conflicted, so retry each on its own.
        await asyncio.gather(*(self._claim_alone(waiter) for waiter in first.values() if not waiter.answer.done()))
        await asyncio.gather(*(self._claim_alone(waiter) for waiter in again))

    async def _claim_alone(self, waiter: Claims) -> None:
        try:
            settle(waiter.answer, await self._claim(waiter.what))
        except StorageUnavailableError as error:
            settle(waiter.answer, error)

    async def _claim(self, create: Create) -> bool:
        return await self._create([create])

    async def _create(self, creates: Sequence[Create]) -> bool:
        async with told(UNKNOWN):
            began = self._node.began()
            sequence = await self._node.bucket.create(creates)
            if sequence is not None:
                await self._acknowledged(sequence, began)
        return sequence is not None

    async def _acknowledged(self, sequence: int, began: float) -> None:
        self._node.progress.acknowledged(sequence, began)
        await self._node.reach(sequence)

    async def _write_all(self, appends: Sequence[Appends]) -> None:
        if await self._write(appends):
            return
        left = [waiter for waiter in appends if not waiter.answer.done()]
        if len(left) > 1:
            # Retry separately, so that one conflict does not block the other appends.
            for waiter in left:
                try:
                    await self._write_all([waiter])
                except StorageUnavailableError as error:
                    settle(waiter.answer, error)
            return
        async with told(SLOW):
            while not await self._write(left):  # noqa: ASYNC110 - a competing write can fail without any event
                await asyncio.sleep(_RETRY)

    async def _write(self, appends: Sequence[Appends]) -> bool:
        """Try the batch once. Return True if all appends are resolved, or sync and return False on a conflict."""
        placed = await self._place(appends)
        if not placed:
            return True
        runs = gather(chain.from_iterable(zip(one.what.adds, places, strict=True) for one, places in placed))
        tags = [self._random(TAG_BYTES) for _ in runs]
        packed = [_Packed(run, tag, pack(run.adds, tag)) for run, tag in zip(runs, tags, strict=True)]
        for each in packed:
            await self._write_parts(each)
        if await self._fill(packed):
            for one, _ in placed:
                settle(one.answer, None)
            return True
        for each in packed:
            await self._drop_parts(each)
        async with told(SLOW):
            await self._node.sync()
        return False

    async def _place(self, appends: Sequence[Appends]) -> list[tuple[Appends, tuple[int, ...]]]:
        """Assign positions, failing conflicting appends with `PositionConflictError`."""
        found = await self._places(appends)
        if any(isinstance(places, PositionTaken) and _beyond(one.what, places) for one, places in found):
            async with told("this node did not catch up with the cluster in time: try again"):
                await self._node.sync()
            found = await self._places(appends)
        placed = []
        for waiter, places in found:
            if isinstance(places, PositionTaken):
                settle(waiter.answer, places)
            else:
                placed.append((waiter, places))
        return placed

    async def _places(self, appends: Sequence[Appends]) -> list[tuple[Appends, tuple[int, ...] | PositionTaken]]:
        lengths = await self._node.replica.lengths({add.log for waiter in appends for add in waiter.what.adds})
        return [(waiter, place_all(waiter.what.adds, lengths)) for waiter in appends]

    async def _write_parts(self, packed: _Packed) -> None:
        """Store all parts but the last, which is committed with the entry so that a sweep can fence us off."""
        for number, part in enumerate(packed.stored.parts[:-1]):
            async with told("timed out writing a large record to the cluster: try again"):
                if await self._node.bucket.create([Create(part_key(packed.tag, number), part)]) is None:
                    raise StorageUnavailableError("a large record's parts expired before the write finished: try again")

    async def _drop_parts(self, packed: _Packed) -> None:
        if packed.stored.parts:
            with contextlib.suppress(StorageUnavailableError, nats.errors.Error, OSError):
                await self._node.bucket.purge(part_key(packed.tag, "*"))

    async def _fill(self, packed: Sequence[_Packed]) -> bool:
        """Write the entries atomically. Return False on a conflict."""
        ends = [(each.tag, each.stored.parts) for each in packed if each.stored.parts]
        creates = [Create(part_key(tag, len(parts) - 1), parts[-1]) for tag, parts in ends]
        creates += [Create(each.key, each.stored.data) for each in packed]
        last = packed[-1]
        place = last.run.adds[0].log, last.run.first  # a competing writer must use the same key
        filled = self._awaited[place] = asyncio.get_running_loop().create_future()
        within = WITHIN + sum(len(part) for _, parts in ends for part in parts) / _READ_BACK
        began = self._node.began()
        trying = asyncio.create_task(self._node.bucket.create(creates))
        trying.add_done_callback(look_at)
        try:
            async with told(UNKNOWN, within):
                # The replica reveals who won the position, even if the acknowledgement is lost.
                waited: list[asyncio.Future[Any]] = [trying, filled]
                await asyncio.wait(waited, return_when=asyncio.FIRST_COMPLETED)
                if filled.done():
                    return bool(filled.result() == last.tag)
                sequence = await trying
                if sequence is None:
                    return False
                await self._acknowledged(sequence, began)
                return True
        finally:
            trying.cancel()
            del self._awaited[place]
            filled.cancel()


def _beyond(adds: Adds, taken: PositionTaken) -> bool:
    """Return whether the conflict may be due only to replica lag."""
    return any(add.position is not None and add.position > taken.length + 1 for add in adds.adds)


def check_names(adds: Sequence[Append]) -> None:
    """Check that all names can be encoded.

    Raises:
        InvalidInputError: A log name is too long, or a name is not valid Unicode.
    """
    for add in adds:
        log_key(add.log, 1)
        try:
            "".join((*add.attachments, *add.marks)).encode()
        except UnicodeEncodeError as error:
            raise InvalidInputError(NO_TEXT) from error


@contextlib.asynccontextmanager
async def told(late: str, within: float = WITHIN) -> AsyncIterator[None]:
    """Apply a timeout, and translate it and connection errors to `StorageUnavailableError(message)`."""
    try:
        async with asyncio.timeout(within):
            yield
    except (TimeoutError, nats.errors.Error, OSError) as error:
        raise StorageUnavailableError(late) from error
