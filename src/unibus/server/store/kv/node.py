"""One node's connection to the cluster's bucket, kept up for as long as the store is open.

It follows the bucket, publishes a sign of life every second, and knows at any moment whether the replica is current.
Must never claim that without a proof, nor silently drop a replica that holds what the cluster has lost.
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
_AGAIN = 0.1  # seconds until the next sign of life is tried after one failed
_DIAL_AGAIN = (0.1, 0.1, 0.1, 0.2, 0.2, 0.5, 0.5, 1.0)
_SETTLED = 10.0  # seconds for which a node followed, if what stops it then is worth a line although it was named before
_ASK_AFTER = 0.05  # seconds until what was acknowledged is asked for if it is not told
_GIVE_UP = 30.0  # seconds without quorum after which all is looked at anew: the bucket may be gone
_CATCHING_UP = "it reads what it missed"
_NO_SERVER = "its nats-server does not answer"

Dial = Callable[[], Awaitable[Client]]


class KvNode:
    """Starts to work when it is made, which takes a running event loop; `close` ends it."""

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
        """The bucket, over the connection of this moment. Raises StorageUnavailableError without one."""
        if self._bucket is None:
            raise _again(self._trouble)
        return self._bucket

    def refusal(self) -> StorageUnavailableError | None:
        """Why nothing may be read here now, as an error to raise; None while the replica is current."""
        return None if self.progress.current(self._now()) else _again(self._trouble)

    def began(self) -> float:
        """The time to hand to `Progress.acknowledged` for a write that begins now."""
        return self._now()

    async def prove(self) -> int:
        """Publish a sign of life; its sequence. Once the replica has reached that, this node is proven current.

        Raises Replaced, and as `RecordBucket.put`.
        """
        began, before = self._now(), self.progress.applied
        sequence = await self.bucket.put(self._key, self._beat())
        if sequence <= before:
            raise Replaced(REPLACED)
        self.progress.acknowledged(sequence, began)
        return sequence

    async def sync(self) -> None:
        """Return once there is a proof that began after this call. Raises TimeoutError, and as `RecordBucket.put`."""
        asked = self._now()
        async with self._proving:  # those that wait for one proof share the next
            if not self.progress.proven_since(asked):
                await self.reach(await self.prove())

    async def reach(self, sequence: int) -> None:
        """Return once the replica has what was acknowledged with this sequence."""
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
        """Let go of the connection and the replica."""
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
                self._log.warning("this node looks at the cluster anew", reason=error.message)
            except StorageUnavailableError as error:
                self._trouble = error if isinstance(error, NoQuorumError) else _behind(error.message)
                if error.message != named:  # without a quorum, or room on the disk, it is the same for hours
                    self._log.warning("this node does not follow the cluster now", reason=error.message)
                named = error.message
            except (nats.errors.Error, OSError) as error:
                self._trouble = _behind(_NO_SERVER)
                self._log.warning("this node does not reach its nats-server now", reason=str(error))
            except Exception:  # noqa: BLE001 - whatever it was, the node has to come back
                self._trouble = _behind("it has met an error that its log tells of")
                self._log.exception("following the cluster broke")
            await asyncio.sleep(_DIAL_AGAIN[min(tries, len(_DIAL_AGAIN) - 1)])
            tries += 1

    async def _live(self, client: Client) -> None:
        bucket = RecordBucket(client, self._name, self._now)
        stream = await bucket.ensure(self._replicas)
        # Acknowledged by a majority, so what is asked next is not asked of a leader that was deposed.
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
            asyncio.create_task(self._give_signs(), name="kv signs of life"),
        ]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
            raise nats.errors.ConnectionClosedError
        finally:
            await end_tasks(*tasks)

    async def _fit(self, bucket: RecordBucket, stream: str) -> None:
        """Continue where the replica is, or with a new one if the stream lacks what the replica read from it."""
        place = await self.replica.place()
        if place.sequence:
            found = await bucket.stored(place.sequence) if place.stream == stream else None
            if found is None or digest(found) != place.digest:
                self._void("the cluster does not hold what this node has seen of it")
                self.replica, kept = await replace_replica(self.replica, self._path)
                self._log.error(
                    "the cluster lost acknowledged records; this node's copy is built anew and the old one kept",
                    kept=str(kept),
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
    # One that was raised before would drag along where that was.
    return type(trouble)(trouble.message)


def _behind(why: str) -> StorageUnavailableError:
    return StorageUnavailableError(
        f"this node has not caught up with the cluster yet: {why}; try again or ask another node"
    )
