"""JetStream requests for the blob bucket.

Reads that drive a decision go to the stream leader. Only chunks, which are immutable, may come from any replica. Every
request has a timeout, and an existing bucket is never reconfigured.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

import nats.errors
from nats.aio.client import Client
from nats.js.errors import APIError, ServiceUnavailableError

from unibus._errors import NoQuorumError, StorageUnavailableError
from unibus.server.store import jetstream
from unibus.server.store.blobs.objects.layout import BlobSubjects, BucketWrite, stream_config
from unibus.server.store.jetstream import JetStream, Publication, StreamMessage, SubjectListing

REQUEST_TIMEOUT = 5.0
MAX_ERASED_CHUNKS = 32
"""Limited because nats-server writes a new copy of a whole block file for each message that it overwrites."""
_BLOCK_FILE_BYTES = 8 << 20
_MAX_CONCURRENT_BATCHES = 4
"""Atomic batches in flight per node. nats-server allows 50 per stream and keeps an incomplete batch for 10 s."""


class WriteConflictError(Exception):
    """A conditional write lost to a concurrent one. Nothing was stored."""


class BucketFullError(Exception):
    """JetStream has no storage left for the write."""


class BlobBucket:
    """Operations on one bucket. Every method can raise `StorageUnavailableError`.

    The first request creates the bucket with `replicas` replicas, or with as many as the stream `replicas_from` has.
    """

    def __init__(
        self,
        client: Callable[[], Client],
        subjects: BlobSubjects,
        replicas: int,
        replicas_from: str | None = None,
        has_space: Callable[[int], bool] = lambda _size: True,
    ) -> None:
        self._client = client
        self._subjects = subjects
        self._stream = subjects.stream
        self._replicas = replicas
        self._replicas_from = replicas_from
        self._has_space = has_space
        self._exists = False
        self._newest = 0  # the highest sequence that this node has written or seen
        self._create_lock = asyncio.Lock()
        self._batches = asyncio.Semaphore(_MAX_CONCURRENT_BATCHES)

    async def last(self, subject: str) -> StreamMessage | None:
        """Return the last message on `subject`."""
        async with self._jetstream() as js:
            return await js.get_message(self._stream, subject=subject)

    async def next(self, subject: str, sequence: int) -> StreamMessage | None:
        """Return the first message on `subject` at or after `sequence`."""
        async with self._jetstream() as js:
            return await js.get_message(self._stream, subject=subject, sequence=sequence)

    async def write(self, *messages: BucketWrite) -> int:
        """Store `messages` atomically at consecutive sequences and return the last sequence.

        Raises:
            WriteConflictError: An expected sequence did not match.
            BucketFullError: There is no storage left.
            StorageUnavailableError: The outcome is unknown.
        """
        writes = [Publication(message.subject, message.data, message.headers) for message in messages]
        batch_slot = self._batches if len(writes) > 1 else contextlib.nullcontext()
        async with batch_slot, self._jetstream() as js:
            try:
                sequence = await js.publish(writes)
            except APIError as error:
                if error.err_code in jetstream.CONFLICT:
                    raise WriteConflictError from error
                if error.err_code in jetstream.FULL:
                    raise BucketFullError from error
                raise
        self._newest = max(self._newest, sequence)
        return sequence

    async def purge(self, subject: str, max_sequence: int | None = None) -> int:
        """Delete the messages on `subject`, optionally only through `max_sequence`, and return the count."""
        async with self._jetstream() as js:
            return await js.purge(self._stream, subject, before=0 if max_sequence is None else max_sequence + 1)

    async def delete(self, sequence: int, *, erase: bool = False) -> bool:
        """Delete one message and return whether it was deleted. `erase` also overwrites it, if space allows."""
        erase = erase and self._has_space(_BLOCK_FILE_BYTES)  # a full disk would stop JetStream
        async with self._jetstream() as js:
            return await js.delete_message(self._stream, sequence, erase=erase)

    async def erase(self, subject: str) -> None:
        """Overwrite up to `MAX_ERASED_CHUNKS` messages on `subject`, and purge the rest, which may stay on disk."""
        sequence = 0
        for _ in range(MAX_ERASED_CHUNKS):
            if (message := await self.next(subject, sequence + 1)) is None:
                break
            sequence = message.sequence
            await self.delete(sequence, erase=True)
        await self.purge(subject)

    async def list_subjects(self, subjects: str, min_sequence: int) -> SubjectListing:
        """Count the messages on matching subjects, failing if the leader has not reached `min_sequence`."""
        async with self._jetstream() as js:
            listing = await js.list_subjects(self._stream, subjects)
        if listing.last < min_sequence:
            raise StorageUnavailableError("the cluster's blob listing is out of date: try again")
        return listing

    async def write_barrier(self) -> int:
        """Write a marker and return its sequence. A leader with the marker has all earlier acknowledged writes."""
        return await self.write(BucketWrite(self._subjects.barrier, b"", rollup=True))

    async def last_sequence(self) -> int:
        """Return a sequence that covers all of this node's writes, and most likely the other nodes' writes too.

        A barrier is written only if this node has seen no sequence yet, or the leader is behind a sequence that this
        node has seen.
        """
        newest = self._newest
        async with self._jetstream() as js:
            info = await js.stream_info(self._stream)
        if info is None or not 0 < newest <= info.state.last_seq:
            return await self.write_barrier()
        self._newest = max(self._newest, info.state.last_seq)
        return info.state.last_seq

    async def fetch_batch(self, subject: str, sequence: int, size: int) -> list[StreamMessage]:
        """Fetch about `size` bytes of messages starting at `sequence`. A lagging replica returns fewer."""
        messages: list[StreamMessage] = []
        query = {"next_by_subj": subject, "seq": sequence, "batch": 1024, "max_bytes": size}
        try:
            async with self._jetstream() as js:
                async for message in js.direct_get(self._stream, query):
                    messages.append(message)
        except StorageUnavailableError:
            if not messages:  # otherwise the caller requests the rest, possibly from another replica
                raise
        return messages

    @contextlib.asynccontextmanager
    async def _jetstream(self) -> AsyncIterator[JetStream]:
        """Yield a client once the bucket exists, and translate its errors to StorageUnavailableError."""
        try:
            async with self._create_lock:
                js = JetStream(self._client(), REQUEST_TIMEOUT)
                if not self._exists and await js.stream_info(self._stream) is None:
                    await self._create(js)
                self._exists = True
            yield js
        except (nats.errors.Error, OSError) as error:
            if isinstance(error, APIError) and error.err_code == jetstream.STREAM_NOT_FOUND:
                self._exists = False
            raise _storage_error(error) from error

    async def _create(self, js: JetStream) -> None:
        replicas = self._replicas
        if self._replicas_from is not None:  # an operator may have raised the replica count since this node started
            config = await js.stream_config(self._replicas_from)
            if config is None:
                raise StorageUnavailableError(
                    f"cannot create the blob bucket before stream {self._replicas_from}: try again"
                )
            replicas = config["num_replicas"]
        try:
            await js.add_stream(stream_config(self._subjects, replicas))
        except APIError as error:
            if error.err_code != jetstream.NAME_IN_USE:
                raise


def _storage_error(error: Exception) -> StorageUnavailableError:
    match error:
        case nats.errors.NoRespondersError() | ServiceUnavailableError():
            return NoQuorumError(
                "the blob bucket has no leader: check that a majority of nodes is running and try again"
            )
        case TimeoutError():
            message = "the blob request timed out and may or may not have been applied: try again"
        case APIError():
            message = f"JetStream rejected the blob request ({error.description}): check the nats-server log"
        case _:
            message = "this node lost its connection to the blob bucket: try again"
    return StorageUnavailableError(message)
