"""Detects message loss by comparing the stream with a checkpoint file.

nats-server treats a damaged store as a shorter one: it skips what it cannot read, reuses the lost sequence numbers and
reports no problem. A loss never stops the bus. It is reported until an operator restores a backup or removes the file.
Unless the stream is replicated, a loss also adds a discontinuity to the frame numbering, so that saved positions stay
valid. Either way, the stream's configuration keeps how far the loss reached, also once the loss is no longer reported.
"""

import asyncio
import contextlib
import dataclasses
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

from pydantic import BaseModel, ConfigDict, ValidationError
from structlog.typing import FilteringBoundLogger

from unibus._errors import BrokerUnavailableError
from unibus._util.files import overwrite_padded, replace
from unibus.model.numbering import CONTINUOUS
from unibus.model.subjects import STREAM
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.jsz import fetch_jsz
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

CHECKPOINT_FILE = "messages-checkpoint"
"""The file's name in the data directory."""
_LOST = "acknowledged messages are lost"
_TRUNCATED = "the message store was truncated while in use"
LATE_PURGE_SECONDS = 60.0
"""How long a purge that timed out or was cancelled may still take effect."""
MIN_SAVE_INTERVAL = 0.25
"""Seconds between updates of the file while frames are being stored."""


class UnrepairedDamage(BaseModel, frozen=True):
    """How many stored frames no replica can deliver, and the stream's last frame number when a scrub found that."""

    frames: int
    until: int


class StreamCheckpoint(BaseModel):
    """The stream's last known state.

    Attributes:
        last: The last sequence.
        messages: The number of frames; None if unknown, such as while frames were being deleted on purpose.
        lost: A description of a known loss.
        lost_until: A frame number after which nothing is missing; None if unknown.
        suspect: Keeps `LossDetector.replica_suspect` across restarts.
        damaged: Keeps `LossDetector.replica_damaged` across restarts.
        unrepaired: The damage that the latest scrub found, unless another replica may have those frames.
    """

    model_config = ConfigDict(extra="allow", strict=True, frozen=True)

    last: int = 0
    messages: int | None = None
    lost: str | None = None
    lost_until: int | None = None
    suspect: bool = False
    damaged: bool = False
    unrepaired: UnrepairedDamage | None = None


def next_checkpoint(checkpoint: StreamCheckpoint, state: StreamState) -> StreamCheckpoint:
    """Return the checkpoint for the stream's current state, recording any loss since the previous one."""
    return StreamCheckpoint(
        last=state.last, messages=state.messages, lost=_describe_loss(checkpoint, state) or checkpoint.lost
    )


def _describe_loss(checkpoint: StreamCheckpoint, state: StreamState) -> str | None:
    if state.last < checkpoint.last:
        return f"{_LOST}: the store ends at sequence {state.last}, expected at least {checkpoint.last}"
    # A stream that was never used may have been replaced by an imported one, whose sequences have gaps.
    added = state.last - checkpoint.last if checkpoint.last else 0
    if checkpoint.messages is not None and state.messages < checkpoint.messages + added:
        return f"{_LOST}: the store has {state.messages} frames, expected {checkpoint.messages + added}"
    return None


def _describe_uncounted_damage(checkpoint: StreamCheckpoint) -> str | None:
    """A crash discards the frames behind a damaged one. Without a count, nothing else would show that."""
    if checkpoint.suspect and checkpoint.messages is None:
        return f"{_LOST}: the store was damaged, and the node stopped while it could not count the frames"
    return None


def describe_unreadable(before: StreamState, current: StreamState, restored: StreamState) -> str | None:
    """Describe the frames that a snapshot lacks, if any. nats-server silently omits those with a bad checksum.

    Args:
        before: The stream when the snapshot began.
        current: The stream after the snapshot. Frames that retention deleted in between do not count.
        restored: The result of restoring the snapshot.
    """
    expected = min(before.messages, current.messages - (current.last - before.last))
    if restored.messages >= expected:
        return None
    return f"{expected - restored.messages} of {expected} stored frames cannot be read"


class LossDetector:
    """Maintains the checkpoint of one data directory across nats-server restarts."""

    def __init__(
        self, data_dir: Path, log: FilteringBoundLogger, *, clustered: bool = False, superseded: bool = False
    ) -> None:
        # The data directory has messages, but an external nats-server is now used. Its empty stream counts as a
        # restore.
        self._superseded = superseded
        self._clustered = clustered  # other nodes purge without notice, so fewer messages do not prove a loss
        self._path = data_dir / CHECKPOINT_FILE
        self._log = log
        self._checkpoint = StreamCheckpoint()
        self._lock = asyncio.Lock()
        self._numbering = CONTINUOUS
        self._uncounted_until = 0.0
        self._outdated = asyncio.Event()
        self._last_acknowledged = 0
        self._is_writing_batch = False
        self._truncated_at: int | None = None
        """The last surviving sequence, if the running nats-server has lost the end of the stream."""
        self.replica_suspect = False
        """Whether this node's replica may have lost frames. `HistoryGate` clears the flag after a comparison."""
        self.replica_damaged = False
        """Whether a scrub has found a loss in this node's replica, and no later scrub has found the replica intact."""
        self._unrepaired: UnrepairedDamage | None = None
        self._deleted_at_start = 0

    @property
    def last_sequence(self) -> int:
        """A sequence that is known to have been used."""
        return self._checkpoint.last

    @property
    def is_locked(self) -> bool:
        """Whether a purge or an update is in progress."""
        return self._lock.locked()

    def acknowledge(self, first: int, last: int, must_exceed: int) -> int | None:
        """Record that JetStream has stored a frame or a batch of frames.

        Args:
            first: The first frame's sequence.
            last: The last frame's sequence.
            must_exceed: `last_sequence` from before the frames were published, or 0 for a duplicate.

        Returns:
            The first frame's number, or None if sequences are being reused and the sender has to retry.
        """
        self._outdated.set()
        self._last_acknowledged = max(self._last_acknowledged, last)
        self._check_truncation(first - 1, must_exceed)
        return self._numbering.number(first) if self._truncated_at is None else None

    @contextlib.contextmanager
    def writing_batch(self) -> Iterator[None]:
        """Wrap the write of a batch, whose frames nats-server counts before it has synced them.

        If the checkpoint included those frames, a power cut would be reported as a loss of acknowledged messages.
        """
        self._is_writing_batch = True
        try:
            yield
        finally:
            self._is_writing_batch = False

    def _exclude_unsynced(self, state: StreamState) -> StreamState:
        if not self._is_writing_batch:
            return state
        unsynced = max(0, state.last - max(self._last_acknowledged, self._checkpoint.last))
        return dataclasses.replace(state, last=state.last - unsynced, messages=state.messages - unsynced)

    def _check_truncation(self, last: int, expected: int) -> None:
        if last < expected and not self._clustered and self._truncated_at is None:
            self._truncated_at = last

    async def follow(self, conns: SystemConnections) -> None:
        """Update the file soon after each acknowledgement, until cancelled.

        Raises:
            BrokerUnavailableError: The stream was truncated. A nats-server restart closes all consumers and runs
                `check_at_start`.
        """
        while self._truncated_at is None:
            await self._outdated.wait()
            self._outdated.clear()
            with contextlib.suppress(BrokerUnavailableError):  # the regular health check handles this
                await self.update(conns)
            await asyncio.sleep(MIN_SAVE_INTERVAL)
        raise BrokerUnavailableError(_TRUNCATED)

    @property
    def loss(self) -> str | None:
        """A description of the loss and its remedy, or None if no loss is known."""
        if self._checkpoint.lost is None:
            return None
        return f"{self._checkpoint.lost}: restore a backup, or remove {self._path} to continue without them"

    @property
    def lost_until(self) -> int | None:
        """A frame number after which nothing is missing, or None if no loss or unrepaired damage is known."""
        ends = [self._checkpoint.lost_until, self._unrepaired.until if self._unrepaired else None]
        return max((end for end in ends if end is not None), default=None)

    async def record_unrepaired(self, conns: SystemConnections, frames: int) -> None:
        """Record how many frames a scrub has found that no replica can deliver.

        Finding known damage again does not extend the loss to the frames that were stored meanwhile.

        Raises:
            BrokerUnavailableError: The stream cannot be read.
        """
        if not frames:
            self._unrepaired = None
        elif self._unrepaired is not None and frames <= self._unrepaired.frames:
            self._unrepaired = UnrepairedDamage(frames=frames, until=self._unrepaired.until)
        else:
            state = await rooms_stream.fetch_state(conns)
            self._unrepaired = UnrepairedDamage(frames=frames, until=state.numbering.end(state.last))
        self._outdated.set()

    async def check_replica(self, conns: SystemConnections, server_name: str) -> None:
        """Set `replica_suspect` if this node's replica, on `server_name`, has less than the checkpoint recorded.

        Call this after each nats-server start, before the cluster can purge. A smaller replica does not prove a loss:
        the replica may have lagged, or been purged, just before it stopped.
        """
        try:
            checkpoint = await asyncio.to_thread(read_checkpoint, self._path)
            self.replica_damaged |= checkpoint.damaged
            self._unrepaired = checkpoint.unrepaired
            replica = (await fetch_jsz(conns, server_name)).replicas.get(STREAM)
        except BrokerUnavailableError:
            self.replica_suspect = True
            return
        messages = replica.messages if replica else 0
        last = replica.last_seq if replica else 0
        self._deleted_at_start = last - messages
        if checkpoint.suspect or _describe_loss(checkpoint, StreamState(messages, bytes=0, first=1, last=last)):
            self.replica_suspect = True

    async def check_loaded_replica(self, conns: SystemConnections, server_name: str) -> None:
        """Set `replica_suspect` if this node's replica has lost frames since `check_replica`, or has purged some.

        nats-server counts a cut block as whole until it loads that block, so `check_replica` cannot see such damage.
        """
        replica = (await fetch_jsz(conns, server_name)).replicas.get(STREAM)
        if replica is None or replica.deleted > self._deleted_at_start:
            self.replica_suspect = True

    async def check_at_start(self, conns: SystemConnections, *, replicated: bool = False) -> None:
        """Compare the stream with the checkpoint. Call this once after each nats-server start.

        A loss makes the frame numbers skip ahead, unless `replicated` is set: another replica may have the frames.

        Raises:
            BrokerUnavailableError: The stream or the file cannot be read.
        """
        async with self._lock:
            self._checkpoint = await asyncio.to_thread(read_checkpoint, self._path)
            before = self._checkpoint.model_copy(update={"messages": None}) if self._clustered else self._checkpoint
            state = await rooms_stream.fetch_state(conns)
            checkpoint = next_checkpoint(before, state)
            self._numbering = state.numbering
            last_intact = state.last
            new_loss = _describe_loss(before, state)
            if not self._clustered:
                self.replica_suspect = before.suspect
                self._unrepaired = before.unrepaired
                new_loss = new_loss or _describe_uncounted_damage(before)
            if self._truncated_at is not None:
                last_intact = min(last_intact, self._truncated_at)
                new_loss = f"{_LOST}: {_TRUNCATED}"
            checkpoint = checkpoint.model_copy(update={"lost": new_loss or checkpoint.lost})
            starts_over = self._superseded and state.numbering.end(state.last) == 0
            if (new_loss or starts_over) and not replicated:
                self._numbering = state.numbering.with_discontinuity(last_intact, time.time(), before.last)
                await rooms_stream.set_numbering(conns, self._numbering)
            self._truncated_at = None
            self._last_acknowledged = 0
            await self._save(checkpoint, last_intact)
            await self._store_last_loss(conns, state)
        if self.loss is not None:
            self._log.error("messages are lost", reason=self.loss)

    async def update(self, conns: SystemConnections) -> None:
        """Checkpoint the stream's current state. A known loss is cleared if the file was removed.

        Raises:
            BrokerUnavailableError: The stream cannot be read or was truncated.
        """
        async with self._lock:
            state = await rooms_stream.fetch_state(conns)
            self._numbering = state.numbering
            self._check_truncation(state.last, self._checkpoint.last)
            if self._truncated_at is not None:
                raise BrokerUnavailableError(_TRUNCATED)
            lost = self._checkpoint.lost if self._path.exists() else None
            before = (
                StreamCheckpoint(lost=lost) if self._clustered else self._checkpoint.model_copy(update={"lost": lost})
            )
            await self._save(next_checkpoint(before, self._exclude_unsynced(state)))
            await self._store_last_loss(conns, state)

    async def _store_last_loss(self, conns: SystemConnections, state: StreamState) -> None:
        """Keep the end of a loss in the stream, where every node finds it after an operator has accepted the loss."""
        if self.lost_until is None:
            return
        end = self._numbering.end(state.last)
        lost_until = min(self.lost_until, end)
        is_stored = lost_until <= max(state.last_loss, self._numbering.last_discontinuity)
        if not is_stored or state.last_loss > end:
            with contextlib.suppress(BrokerUnavailableError):  # the next update tries again
                await rooms_stream.set_last_loss(conns, lost_until)

    @contextlib.asynccontextmanager
    async def purging(self) -> AsyncIterator[None]:
        """Wrap an intentional deletion, so that it does not count as a loss."""
        async with self._lock:
            await self._save(self._checkpoint.model_copy(update={"messages": None}))
            try:
                yield
            except BaseException:
                self._uncounted_until = time.monotonic() + LATE_PURGE_SECONDS
                raise

    async def _save(self, checkpoint: StreamCheckpoint, loss_end: int | None = None) -> None:
        """Write the file. A new loss ends at the sequence `loss_end`, or else at the stream's end."""
        unknown_fields = self._checkpoint.model_extra or {}
        flags = {"suspect": self.replica_suspect, "damaged": self.replica_damaged, "unrepaired": self._unrepaired}
        lost_until = self._checkpoint.lost_until
        if checkpoint.lost != self._checkpoint.lost or lost_until is None:
            loss_end = checkpoint.last if loss_end is None else loss_end
            lost_until = self._numbering.end(loss_end) if checkpoint.lost else None
        checkpoint = checkpoint.model_copy(update={**unknown_fields, **flags, "lost_until": lost_until})
        if time.monotonic() < self._uncounted_until:
            checkpoint = checkpoint.model_copy(update={"messages": None})
        if checkpoint == self._checkpoint and self._path.exists():
            return
        # An operator accepts a loss by removing the file. Only a write in place cannot bring the file back.
        is_known_loss = checkpoint.lost is not None and checkpoint.lost == self._checkpoint.lost
        write = overwrite_padded if is_known_loss else replace
        self._checkpoint = checkpoint
        try:
            await asyncio.to_thread(write, self._path, checkpoint.model_dump_json().encode())
        except OSError as error:
            self._log.warning("cannot save the message checkpoint", reason=error.strerror)


def read_checkpoint(path: Path) -> StreamCheckpoint:
    """Read a checkpoint file. If the file is missing, return the checkpoint of an unused stream."""
    try:
        return StreamCheckpoint.model_validate_json(path.read_bytes())
    except FileNotFoundError:
        return StreamCheckpoint()
    except (OSError, ValidationError) as error:
        raise BrokerUnavailableError(
            f"{path} cannot be read: remove it, and check that no messages are missing"
        ) from error
