"""The bucket of blobs on the wire: requests to its stream.

Everything that decides something is asked of the stream's leader. Only the bytes of chunks, which never change, may
come from any server. Every request has a time-out. Must never change the settings of an existing bucket.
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
"""Seconds that one request may take."""
_BATCHES = 4
"""Batches that a node sends at once. nats-server allows 50 on a stream, and keeps an unfinished one for 10 s."""


class Moved(Exception):
    """Something else was written meanwhile, and so nothing of this was."""


class Full(Exception):
    """There is no room for what was to be written."""


class BlobBucket:
    """Requests about one bucket. All methods raise StorageUnavailableError.

    The first request creates it, with this number of `replicas`, or with as many as the stream `beside` has by then.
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
        """The last message on `subject`."""
        async with self._jetstream() as js:
            return await js.get_message(self._stream, subject=subject)

    async def next(self, subject: str, sequence: int) -> Message | None:
        """The first message on `subject` that has `sequence` or a later one."""
        async with self._jetstream() as js:
            return await js.get_message(self._stream, subject=subject, sequence=sequence)

    async def write(self, *messages: Write) -> int:
        """Store all of `messages` or none; the last one's sequence. The others have the sequences just before it.

        Raises Moved, Full. After StorageUnavailableError it may have been done.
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
        """Remove what is on `subject`, up to the sequence `upto` if given; how many messages that was."""
        async with self._jetstream() as js:
            return await js.purge(self._stream, subject, before=0 if upto is None else upto + 1)

    async def delete(self, sequence: int) -> None:
        """Remove one message, if it is there."""
        async with self._jetstream() as js:
            await js.delete_message(self._stream, sequence)

    async def listing(self, subjects: str, current: int) -> Listing:
        """The messages on the subjects that match, from a leader that has at least the sequence `current`."""
        async with self._jetstream() as js:
            listing = await js.list_subjects(self._stream, subjects)
        if listing.last < current:
            raise StorageUnavailableError("the cluster's list of blobs is not current yet: try again")
        return listing

    async def barrier(self) -> int:
        """Write a message; its sequence. A leader that has it knows everything that was acknowledged before."""
        return await self.write(Write(self._subjects.barrier, b"", only=True))

    async def stretch(self, subject: str, sequence: int, size: int) -> list[Message]:
        """About `size` bytes of messages on `subject`, from `sequence` on. A server that is behind gives fewer."""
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
                "the cluster has no leader for blobs now: try again, and see that most of its nodes run"
            )
        case TimeoutError():
            said = "the cluster did not answer about blobs in time: what was asked may have been done, try again"
        case APIError():
            said = f"the cluster refuses to read or write blobs ({error.description}): see nats-server's log"
        case _:
            said = "this node has lost its connection to the cluster's blobs: try again"
    return StorageUnavailableError(said)
