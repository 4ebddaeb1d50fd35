"""Migrates a stopped single-node bus into a cluster.

The steps are manifest, records (which the target verifies first), blobs, messages, and a commit after which the cluster
serves the bus. Completed steps are skipped, so an interrupted migration can resume. The source is marked before
anything is uploaded, so that two installations never serve the same bus.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Coroutine, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from unibus.client._admin.migration_api import MoveTarget
from unibus.errors import ConstraintError, RateLimitedError, UnibusError, UnreachableError, VerificationError
from unibus.model.backup import StoredBlob
from unibus.model.blobs import MAX_PART
from unibus.model.migration import Totals
from unibus.tasks import end_tasks, for_each

AT_ONCE = 4
TRIES = 2
SERVED_WITHIN = 30.0
"""Seconds to wait for the target to start serving the imported bus."""
_LOOK = 0.25
Progress = Callable[[str, int, int | None], object]
"""Called with the current stage, the units done, and the total if it is known."""


class Source(Protocol):
    """The bus to migrate. Implemented in `unibus.server.backup.migration_source`."""

    @property
    def bus(self) -> str:
        """The bus id."""

    @property
    def manifest(self) -> Path:
        """The snapshot's manifest file."""

    @property
    def records(self) -> Path:
        """The snapshot's records file."""

    @property
    def messages(self) -> Path:
        """The snapshot's messages file."""

    @property
    def digest(self) -> str:
        """A digest of the snapshot, used to detect changes between attempts."""

    async def copy(self, progress: Progress) -> Totals:
        """Take a snapshot, verify it, and return its totals."""

    def blobs(self) -> Sequence[StoredBlob]:
        """Return all blobs in the snapshot."""

    def read(self, blob: StoredBlob, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """Stream a byte range of a blob."""

    def note(self, to: str, *, done: bool) -> None:
        """Write the migration marker, which prevents a daemon from serving the source."""

    def forget(self) -> None:
        """Remove the migration marker after an attempt that uploaded nothing."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """How much was migrated (or would be, in a dry run), and whether an earlier attempt was resumed."""

    totals: Totals
    resumed: bool


async def move(source: Source, target: MoveTarget, progress: Progress, *, dry_run: bool = False) -> Outcome | None:
    """Migrate a bus into a cluster.

    Args:
        source: The stopped bus.
        target: The cluster node that imports it.
        progress: Progress callback.
        dry_run: Run all checks, but change nothing.

    Returns:
        The result, or None if the target already serves this bus.

    Raises:
        ConstraintError: The target has another bus, or the source changed since an earlier attempt.
        BootstrapTokenError: The target rejected the token.
        BackupInvalidError: The source failed verification.
    """
    to = str(target.url).rstrip("/")
    served = await target.bus()
    if served == source.bus:
        if not dry_run:
            source.note(to, done=True)
        return None
    if served is not None:
        raise ConstraintError(f"{to} already serves another bus ({served}); migrate to an empty cluster")
    view = await target.look()
    resumed = view.stage == "begun"
    if resumed and view.bus != source.bus:
        raise ConstraintError(f"bus {view.bus} is being migrated to {to}; finish that migration first")
    totals = await source.copy(progress)
    if resumed and view.source != source.digest:
        raise ConstraintError(
            "the source changed since the migration started; wipe the cluster's data directories and start again"
        )
    if dry_run:
        return Outcome(totals, resumed)
    source.note(to, done=False)
    try:
        view = await target.send("manifest", source.manifest, lambda _: None)
        await _send(target, "records", source.records, progress)
    except UnibusError:
        await _forget_if_nothing_came(source, target)
        raise
    await _send_blobs(source, target, progress)
    if not view.messages:
        await _send(target, "messages", source.messages, progress)
    await _with_progress(target, target.finish(), progress)
    await _until_served(source, target)
    source.note(to, done=True)
    return Outcome(totals, resumed)


async def _forget_if_nothing_came(source: Source, target: MoveTarget) -> None:
    try:
        if (await target.look()).stage == "none":
            source.forget()
    except UnibusError:
        return  # the target's state is unknown, so keep the marker


async def _send(target: MoveTarget, what: str, path: Path, progress: Progress) -> None:
    size = (await asyncio.to_thread(path.stat)).st_size
    sending = target.send(what, path, lambda done: progress(f"sending {what}", done, size))
    await _with_progress(target, sending, progress)


async def _with_progress(target: MoveTarget, work: Coroutine[Any, Any, object], progress: Progress) -> None:
    """Run `operation` while polling the target for progress."""
    task = asyncio.create_task(work, name="migration")
    try:
        while not (await asyncio.wait([task], timeout=_LOOK))[0]:
            with contextlib.suppress(UnibusError):  # the operation itself reports failures
                view = await target.look()
                if view.activity:
                    progress(view.activity, view.done, view.total or None)
        await task
    finally:
        await end_tasks(task)


async def _send_blobs(source: Source, target: MoveTarget, progress: Progress) -> None:
    blobs = source.blobs()
    size, done = sum(blob.size for blob in blobs), 0

    def sent(count: int) -> None:
        nonlocal done
        done += count
        progress("sending blobs", done, size)

    await for_each(lambda blob: _send_blob(source, target, blob, sent), blobs, AT_ONCE)


async def _send_blob(source: Source, target: MoveTarget, blob: StoredBlob, sent: Callable[[int], None]) -> None:
    counted, tries = 0, 0
    while True:
        try:
            view = await target.uploaded(blob.room, blob.id)
            while not view.stored:
                start = view.offset
                async with aclosing(source.read(blob, start, min(blob.size, start + MAX_PART))) as blocks:
                    view = await target.upload(blob.room, blob.id, start, blocks)
                if view.offset <= start and not view.stored:
                    raise VerificationError(f"the upload of blob {blob.id} makes no progress")
                sent(view.offset - counted)
                counted = view.offset
        except RateLimitedError as error:
            await asyncio.sleep(float(str(error.extra.get("retry_after", 1))))
        except UnreachableError:  # a rate limit in the middle of an upload can look like a closed connection
            tries += 1
            if tries > TRIES:
                raise
            await asyncio.sleep(1)
        else:
            sent(view.offset - counted)
            return


async def _until_served(source: Source, target: MoveTarget) -> None:
    try:
        async with asyncio.timeout(SERVED_WITHIN):
            while await target.bus() != source.bus:  # noqa: ASYNC110 - polls a remote node
                await asyncio.sleep(_LOOK)
    except TimeoutError as error:
        raise UnreachableError(
            "the migration finished, but the target does not serve the bus yet; run `unibus health` there"
        ) from error
