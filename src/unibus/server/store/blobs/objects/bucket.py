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

from unibus.errors import NoQuorumError, StorageUnavailableError
from unibus.server.store import jetstream
from unibus.server.store.blobs.objects.layout import Subjects, Write, settings
from unibus.server.store.jetstream import JetStream, Listing, Message, Publication

WITHIN = 5.0
_BATCHES = 4
"""Per node. nats-server allows 50 per stream and keeps an incomplete batch for 10 s."""


class Moved(Exception):
    """A conditional write lost to a concurrent one. Nothing was stored."""


class Full(Exception):
    """JetStream has no storage left for the write."""


class BlobBucket:
    """Operations on one bucket. Every method can raise `StorageUnavailableError`.

    The first request creates the bucket with `replicas` replicas, or with as many as the stream `replicas_from` has.
    """

    def __init__(
        self, client: Callable[[], Client], subjects: Subjects, replicas: int, beside: str | None = None
    ) -> None:
        self._client = client
        self._subjects = subjects
        self._stream = subjects.stream
        self._replicas = replicas
        self._beside = beside
        self._there = False
        self._making = asyncio.Lock()
        self._batches = asyncio.Semaphore(_BATCHES)

    async def last(self, subject: str) -> Message | None:
        """Return the last message on `subject`."""
        async with self._jetstream() as js:
            return await js.get_message(self._stream, subject=subject)

    async def next(self, subject: str, sequence: int) -> Message | None:
        """Return the first message on `subject` at or after `sequence`."""
        async with self._jetstream() as js:
            return await js.get_message(self._stream, subject=subject, sequence=sequence)

    async def write(self, *messages: Write) -> int:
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
                return await js.publish(writes)
            except APIError as error:
                if error.err_code in jetstream.CONFLICT:
                    raise Moved from error
                if error.err_code in jetstream.FULL:
                    raise Full from error
                raise

    async def purge(self, subject: str, upto: int | None = None) -> int:
        """Delete the messages on `subject`, optionally only through `max_sequence`, and return the count."""
        async with self._jetstream() as js:
            return await js.purge(self._stream, subject, before=0 if upto is None else upto + 1)

    async def delete(self, sequence: int) -> None:
        """Delete one message if it exists."""
        async with self._jetstream() as js:
            await js.delete_message(self._stream, sequence)

    async def listing(self, subjects: str, current: int) -> Listing:
        """Count the messages on matching subjects, failing if the leader has not reached `min_sequence`."""
        async with self._jetstream() as js:
            listing = await js.list_subjects(self._stream, subjects)
        if listing.last < current:
            raise StorageUnavailableError("the cluster's blob listing is out of date: try again")
        return listing

    async def barrier(self) -> int:
        """Write a marker and return its sequence. A leader that has it has all earlier acknowledged writes."""
        return await self.write(Write(self._subjects.barrier, b"", only=True))

    async def stretch(self, subject: str, sequence: int, size: int) -> list[Message]:
        """Fetch about `size` bytes of messages starting at `sequence`. A lagging replica returns fewer."""
        messages: list[Message] = []
        query = {"next_by_subj": subject, "seq": sequence, "batch": 1024, "max_bytes": size}
        try:
            async with self._jetstream() as js:
                async for message in js.direct_get(self._stream, query):
                    messages.append(message)
        except StorageUnavailableError:
            if not messages:  # otherwise the caller requests the rest, possibly from another server
                raise
        return messages

    @contextlib.asynccontextmanager
    async def _jetstream(self) -> AsyncIterator[JetStream]:
        """Yield a client once the bucket exists, and translate its errors to StorageUnavailableError."""
        try:
            async with self._making:
                js = JetStream(self._client(), WITHIN)
                if not self._there and await js.stream_info(self._stream) is None:
                    await self._create(js)
                self._there = True
            yield js
        except (nats.errors.Error, OSError) as error:
            if isinstance(error, APIError) and error.err_code == jetstream.STREAM_NOT_FOUND:
                self._there = False
            raise _unavailable(error) from error

    async def _create(self, js: JetStream) -> None:
        replicas = self._replicas
        if self._beside is not None:  # an operator may have raised the replica count since this node started
            config = await js.stream_config(self._beside)
            if config is None:
                raise StorageUnavailableError(f"cannot create the blob bucket before stream {self._beside}: try again")
            replicas = config["num_replicas"]
        try:
            await js.add_stream(settings(self._subjects, replicas))
        except APIError as error:
            if error.err_code != jetstream.NAME_IN_USE:
                raise


def _unavailable(error: Exception) -> StorageUnavailableError:
    match error:
        case nats.errors.NoRespondersError() | ServiceUnavailableError():
            return NoQuorumError(
                "the blob bucket has no leader: check that a majority of nodes is running and try again"
            )
        case TimeoutError():
            said = "the blob request timed out and may or may not have been applied: try again"
        case APIError():
            said = f"JetStream rejected the blob request ({error.description}): check the nats-server log"
        case _:
            said = "this node lost its connection to the blob bucket: try again"
    return StorageUnavailableError(said)
