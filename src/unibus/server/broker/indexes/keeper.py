"""Loads the index of each block of the message stream, and uses it again before nats-server would drop it.

With a block's index, a read of one room skips that block. Without the index, the read loads the block, and nobody can
send meanwhile. A direct get for a subject that does not exist loads or renews the index of exactly one block, and a
waiting write passes between any two such requests.

In a cluster, the keeper also matters for safety. nats-server notices a cut block only when it loads that block, so a
replica's count of frames is trusted only once the keeper has loaded every block.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Sequence

import nats.errors
from nats.aio.client import Client

from unibus._errors import BrokerUnavailableError
from unibus._transport import nats_compat
from unibus.crypto.encoding import dump_json
from unibus.model.api.health import IndexStatus
from unibus.model.sizes import format_size
from unibus.model.subjects import STORED, STREAM
from unibus.server.broker.context import SessionContext
from unibus.server.broker.filestore.block_files import has_blank_block, list_blocks, locate_blocks, read_first_sequence
from unibus.server.broker.filestore.block_table import Block, BlockTable, estimate_memory
from unibus.server.broker.process import memory
from unibus.server.broker.settings.cluster import DIRECT_GET
from unibus.server.broker.system_connections import SystemConnections, connect_core

MIN_STORE_BYTES = 64 << 20
"""A store up to this size is read quickly enough without indexes."""
MAX_UNLOADED_BYTES = 64 << 20
"""A read may load this much without waiting for the keeper."""
ROUND_INTERVAL = 30.0
"""Seconds between two renewals of an index, and the longest time that a round spends on loading."""
MAX_RETENTION_DELAY = 3600.0
"""Seconds of loading after which retention runs anyway."""
STUCK_TIMEOUT = 120.0
"""Seconds without progress, after which nothing waits for the keeper any longer."""
ESTIMATE_INTERVAL = 300.0
"""Seconds between two estimates of the indexes' memory."""
RETRY_INTERVAL = 2.0
_REQUEST_TIMEOUT = 60.0
_RENEWAL_BLOCKS = 256
_LOAD_BYTES = 8 << 20
_HURRY_SECONDS = 5.0  # a refused reader asks again every second
_UNUSED_SUBJECT = "none"
_FIRST_FRAME_REQUEST = dump_json({"seq": 1, "next_by_subj": ">"})
"""Loads the block of the stream's first frame, which a request for an unused subject does not."""
_DISCARDED_REPLY = "unibus.indexes.discarded"


class IndexKeeper:
    """Keeps the indexes of the embedded nats-server for one session.

    The keeper has its own connection, because nats-server reads nothing else from a connection during a direct get.
    """

    def __init__(self, context: SessionContext, conns: SystemConnections) -> None:
        self._context = context
        self._conns = conns
        self._directory = locate_blocks(context.options.store_dir)
        self._memory_limit = memory.find_soft_limit() // 2  # Go's garbage collector can double the memory in use
        self._client: Client | None = None
        self._table = BlockTable()
        self._estimated_at = -math.inf
        self._estimated_memory = 0
        self._progress_at = time.monotonic()
        self._least_unloaded = math.inf
        self._last_error = ""
        self._reported_problem = ""
        self._hurry_until = 0.0
        self.total_bytes = 0
        self.unloaded_bytes = 0
        self.loading_since: float | None = None
        """When more than `MAX_UNLOADED_BYTES` became unloaded, in monotonic seconds. None if less is unloaded."""

    @property
    def is_needed(self) -> bool:
        """Whether the store is large enough for its indexes to be kept."""
        return self.total_bytes > MIN_STORE_BYTES

    @property
    def problem(self) -> str:
        """Why the indexes are not kept, or "" if they are."""
        if not self.is_needed:
            return ""
        if self._estimated_memory > self._memory_limit:
            return (
                f"the indexes would need {format_size(self._estimated_memory)} of memory, and may use "
                f"{format_size(self._memory_limit)}: retain less, or add memory"
            )
        if time.monotonic() - self._progress_at > STUCK_TIMEOUT:
            return self._last_error or "nats-server drops the indexes faster than it loads them: use a faster disk"
        return ""

    @property
    def is_loading(self) -> bool:
        """Whether much is still unloaded, and waiting would help."""
        return self.loading_since is not None and not self.problem

    @property
    def delays_retention(self) -> bool:
        """Whether retention should wait for the loading, unless the store is running out of space."""
        if self.loading_since is None or self.problem:
            return False
        return time.monotonic() - self.loading_since < MAX_RETENTION_DELAY

    def status(self) -> IndexStatus | None:
        """Return the progress for `/healthz`, or None if the store needs no indexes."""
        if not self.is_needed:
            return None
        return IndexStatus(
            loading=self.is_loading,
            loaded_bytes=self.total_bytes - self.unloaded_bytes,
            total_bytes=self.total_bytes,
            problem=self.problem or None,
        )

    def is_loaded_after(self, sequence: int) -> bool:
        """Return whether a reader can start after `sequence` without loading much."""
        return self._table.count_unloaded_bytes(sequence) <= MAX_UNLOADED_BYTES

    def find_loaded_start(self) -> int | None:
        """Return a sequence from which nothing is unloaded, or None if the loading has only just begun."""
        return self._table.find_loaded_start()

    async def has_blank_block(self) -> bool:
        """Return whether a block cannot be loaded, because its file is empty, unreadable or damaged at its start."""
        try:
            return await asyncio.to_thread(has_blank_block, self._directory)
        except OSError:
            return True

    def hurry(self) -> None:
        """Load without pauses for the next few seconds, because a reader is waiting."""
        self._hurry_until = time.monotonic() + _HURRY_SECONDS

    async def start(self) -> None:
        """Find out how much is unloaded. Call this before the first login."""
        with contextlib.suppress(OSError):  # `run` reports it
            await self._list_blocks()

    async def close(self) -> None:
        """Close the keeper's connection."""
        client, self._client = self._client, None
        if client is not None:
            await nats_compat.close(client)

    async def run(self) -> None:
        """Keep the indexes until cancelled. No failure ends the session."""
        while True:
            next_round = time.monotonic() + ROUND_INTERVAL
            try:
                await self._run_round()
                self._last_error = ""
            except Exception as error:  # noqa: BLE001 - the node works without the keeper
                self._last_error = _describe(error)
                await self.close()
                next_round = time.monotonic() + (ROUND_INTERVAL if self.problem else RETRY_INTERVAL)
            self._report_problem()
            await asyncio.sleep(next_round - time.monotonic())

    async def _run_round(self) -> None:
        # 1. Decide whether to keep the indexes.
        await self._list_blocks()
        if not self.is_needed or not await self._fits_in_memory():
            self._progress_at = time.monotonic()
            self._least_unloaded = math.inf
            return

        # 2. Renew the loaded indexes.
        loaded = [block for block in self._table.blocks if block.used_at is not None]
        for start in range(0, len(loaded), _RENEWAL_BLOCKS):
            await self._use_indexes(loaded[start : start + _RENEWAL_BLOCKS])
        self._record_progress()

        # 3. Load other indexes, newest first. The pauses leave half of the disk's time to the senders.
        deadline = time.monotonic() + ROUND_INTERVAL
        while (step := self._choose_step()) and (started_at := time.monotonic()) < deadline:
            await self._use_indexes(step)
            self._record_progress()
            if time.monotonic() > self._hurry_until:
                await asyncio.sleep(time.monotonic() - started_at)

    async def _list_blocks(self) -> None:
        now = self._context.clock()
        self._table.update(await asyncio.to_thread(list_blocks, self._directory), now)
        self.total_bytes = self._table.total_bytes
        self._count_unloaded()

    async def _fits_in_memory(self) -> bool:
        age = time.monotonic() - self._estimated_at
        try:
            if age >= ESTIMATE_INTERVAL:
                await self._estimate_memory()
        except BrokerUnavailableError:
            if age >= 2 * ESTIMATE_INTERVAL:  # an election must not cost the indexes
                raise
        return self._estimated_memory <= self._memory_limit

    async def _estimate_memory(self) -> None:
        listing = await self._conns.js.list_subjects(STREAM, STORED)
        sizes = [block.size for block in self._table.blocks]
        self._estimated_memory = estimate_memory(sizes, listing.counts.values())
        self._estimated_at = time.monotonic()

    def _choose_step(self) -> list[Block]:
        """Return the newest unloaded blocks: one full block, or many small ones."""
        step: list[Block] = []
        size = 0
        for block in self._table.blocks:
            if block.used_at is None:
                size += block.size
                if step and (size > _LOAD_BYTES or len(step) == _RENEWAL_BLOCKS):
                    break
                step.append(block)
        return step

    async def _use_indexes(self, blocks: Sequence[Block]) -> None:
        """Make nats-server use the index of each block, which loads the index if necessary."""
        for block in blocks:
            if block.first_sequence is None:
                block.first_sequence = await asyncio.to_thread(read_first_sequence, self._directory, block.id)
        requests = [
            dump_json({"seq": block.first_sequence, "next_by_subj": _UNUSED_SUBJECT})
            for block in blocks
            if block.first_sequence
        ]
        oldest = self._table.blocks[-1]
        if oldest.used_at is None and oldest in blocks:
            requests.append(_FIRST_FRAME_REQUEST)
        sent_at = self._context.clock()
        if requests:
            client = await self._connect()
            # nats-server answers in order. If each reply were awaited, each request would wait for a write's sync.
            for request in requests[:-1]:
                await client.publish(DIRECT_GET, request, reply=_DISCARDED_REPLY)
            await client.request(DIRECT_GET, requests[-1], timeout=_REQUEST_TIMEOUT)
        for block in blocks:
            block.used_at = sent_at

    async def _connect(self) -> Client:
        if self._client is None:
            endpoint = await self._context.backend.wait_ready()  # with the current certificate
            self._client = await connect_core(endpoint.address, self._context.keys, self._context.log, endpoint.tls)
        return self._client

    def _count_unloaded(self) -> None:
        self.unloaded_bytes = self._table.count_unloaded_bytes()
        log = self._context.log
        if self.unloaded_bytes > MAX_UNLOADED_BYTES and self.loading_since is None:
            self.loading_since = time.monotonic()
            if not self.problem:
                log.info("loading the message history", size=format_size(self.unloaded_bytes))
        elif self.unloaded_bytes <= MAX_UNLOADED_BYTES and self.loading_since is not None:
            log.info("message history loaded", seconds=round(time.monotonic() - self.loading_since))
            self.loading_since = None

    def _record_progress(self) -> None:
        """Only a new minimum counts during the loading, because indexes may expire as fast as others are loaded."""
        self._count_unloaded()
        if self.loading_since is None or self.unloaded_bytes < self._least_unloaded:
            self._progress_at = time.monotonic()
            self._least_unloaded = math.inf if self.loading_since is None else self.unloaded_bytes

    def _report_problem(self) -> None:
        problem = self.problem
        if problem and not self._reported_problem:
            self._context.log.warning("reading old messages can stall the bus", reason=problem)
        elif self._reported_problem and not problem:
            self._context.log.info("keeping the message indexes again")
        self._reported_problem = problem


def _describe(error: Exception) -> str:
    """Describe a failed round for `/healthz`, which must not show a local path."""
    if isinstance(error, nats.errors.NoRespondersError):
        return "this node's replica answers no direct gets: wait until it has caught up, and upgrade every node"
    if isinstance(error, BrokerUnavailableError):
        return f"the indexes cannot be loaded: {error.message}"
    return f"the indexes cannot be loaded ({type(error).__name__}): check this machine's load and disk"
