"""Maintains one node's connection to the record bucket.

The node follows the bucket and proves every second that its replica is current: by polling all nodes, or else by
writing its heartbeat (docs/explanation/design/storage.md). A replica that holds records which the cluster has lost
is kept, and never becomes current: one of those records could be a removal.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Protocol

import nats.errors
from nats.aio.client import Client
from structlog.typing import FilteringBoundLogger

from unibus._errors import NodeOutdatedError, NoQuorumError, StorageUnavailableError
from unibus._transport import nats_compat
from unibus._util.files import replace
from unibus._util.tasks import cancel_tasks, wait_first
from unibus.server.store.kv.bucket import NO_QUORUM, RecordBucket
from unibus.server.store.kv.entry import node_key, removed_key
from unibus.server.store.kv.follower import (
    REPLACED,
    AppliedEntry,
    BucketFollower,
    RecordsLostError,
    StreamReplacedError,
)
from unibus.server.store.kv.progress import ReplicaProgress
from unibus.server.store.kv.replica import SqliteReplica
from unibus.server.store.kv.roster import Roster
from unibus.server.store.sqlite.errors import CLOSED

HEARTBEAT_INTERVAL = 1.0
_POLL_TIMEOUT = 0.5
_WRITE_INTERVAL = 60.0  # bounds how old a dead node's heartbeat looks after a restart, and tests that writes work
_RETRY_INTERVAL = 0.1  # after a failed heartbeat
_RECONNECT_DELAYS = (0.1, 0.1, 0.1, 0.2, 0.2, 0.5, 0.5, 1.0)
_STABLE_SECONDS = 10.0  # after following for this long, a repeated error is logged again
_FEED_TIMEOUT = 0.05  # how long to wait for an acknowledged write on the feed before fetching it
_QUORUM_TIMEOUT = 30.0  # reconnect after this long without a quorum, in case the bucket was deleted
_CATCHING_UP = "it is fetching missed records"
_NATS_UNREACHABLE = "its nats-server is unreachable"
REPLICA_DAMAGED = "this node's replica of the records is damaged: use another node until it has been rebuilt"


class StorageNats(Protocol):
    """The nats-server through which a node reaches the bucket."""

    async def connect(self) -> Client:
        """Make one attempt to connect to the JetStream account. The client does not reconnect; the caller closes it.

        Raises:
            StorageUnavailableError: nats-server is down or rejects the login.
        """

    @property
    def durable(self) -> bool:
        """Whether nats-server is known to sync writes to disk before it acknowledges them."""

    @property
    def records_damaged(self) -> bool:
        """Whether nats-server's replica of the bucket was found damaged and is not repaired yet."""


class KvNode:
    """Runs the connection loop in a background task from construction until `close`."""

    def __init__(
        self,
        replica: SqliteReplica,
        nats_server: StorageNats,
        *,
        bucket: str,
        node: str,
        replicas: int,
        log: FilteringBoundLogger,
        clock: Callable[[], float],
        monotonic: Callable[[], float],
        lease: float,
        heartbeat: Callable[[], bytes],
        joined_file: Path,
    ) -> None:
        self.replica = replica
        self.progress = ReplicaProgress(lease)
        self.roster = Roster(clock, monotonic)
        self.on_applied: Callable[[Sequence[AppliedEntry]], None] = lambda _: None
        """Called with entries once they are in the replica."""
        self.nats_server = nats_server
        self._name = bucket
        self._key = node_key(node)
        self._mark_key = removed_key(node)
        self._joined_file = joined_file
        self._replicas = replicas
        self._log = log
        self._now = monotonic
        self._heartbeat = heartbeat
        self._needs_replay = False
        self._bucket: RecordBucket | None = None
        self._follower: BucketFollower | None = None
        self._error: StorageUnavailableError = _lag_error("it has just started")
        self._sync_lock = asyncio.Lock()
        self._write_due = asyncio.Event()
        self._written_at = -math.inf
        self._closing = False
        self._task = asyncio.create_task(self._run(), name="kv node")

    @property
    def bucket(self) -> RecordBucket:
        """The bucket on the current connection.

        Raises:
            StorageUnavailableError: There is no connection.
        """
        if self._bucket is None:
            raise _copy_error(self._error)
        return self._bucket

    def stale_error(self) -> StorageUnavailableError | None:
        """Return the error that reads should raise, or None if the replica is current."""
        if self._needs_replay or self.nats_server.records_damaged:
            return StorageUnavailableError(REPLICA_DAMAGED)
        return None if self.progress.is_current(self._now()) else _copy_error(self._error)

    @property
    def has_lost_records(self) -> bool:
        """Whether the cluster lacks records that the replica has applied."""
        return isinstance(self._error, RecordsLostError)

    def now(self) -> float:
        """Return the lease clock's time, for `ReplicaProgress.record_ack`."""
        return self._now()

    async def send_heartbeat(self) -> int:
        """Write this node's heartbeat and return its sequence. The lease is renewed once the replica applies it.

        Raises:
            StreamReplacedError: The stream's sequence went backwards.
        """
        started_at = self._now()
        before = self.progress.applied
        sequence = await self.bucket.put(self._key, self._heartbeat())
        if sequence <= before:
            raise StreamReplacedError(REPLACED)
        self._written_at = started_at
        self.progress.record_ack(sequence, started_at)
        return sequence

    async def sync(self) -> None:
        """Wait until the replica has everything that was acknowledged before this call."""
        requested_at = self._now()
        async with self._sync_lock:  # queued callers share the next heartbeat
            if not self.progress.renewed_since(requested_at):
                await self.wait_applied(await self.send_heartbeat())

    async def wait_applied(self, sequence: int) -> None:
        """Wait until the replica has applied `sequence`."""
        if self.progress.applied >= sequence:
            return
        waiter = asyncio.ensure_future(self.progress.wait_applied(sequence))
        try:
            await asyncio.wait([waiter], timeout=_FEED_TIMEOUT)
            if not waiter.done() and self._follower is not None:
                self._follower.request_fetch(sequence)
            await waiter
        finally:
            waiter.cancel()

    async def close(self) -> None:
        """Close the connection and the replica."""
        self._closing = True
        await cancel_tasks(self._task, retry_interval=2 * nats_compat.CLOSE_TIMEOUT)
        self._error = StorageUnavailableError(CLOSED)
        self.progress.invalidate()
        await self.replica.close()

    async def remove_heartbeat(self) -> None:
        """Remove this node's heartbeat. Call `close` first, so that the node writes no further heartbeat."""
        client = await self.nats_server.connect()
        try:
            await RecordBucket(client, self._name, self._now).delete(self._key)
        finally:
            await nats_compat.close(client)

    async def _run(self) -> None:
        attempts = 0
        last_logged = ""
        while not self._closing:  # nats-py swallows cancellations while it closes
            started_at = self._now()
            self._needs_replay |= self.nats_server.records_damaged
            try:
                client = await self.nats_server.connect()
                try:
                    await self._run_session(client)
                finally:
                    if self._follower is not None:
                        attempts = 0
                        last_logged = last_logged if self._now() - started_at < _STABLE_SECONDS else ""
                    self._bucket = self._follower = None
                    self._error = _lag_error(_NATS_UNREACHABLE)  # until the reason is known
                    await nats_compat.close(client)
            except NodeOutdatedError as error:  # final, but the daemon stays up: its nats-server counts for the quorum
                self._error = error
                self.progress.invalidate()
                self._log.error("cannot replicate records from the cluster", reason=error.message)
                return
            except StreamReplacedError as error:
                self._invalidate(error.message)
                self._log.warning("resynchronizing with the cluster", reason=error.message)
            except StorageUnavailableError as error:
                self._error = (
                    error if isinstance(error, NoQuorumError | RecordsLostError) else _lag_error(error.message)
                )
                if error.message != last_logged:  # a lost quorum or a full disk can repeat for hours
                    self._log.warning("cannot replicate records from the cluster", reason=error.message)
                last_logged = error.message
            except (nats.errors.Error, OSError) as error:
                self._error = _lag_error(_NATS_UNREACHABLE)
                self._log.warning("record store cannot reach nats-server", reason=str(error))
            except Exception:  # noqa: BLE001 - the node must recover from any error
                self._error = _lag_error("replication failed unexpectedly (see the node's log)")
                self._log.exception("record replication failed")
            await asyncio.sleep(_RECONNECT_DELAYS[min(attempts, len(_RECONNECT_DELAYS) - 1)])
            attempts += 1

    async def _run_session(self, client: Client) -> None:
        self.roster.pause_links()
        bucket = RecordBucket(client, self._name, self._now)
        stream = await bucket.ensure(self._replicas)
        # A write needs a quorum, which ensures that the following reads do not go to a deposed leader.
        try:
            await self._join(bucket)
            registered_at = await bucket.put(self._key, self._heartbeat())
        except TimeoutError as error:
            raise NoQuorumError(NO_QUORUM) from error
        follower = BucketFollower(bucket, self.replica, self.progress, stream, self.roster, self.on_applied, self._log)
        # If nats-server's replica was damaged, this node may have missed records anywhere before its checkpoint.
        replay = self._needs_replay and not self.nats_server.records_damaged
        await follower.resume(registered_at if replay else 0)
        wait_feed = await bucket.subscribe(follower.on_message)
        await follower.load_roster(registered_at)

        def answer(key: str, heartbeat: bytes) -> bytes:
            self.roster.refresh(key, heartbeat, direct=True)
            # A replica that is catching up may lack writes that this node acknowledged before it reconnected.
            return _position(stream, max(self.progress.applied, registered_at))

        await bucket.answer_polls(self._key, answer)
        self._write_due.set()
        self._bucket = bucket
        self._follower = follower
        self._error = _lag_error(_CATCHING_UP)
        await wait_first(
            asyncio.create_task(wait_feed(), name="kv feed"),
            asyncio.create_task(follower.run(), name="kv follower"),
            asyncio.create_task(self._heartbeat_loop(), name="kv heartbeat"),
            asyncio.create_task(self._poll_loop(bucket, stream, replaying=replay), name="kv poll"),
        )
        raise nats.errors.ConnectionClosedError

    async def _join(self, bucket: RecordBucket) -> None:
        """Let a new node take over the name of a removed node, and record that this node is not new any more.

        The record is a synced file, because a power cut or a rebuild can leave the replica of an old node empty.
        """
        if await asyncio.to_thread(self._joined_file.exists):
            return
        is_new = not (await self.replica.checkpoint()).sequence
        if is_new and await bucket.next_from_leader(0, self._mark_key) is not None:
            await bucket.delete(self._mark_key)
        with contextlib.suppress(OSError):  # the disk may be full; the next session tries again
            await asyncio.to_thread(replace, self._joined_file, b"")

    async def _poll_loop(self, bucket: RecordBucket, stream: str, *, replaying: bool) -> None:
        while True:
            if self.nats_server.records_damaged:
                self._needs_replay = True
                replaying = False
            elif replaying:
                replaying = self._needs_replay = not self.progress.is_current(self._now())
            elif self._needs_replay:
                raise StreamReplacedError("this node's replica of the records was rebuilt")
            started_at = self._now()
            is_current = await self._poll(bucket, stream)
            if not is_current or bucket.paused or started_at - self._written_at > _WRITE_INTERVAL:
                self._write_due.set()
            elif not self._write_due.is_set():  # a node whose writes fail must not look healthy
                self.progress.renew(started_at)
            await asyncio.sleep(started_at + HEARTBEAT_INTERVAL - self._now())

    async def _poll(self, bucket: RecordBucket, stream: str) -> bool:
        """Poll every node, and return whether all nodes and the stream leader are at the local replica's sequence."""
        keys = [node_key(name) for name in self.roster.heartbeats()]
        heartbeat = self._heartbeat()
        applied = self.progress.applied
        requests = [bucket.next_from_leader(applied, ">"), *(bucket.poll(key, self._key, heartbeat) for key in keys)]
        try:
            async with asyncio.timeout(_POLL_TIMEOUT):
                newer, *positions = await asyncio.gather(*requests, return_exceptions=True)
        except TimeoutError:
            return False
        is_complete = self._key in keys and len(keys) >= self._replicas
        return is_complete and newer is None and all(position == _position(stream, applied) for position in positions)

    async def _heartbeat_loop(self) -> None:
        failing_since: float | None = None
        while True:
            await self._write_due.wait()
            try:
                sequence = await self.send_heartbeat()
                self._write_due.clear()
                self._error = _lag_error(_CATCHING_UP)
                failing_since = None
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(HEARTBEAT_INTERVAL):
                        await self.wait_applied(sequence)
            except StreamReplacedError:
                raise
            except (StorageUnavailableError, TimeoutError) as error:
                self._error = error if isinstance(error, StorageUnavailableError) else NoQuorumError(NO_QUORUM)
                failing_since = self._now() if failing_since is None else failing_since
                if self._now() - failing_since > _QUORUM_TIMEOUT:
                    raise _copy_error(self._error) from error
                await asyncio.sleep(_RETRY_INTERVAL)

    def _invalidate(self, reason: str) -> None:
        self.progress.invalidate()
        self._error = _lag_error(reason)


def _position(stream: str, sequence: int) -> bytes:
    return f"{stream} {sequence}".encode()


def _copy_error(error: StorageUnavailableError) -> StorageUnavailableError:
    # Re-raising one instance would accumulate tracebacks.
    return type(error)(error.message)


def _lag_error(reason: str) -> StorageUnavailableError:
    return StorageUnavailableError(
        f"this node has not caught up with the cluster yet: {reason}; try again or use another node"
    )
