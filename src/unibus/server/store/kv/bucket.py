"""The JetStream KV bucket that holds a cluster's records: requests about it, over one connection.

Every request has a time-out, and every write says whether it was done, was not done, or may have been done. Reads that
must be current ask the stream's leader. Listings and direct gets may be answered by a server that is behind, and must
never be used for those.
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import nats.errors
from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.js.errors import APIError, ServiceUnavailableError

from unibus.errors import NoQuorumError, StorageUnavailableError
from unibus.server.store import jetstream
from unibus.server.store.jetstream import JetStream, Message, Publication
from unibus.server.store.kv.flow import Flow
from unibus.tasks import end_tasks

WITHIN = 2.0
"""Seconds that one request may take."""
_HELD_WITHIN = 1.5  # seconds; who asks gives up after 2, and is to be told that nothing was done
_MOST_MESSAGES = 512
_MOST_BYTES = 8 * 1024 * 1024
_TAKEN = jetstream.CONFLICT | {10176}  # or a batch that lost its beginning
NO_QUORUM = "the cluster has no quorum now: try again in a moment"


class Create(NamedTuple):
    """A key to write that nobody has written, which the server drops after `seconds`."""

    key: str
    value: bytes
    seconds: int | None = None


def settings(bucket: str, replicas: int) -> dict[str, object]:
    """The configuration of the stream behind the bucket (NATS ADR-8). It republishes every message to the nodes."""
    return {
        "name": f"KV_{bucket}",
        "subjects": [f"$KV.{bucket}.>"],
        "retention": "limits",
        "storage": "file",
        "discard": "new",
        "num_replicas": replicas,
        "max_msgs_per_subject": 1,
        "max_msgs": -1,
        "max_bytes": -1,
        "max_age": 0,
        "allow_rollup_hdrs": True,
        "allow_msg_ttl": True,
        "allow_direct": True,
        "allow_atomic": True,
        "deny_delete": True,
        "republish": {"src": f"$KV.{bucket}.>", "dest": f"unibus.feed.{bucket}.>"},
    }


class RecordBucket:
    """Key-value operations on the record bucket.

    Methods raise StorageUnavailableError or NoQuorumError. Connection failures pass through as OSError or `nats.errors.Error`.
    """

    def __init__(self, client: Client, name: str, monotonic: Callable[[], float]) -> None:
        self._client = client
        self._js = JetStream(client, WITHIN)
        self._stream = f"KV_{name}"
        self._prefix = f"$KV.{name}."
        self._name = name
        self._flow = Flow(monotonic)

    async def ensure(self, replicas: int) -> str:
        """Create the bucket, or restore the settings of the existing one, but for its replicas; when it was created."""
        wanted = settings(self._name, replicas)
        with _storage_errors():
            config = await self._js.stream_config(self._stream)
            if config is None:
                await self._js.add_stream(wanted)
            elif (restored := {**config, **wanted, "num_replicas": config["num_replicas"]}) != config:
                await self._js.update_stream(restored)
            # The creation time identifies the stream, and nats.js would truncate it.
            info = await self._js.request(f"STREAM.INFO.{self._stream}")
        if not info["config"].get("allow_atomic"):  # an older server takes batches for single messages
            raise StorageUnavailableError("nats-server is too old for the cluster's records: it must be 2.12 or newer")
        return str(info["created"])

    async def info(self, within: float = WITHIN) -> Mapping[str, Any]:
        """What the stream's leader says of it."""
        with _storage_errors():
            info = await self._js.with_timeout(within).request_or_none(f"STREAM.INFO.{self._stream}")
        if info is None:
            raise StorageUnavailableError("the cluster's bucket of records is gone: restore a backup")
        return info

    async def create(self, creates: Sequence[Create]) -> int | None:
        """Create all these keys, or none if one exists or is just being created. The last one's sequence, or None.

        Raises TimeoutError when it may have been done.
        """
        try:
            async with asyncio.timeout(_HELD_WITHIN):
                await self._flow.turn()
        except TimeoutError as error:
            raise NoQuorumError(NO_QUORUM) from error
        return await self._write(*(Publication(self._prefix + one.key, one.value, _headers(one)) for one in creates))

    async def put(self, key: str, value: bytes) -> int:
        """Write a key, whatever its value was, and without waiting for other writes; the new sequence.

        Raises TimeoutError when it may have been done.
        """
        sequence = await self._write(Publication(self._prefix + key, value, {}))
        if sequence is None:
            raise StorageUnavailableError("the cluster refused a write")
        return sequence

    async def replace(self, key: str, value: bytes, sequence: int) -> int | None:
        """Write a key if its last message still has this sequence, 0 for a new key; the new sequence, or None if not.

        Raises as `put`.
        """
        headers = {"Nats-Expected-Last-Subject-Sequence": str(sequence)}
        return await self._write(Publication(self._prefix + key, value, headers))

    async def delete(self, key: str) -> None:
        """Mark the key as deleted, for all who listen (NATS ADR-8). Raises as `put`."""
        await self._write(Publication(self._prefix + key, b"", {"KV-Operation": "DEL"}))

    async def purge(self, pattern: str, before: int = 0) -> int:
        """Delete all keys that match `pattern`, or only messages with sequences below `before`; how many messages."""
        with _storage_errors():
            return await self._js.purge(self._stream, self._prefix + pattern, before)

    async def keys(self, pattern: str) -> set[str]:
        """The keys that match, as the leader lists them: it may be behind."""
        with _storage_errors():
            listing = await self._js.list_subjects(self._stream, self._prefix + pattern)
        return {subject.removeprefix(self._prefix) for subject in listing.counts}

    async def stored(self, sequence: int) -> Message | None:
        """The message with this sequence as the leader has it, or None if it has none."""
        with _storage_errors():
            return await self._js.get_message(self._stream, sequence=sequence)

    async def last(self, key: str) -> Message | None:
        """The key's last message as the leader has it, or None if it has none."""
        with _storage_errors():
            return await self._js.get_message(self._stream, subject=self._prefix + key)

    async def after(self, sequence: int, pattern: str = ">", most: int = _MOST_MESSAGES) -> list[Message]:
        """The next messages after this sequence whose keys match, in order, from a server that may be behind."""
        return await self._get({"seq": sequence + 1, "next_by_subj": self._prefix + pattern}, most)

    async def next_from_leader(self, sequence: int, pattern: str) -> Message | None:
        """Return the leader's first message after `sequence` whose key matches, or None if there is none."""
        with _storage_errors():
            return await self._js.get_message(self._stream, subject=self._prefix + pattern, sequence=sequence + 1)

    async def latest(self, pattern: str) -> list[Message]:
        """The newest message of each key that matches, from the nearest server: it may be behind."""
        return await self._get({"multi_last": [self._prefix + pattern]})

    async def listen(self, told: Callable[[Message], None]) -> Callable[[], Coroutine[Any, Any, None]]:
        """Call `told` for each message that the leader takes from now on. Some may be lost, but they stay in order.

        Run the coroutine that is returned: it ends with the connection, or raises what `told` raised.
        """
        broken: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        async def read(msg: Msg) -> None:
            if not broken.done():
                try:
                    told(self._told(msg))
                except Exception as error:  # noqa: BLE001 - it is raised where somebody waits
                    broken.set_exception(error)

        # Called back, because iterating makes a task for every message. An iteration alone ends with its connection,
        # so there is one over a subject that nobody knows.
        await self._client.subscribe(
            f"unibus.feed.{self._name}.>", cb=read, pending_msgs_limit=-1, pending_bytes_limit=-1
        )
        silence = await self._client.subscribe(self._client.new_inbox())
        await self._client.flush(timeout=int(WITHIN))

        async def connected() -> None:
            async for _ in silence.messages:
                pass

        async def listening() -> None:
            connection = asyncio.create_task(connected(), name="kv connection")
            try:
                await asyncio.wait([connection, broken], return_when=asyncio.FIRST_COMPLETED)
                if broken.done():
                    broken.result()
            finally:
                broken.cancel()
                await end_tasks(connection)

        return listening

    async def _write(self, *messages: Publication) -> int | None:
        """The last one's sequence, None if something else is in the way."""
        try:
            with self._flow.asking():
                return await self._js.publish(messages)
        except APIError as error:
            if error.err_code in _TAKEN:
                return None
            raise _unavailable(error) from error
        except nats.errors.NoRespondersError as error:
            raise NoQuorumError(NO_QUORUM) from error

    async def _get(self, what: Mapping[str, object], most: int = _MOST_MESSAGES) -> list[Message]:
        wanted = {**what, "batch": most, "max_bytes": _MOST_BYTES}
        try:
            return [message async for message in self._js.direct_get(self._stream, wanted)]
        except TimeoutError as error:
            raise StorageUnavailableError("nats-server does not say what it keeps") from error

    def _told(self, msg: Msg) -> Message:
        self._flow.heard()  # a leader tells nothing that a majority does not have
        return Message.from_msg(msg)


def _headers(create: Create) -> dict[str, str]:
    headers = {"Nats-Expected-Last-Subject-Sequence": "0"}
    return headers if create.seconds is None else {**headers, "Nats-TTL": str(create.seconds)}


@contextlib.contextmanager
def _storage_errors() -> Iterator[None]:
    try:
        yield
    except APIError as error:
        raise _unavailable(error) from error
    except (TimeoutError, nats.errors.NoRespondersError) as error:
        raise NoQuorumError(NO_QUORUM) from error


def _unavailable(error: APIError) -> StorageUnavailableError:
    if error.err_code in jetstream.FULL:
        return StorageUnavailableError("the cluster's disks or limits are full: free some space and try again")
    # NAME_IN_USE: another node is creating the bucket with a different replica count.
    if isinstance(error, ServiceUnavailableError) or error.err_code == jetstream.NAME_IN_USE:
        return NoQuorumError(NO_QUORUM)
    return StorageUnavailableError(f"the cluster refused: {error.description}")
