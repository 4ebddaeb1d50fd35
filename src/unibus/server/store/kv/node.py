"""Maintains one node's connection to the record bucket.

The node follows the bucket, publishes a heartbeat every second, and tracks whether its replica is provably current. It
never silently discards a replica that holds records the cluster has lost.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

import nats.errors
from nats.aio.client import Client
from structlog.typing import FilteringBoundLogger

from unibus import nats_compat
from unibus.errors import NoQuorumError, StorageUnavailableError
from unibus.server.store.kv.bucket import NO_QUORUM, RecordBucket
from unibus.server.store.kv.clock import HeardClock
from unibus.server.store.kv.entry import node_key
from unibus.server.store.kv.follower import REPLACED, Applied, Follower, NodeBeat, Replaced, digest
from unibus.server.store.kv.progress import Progress
from unibus.server.store.kv.replica import Replica, replace_replica
from unibus.server.store.sqlite.errors import CLOSED
from unibus.server.store.sqlite.plan import Place
from unibus.tasks import end_tasks

BEAT_EVERY = 1.0
_AGAIN = 0.1  # after a failed heartbeat
_DIAL_AGAIN = (0.1, 0.1, 0.1, 0.2, 0.2, 0.5, 0.5, 1.0)
_SETTLED = 10.0  # after following for this long, a repeated error is logged again
_ASK_AFTER = 0.05  # how long to wait for an acknowledged write on the feed before fetching it
_GIVE_UP = 30.0  # reconnect after this long without a quorum, in case the bucket was deleted
_CATCHING_UP = "it is fetching missed records"
_NO_SERVER = "its nats-server is unreachable"

Dial = Callable[[], Awaitable[Client]]


class KvNode:
    """Runs the connection loop in a background task from construction until `close`."""

    def __init__(
        self,
        replica: Replica,
        path: Path,
        dial: Dial,
        *,
        bucket: str,
        node: str,
        replicas: int,
        log: FilteringBoundLogger,
        monotonic: Callable[[], float],
        lease: float,
        beat: Callable[[], bytes],
    ) -> None:
        self.replica = replica
        self.progress = Progress(lease)
        self.nodes: dict[str, NodeBeat] = {}
        self.clock = HeardClock()
        self.heard: Callable[[Sequence[Applied]], None] = lambda _: None
        """Called with entries once they are in the replica."""
        self._path = path
        self._dial = dial
        self._name = bucket
        self._key = node_key(node)
        self._replicas = replicas
        self._log = log
        self._now = monotonic
        self._beat = beat
        self._bucket: RecordBucket | None = None
        self._follower: Follower | None = None
        self._trouble: StorageUnavailableError = _behind("it has just started")
        self._proving = asyncio.Lock()
        self._closing = False
        self._task = asyncio.create_task(self._run(), name="kv node")

    @property
    def bucket(self) -> RecordBucket:
        """The bucket on the current connection.

        Raises:
            StorageUnavailableError: There is no connection.
        """
        if self._bucket is None:
            raise _again(self._trouble)
        return self._bucket

    def refusal(self) -> StorageUnavailableError | None:
        """Return the error that reads should raise, or None if the replica is current."""
        return None if self.progress.current(self._now()) else _again(self._trouble)

    def began(self) -> float:
        """Return the lease clock's time, for `ReplicaProgress.record_ack`."""
        return self._now()

    async def prove(self) -> int:
        """Publish a heartbeat and return its sequence. The lease is renewed once the replica applies it.

        Raises:
            StreamReplacedError: The stream's sequence went backwards.
        """
        began, before = self._now(), self.progress.applied
        sequence = await self.bucket.put(self._key, self._beat())
        if sequence <= before:
            raise Replaced(REPLACED)
        self.progress.acknowledged(sequence, began)
        return sequence

    async def sync(self) -> None:
        """Wait until the replica has applied a write that started after this call."""
        asked = self._now()
        async with self._proving:  # queued callers share the next heartbeat
            if not self.progress.proven_since(asked):
                await self.reach(await self.prove())

    async def reach(self, sequence: int) -> None:
        """Wait until the replica has applied `sequence`."""
        if self.progress.applied >= sequence:
            return
        reached = asyncio.ensure_future(self.progress.reach(sequence))
        try:
            await asyncio.wait([reached], timeout=_ASK_AFTER)
            if not reached.done() and self._follower is not None:
                self._follower.want(sequence)
            await reached
        finally:
            reached.cancel()

    async def close(self) -> None:
        """Close the connection and the replica."""
        self._closing = True
        await end_tasks(self._task, again=2 * nats_compat.CLOSE_WITHIN)
        self._trouble = StorageUnavailableError(CLOSED)
        self.progress.void()
        await self.replica.close()

    async def _run(self) -> None:
        tries, named = 0, ""
        while not self._closing:  # nats-py swallows cancellations while it closes
            began = self._now()
            try:
                client = await self._dial()
                try:
                    await self._live(client)
                finally:
                    if self._follower is not None:
                        tries = 0
                        named = named if self._now() - began < _SETTLED else ""
                    self._bucket = self._follower = None
                    self._trouble = _behind(_NO_SERVER)  # until the reason is known
                    await nats_compat.close(client)
            except Replaced as error:
                self._void(error.message)
                self._log.warning("resynchronizing with the cluster", reason=error.message)
            except StorageUnavailableError as error:
                self._trouble = error if isinstance(error, NoQuorumError) else _behind(error.message)
                if error.message != named:  # a lost quorum or a full disk can repeat for hours
                    self._log.warning("cannot replicate records from the cluster", reason=error.message)
                named = error.message
            except (nats.errors.Error, OSError) as error:
                self._trouble = _behind(_NO_SERVER)
                self._log.warning("record store cannot reach nats-server", reason=str(error))
            except Exception:  # noqa: BLE001 - the node must recover from any error
                self._trouble = _behind("replication failed unexpectedly (see the node's log)")
                self._log.exception("record replication failed")
            await asyncio.sleep(_DIAL_AGAIN[min(tries, len(_DIAL_AGAIN) - 1)])
            tries += 1

    async def _live(self, client: Client) -> None:
        bucket = RecordBucket(client, self._name, self._now)
        stream = await bucket.ensure(self._replicas)
        # A write needs a quorum, which ensures that the following reads do not go to a deposed leader.
        try:
            await bucket.put(self._key, self._beat())
        except TimeoutError as error:
            raise NoQuorumError(NO_QUORUM) from error
        await self._fit(bucket, stream)
        follower = Follower(bucket, self.replica, self.progress, stream, self.nodes, self.clock, self.heard, self._log)
        listening = await bucket.listen(follower.told)
        await follower.look()
        self._bucket, self._follower = bucket, follower
        self._trouble = _behind(_CATCHING_UP)
        tasks = [
            asyncio.create_task(listening(), name="kv feed"),
            asyncio.create_task(follower.run(), name="kv follower"),
            asyncio.create_task(self._give_signs(), name="kv heartbeat"),
        ]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
            raise nats.errors.ConnectionClosedError
        finally:
            await end_tasks(*tasks)

    async def _fit(self, bucket: RecordBucket, stream: str) -> None:
        """Resume from the checkpoint, or rebuild the replica if the stream no longer contains it."""
        place = await self.replica.place()
        if place.sequence:
            found = await bucket.stored(place.sequence) if place.stream == stream else None
            if found is None or digest(found) != place.digest:
                self._void("the cluster is missing records that this node has applied")
                self.replica, kept = await replace_replica(self.replica, self._path)
                self._log.error(
                    "the cluster lost acknowledged records; rebuilding the local replica and keeping the old file",
                    old_replica=str(kept),
                    same_bucket=place.stream == stream,
                    sequence=place.sequence,
                )
                place = Place(stream, 0, b"")
        self.progress.restart(place.sequence)

    async def _give_signs(self) -> None:
        failing_since: float | None = None
        while True:
            pause = BEAT_EVERY
            try:
                sequence = await self.prove()
                self._trouble, failing_since = _behind(_CATCHING_UP), None
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(BEAT_EVERY):
                        await self.reach(sequence)
            except Replaced:
                raise
            except (StorageUnavailableError, TimeoutError) as error:
                self._trouble = error if isinstance(error, StorageUnavailableError) else NoQuorumError(NO_QUORUM)
                failing_since = self._now() if failing_since is None else failing_since
                if self._now() - failing_since > _GIVE_UP:
                    raise _again(self._trouble) from error
                pause = _AGAIN
            await asyncio.sleep(pause)

    def _void(self, why: str) -> None:
        self.progress.void()
        self._trouble = _behind(why)


def _again(trouble: StorageUnavailableError) -> StorageUnavailableError:
    # Re-raising one instance would accumulate tracebacks.
    return type(trouble)(trouble.message)


def _behind(why: str) -> StorageUnavailableError:
    return StorageUnavailableError(
        f"this node has not caught up with the cluster yet: {why}; try again or use another node"
    )
