"""The target side of a migration: receive, verify and import a bus into an empty cluster.

The manifest and records arrive first and are verified like a backup. The migration log then records the start, which
stops all nodes from serving, and the bus's first record is stored, so only one concurrent migration or bus creation can
win. Blobs, messages and the remaining records follow, skipping what already exists. After a final comparison, another
log entry completes the migration. An existing bus is never modified.
"""

import asyncio
import hashlib
import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from unibus.crypto.encoding import b64u, unb64u
from unibus.crypto.httpsig import WINDOW
from unibus.errors import BackupInvalidError, ConstraintError, InvalidInputError, StorageUnavailableError, is_disk_full
from unibus.model.backup import MANIFEST, Messages, Records
from unibus.model.migration import MoveView
from unibus.model.records import DIRECTORY
from unibus.server.backup.archive import Manifest
from unibus.server.backup.migration_plan import Plan, place_of, read_plan
from unibus.server.backup.record_import import compare, copy_records
from unibus.server.backup.verify import verify
from unibus.server.services.audit import NOBODY, Audit
from unibus.server.services.interfaces import MessagesPlace
from unibus.server.services.membership import check_bootstrap
from unibus.server.services.migration_log import Move, last_move, note_move
from unibus.server.services.state_cache import StateCache
from unibus.server.store.blobs.interface import BlobStore, Held, Upload
from unibus.server.store.interface import Append, PositionTaken, Store
from unibus.server.store.sqlite.snapshot import read_snapshot

_ANEW = "resume the original migration, or restart the cluster with empty data directories"


class Moving:
    """Imports one bus in idempotent steps, each of which requires the bootstrap token.

    `bootstrap` returns that token, or None once a bus exists. `shared` is true for the KV store, the only valid target.
    Every method can raise the errors of `check`.
    """

    def __init__(
        self,
        *,
        books: StateCache,
        store: Store,
        blobs: BlobStore,
        messages: MessagesPlace,
        audit: Audit,
        bootstrap: Callable[[], str | None],
        clock: Callable[[], float],
        work: Path,
        shared: bool,
    ) -> None:
        self._books = books
        self._store = store
        self._blobs = blobs
        self._messages = messages
        self._audit = audit
        self._bootstrap = bootstrap
        self._clock = clock
        self._work = work
        self._shared = shared
        self._plan: Plan | None = None
        self._turn = asyncio.Lock()
        self._doing, self._done, self._of = "", 0, 0

    def check(self, token: str) -> None:
        """Check that `token` authorizes a migration to this node.

        Raises:
            BootstrapTokenError: The token is wrong, or a bus already exists.
            ConstraintError: The node does not use the KV store.
            StorageUnavailableError: The store is not ready.
        """
        self._books.check_read()
        check_bootstrap(token, self._bootstrap(), self._audit, "bus.move")
        if not self._shared:
            raise ConstraintError(
                "the target node uses the sqlite store: start it with --store kv and its own --data-dir"
            )

    async def look(self, token: str) -> MoveView:
        """Return the migration's progress."""
        self.check(token)
        _, move = await last_move(self._store)
        here = self._plan is not None and await self._messages.holds(self._plan.state)
        told = MoveView(stage="none", messages=here, activity=self._doing, done=self._done, total=self._of)
        if move is None or move.stage == "dropped":
            return told
        return told.model_copy(update={"stage": move.stage, "bus": move.bus, "source": move.source})

    async def take_manifest(self, token: str, blocks: AsyncIterator[bytes]) -> MoveView:
        """Receive the manifest. This does not modify the store.

        Raises:
            InvalidInputError: The source's clock is ahead of this node's.
        """
        self.check(token)
        async with self._step():
            self._plan = None
            await asyncio.to_thread(shutil.rmtree, self._work, ignore_errors=True)
            await asyncio.to_thread(self._work.mkdir, mode=0o700)
            path = self._work / MANIFEST
            await _write(path, blocks)
            plan = await asyncio.to_thread(read_plan, path)
            if plan.header.at > self._clock() + WINDOW:
                raise InvalidInputError("the source node's clock is ahead of this node's: synchronize the clocks")
            await self._check_move(plan)
            self._plan = plan
        return await self.look(token)

    async def take_records(self, token: str, blocks: AsyncIterator[bytes]) -> MoveView:
        """Receive and verify the store snapshot, then start the migration. No node serves until it finishes."""
        self.check(token)
        async with self._step():
            plan = self._planned()
            await self._receive(plan.records, blocks)
            genesis = await asyncio.to_thread(self._verify, plan)
            await self._begin(plan, genesis)
            plan.begun = True
        return await self.look(token)

    async def upload(self, token: str, room: str, blob: str) -> Upload | Held:
        """Return a blob's upload progress, or the blob if it is complete.

        Raises:
            NotFoundError: The manifest does not list the blob.
        """
        self.check(token)
        part = self._begun().blob(room, blob)
        place = place_of(part)
        found = await self._blobs.find(room, blob) or await self._blobs.upload(place)
        return found if found is not None else Upload(place, part.size, 0, self._clock())

    async def receive(
        self, token: str, room: str, blob: str, offset: int, blocks: AsyncIterator[bytes]
    ) -> Upload | Held:
        """Store part of a blob with `BlobStore.receive`. Return the progress, or the blob once it is complete."""
        self.check(token)
        part = self._begun().blob(room, blob)
        if (held := await self._blobs.find(room, blob)) is not None:
            return held
        await self._blobs.begin(place_of(part), part.size)
        upload = await self._blobs.receive(place_of(part), offset, blocks)
        if upload.received < part.size:
            return upload
        return await self._blobs.finish(place_of(part), unb64u(part.note), part.stored_at)

    async def take_messages(self, token: str, blocks: AsyncIterator[bytes]) -> MoveView:
        """Receive and import the stream snapshot.

        Raises:
            BrokerUnavailableError: nats-server does not respond.
        """
        self.check(token)
        async with self._step():
            plan = self._begun()
            path = await self._receive(plan.messages, blocks)
            self._tell("restoring messages", 0)
            await self._messages.take_in(path, plan.state)
            path.unlink()
        return await self.look(token)

    async def finish(self, token: str) -> MoveView:
        """Import the records, compare everything with the source, and start serving. A retry resumes the import.

        Raises:
            BrokerUnavailableError: nats-server does not respond.
        """
        self.check(token)
        async with self._step():
            plan = self._begun()
            await self._check_blobs(plan)
            if not await self._messages.holds(plan.state):
                raise ConstraintError("the messages have not been migrated yet: upload them first")
            await self._copy_records(plan)
            bus, source = plan.header.bus, plan.source
            await self._audit.done("bus.move", actor=NOBODY, target=bus, source=source)
            after, _ = await last_move(self._store)
            await note_move(self._store, after, Move(stage="finished", bus=bus, source=source, at=plan.header.at))
            self._plan = None
            await asyncio.to_thread(shutil.rmtree, self._work, ignore_errors=True)
        return MoveView(stage="finished", bus=bus, source=source, messages=True)

    @asynccontextmanager
    async def _step(self) -> AsyncIterator[None]:
        """Serialize steps and translate their errors for the client."""
        async with self._turn:
            try:
                yield
            except BackupInvalidError as error:
                raise ConstraintError(f"the migration data is invalid: {error.message}") from error
            except PositionTaken as error:
                raise ConstraintError("another migration to this cluster is in progress") from error
            except OSError as error:
                reason = "the disk is full" if is_disk_full(error) else "disk I/O error"
                raise StorageUnavailableError(f"the migration failed: {reason}; fix that and try again") from error
            finally:
                self._tell("", 0)

    def _tell(self, doing: str, of: int, done: int = 0) -> None:
        self._doing, self._done, self._of = doing, done, of

    def _progress(self) -> None:
        self._done += 1

    def _planned(self) -> Plan:
        if self._plan is None:
            raise ConstraintError("this node has no manifest for the migration: run it again to resume")
        return self._plan

    def _begun(self) -> Plan:
        plan = self._planned()
        if not plan.begun:
            raise ConstraintError("the records must be uploaded first")
        return plan

    async def _check_move(self, plan: Plan) -> tuple[int, bool]:
        """Return the migration log's length and whether this migration has started. Reject a conflicting one."""
        after, move = await last_move(self._store)
        begun = move is not None and move.stage == "begun"
        if move is not None and begun and move.bus != plan.header.bus:
            raise ConstraintError(f"the bus {move.bus} is being migrated to this cluster: {_ANEW}")
        if move is not None and begun and move.source != plan.source:
            raise ConstraintError(f"this bus has changed since its migration started: {_ANEW}")
        return after, begun

    async def _receive(self, part: Messages | Records, blocks: AsyncIterator[bytes]) -> Path:
        path = self._work / part.name
        path.unlink(missing_ok=True)
        self._tell("receiving", 0)
        if await _write(path, blocks) != (part.size, part.sha256):
            raise BackupInvalidError(f"{part.name} does not match the manifest")
        return path

    def _verify(self, plan: Plan) -> bytes:
        """Verify the records and blob manifests with blocking I/O, and return the bus's first record."""
        records = self._work / plan.records.name
        verified = verify(
            Manifest(plan.manifest), records, plan.header.bus, lambda done, of: self._tell("verifying", of, done)
        )
        # The manifest's time sets the replay cutoff, so reject one that the source's audit log contradicts.
        if verified.latest > plan.header.at + WINDOW:
            raise BackupInvalidError("the audit log has entries later than the manifest's timestamp")
        with read_snapshot(records, checked=True) as snapshot:
            _, genesis, _ = next(snapshot.entries(DIRECTORY))
            return genesis

    async def _begin(self, plan: Plan, genesis: bytes) -> None:
        after, begun = await self._check_move(plan)
        move = Move(stage="begun", bus=plan.header.bus, source=plan.source, at=plan.header.at)
        if not begun:
            await note_move(self._store, after, move)
            after += 1
        try:
            await self._store.append(Append(DIRECTORY, 1, genesis))
        except PositionTaken as error:
            (first,) = await self._store.entries(DIRECTORY, 0, 1)
            if first.value != genesis:
                await note_move(self._store, after, move.model_copy(update={"stage": "dropped"}))
                raise ConstraintError("this cluster already has a bus, which was left unchanged") from error

    async def _check_blobs(self, plan: Plan) -> None:
        self._tell("checking blobs", len(plan.blobs))
        for room, blob in plan.blobs:
            part = plan.blob(room, blob)
            if await self._blobs.find(room, blob) != Held(place_of(part), part.size, unb64u(part.note), part.stored_at):
                raise ConstraintError(f"the blob {blob} has not been migrated yet: upload the blobs first")
            self._progress()

    async def _copy_records(self, plan: Plan) -> None:
        manifest, bus = Manifest(plan.manifest), plan.header.bus
        self._tell("copying records", sum(head.sequence for head in manifest.heads()))
        records, copy = self._work / plan.records.name, self._work / "copy.sqlite3"
        with read_snapshot(records, checked=True) as snapshot:
            await copy_records(snapshot, self._store, bus, self._progress)
        self._tell("comparing records", 0)
        await self._store.sync()
        copy.unlink(missing_ok=True)
        await self._store.snapshot(copy)
        await asyncio.to_thread(_compare, records, copy, bus)


def _compare(records: Path, copy: Path, bus: str) -> None:
    with read_snapshot(records, checked=True) as ours, read_snapshot(copy) as theirs:
        compare(ours, theirs, bus)


async def _write(path: Path, blocks: AsyncIterator[bytes]) -> tuple[int, str]:
    """Write a new file and return its size and SHA-256."""
    hasher = hashlib.sha256()
    with path.open("xb") as file:
        async for block in blocks:
            await asyncio.to_thread(file.write, block)
            await asyncio.to_thread(hasher.update, block)
        return file.tell(), b64u(hasher.digest())
