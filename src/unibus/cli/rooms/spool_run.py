"""One run of `unibus send --spool`: one task saves the input in the spool, and another sends the spool to the room.

A message is deleted only after its acknowledgement, and those of all earlier messages. Of overlapping runs, one sends
everybody's messages. The others wait to take over, so a message is not left behind when the sender exits.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import closing, suppress
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING

from unibus import _facade
from unibus._util.tasks import backoff_delays, cancel_tasks
from unibus.cli.context import CliContext
from unibus.cli.output import print_note, sanitize
from unibus.cli.rooms.spool_file import Spool, SpoolError
from unibus.errors import InvalidInputError, TooLargeError, UnavailableError, UnibusError

if TYPE_CHECKING:
    from unibus import Client, PublishFuture, Receipt, Room

POLL_INTERVAL = 0.25  # seconds between checks for the messages and the lock of other runs
STALL_NOTICE_SECONDS = 2.0
MAX_RECONNECT_DELAY = 10.0  # seconds
SEND_TIMEOUT = 365 * 86_400.0  # the library's own retries cause no duplicates, so they go on for as long as the run

RoomOpener = Callable[["Client", str], Awaitable["Room"]]


class SpoolRun:
    """Sends messages to one room through a spool.

    Args:
        cli: The connection settings.
        room: The room, as the user typed it.
        open_room: Opens that room.
        patience: Seconds without progress after which the run gives up, once its input has ended.

    Attributes:
        sent_count: The messages that the bus has acknowledged to this run, including the backlog.
        last_receipt: The receipt of the last of them.
        waiting_count: The messages in the spool at the end of the run.
    """

    def __init__(self, cli: CliContext, room: str, open_room: RoomOpener, patience: float) -> None:
        self.sent_count = 0
        self.last_receipt: Receipt | None = None
        self.waiting_count = 0
        self._cli = cli
        self._room = room
        self._open_room = open_room
        self._patience = patience
        self._saved_count = 0
        self._was_full = False
        self._is_reading = True
        self._last_id: int | None = None  # set once the input is saved: later messages are left to their own runs
        self._progress_at = time.monotonic()
        self._stall_reason = ""
        self._appended = asyncio.Event()

    async def run(self, path: Path, batches: AsyncIterator[list[bytes]], *, is_stream: bool) -> None:
        """Save `batches` in the spool at `path`, and send until they are stored or the run gives up."""
        if not self._room.isprintable():  # SQLite cannot save bytes that are not UTF-8
            raise InvalidInputError(f"invalid room {self._room!a}: give a room's name or id, or @HANDLE")
        key = self._cli.load_identity().device_id
        with closing(Spool(path)) as spool:
            spool.bind("key", key)
            spool.bind("room", self._room)
            if self._cli.profile.bus:
                spool.bind("bus_id", self._cli.profile.bus)
            saver = asyncio.create_task(self._save(spool, batches, is_stream=is_stream), name="save messages")
            sender = asyncio.create_task(self._send(spool), name="send the spool")
            try:
                await asyncio.wait([saver, sender], return_when=asyncio.FIRST_COMPLETED)
                await sender  # also after an error in the input, because the earlier messages can still be sent
                if not saver.done():
                    raise SpoolError(f"the spool {path} is full: restore the connection to the bus, and send again")
            finally:
                await cancel_tasks(sender)
                saver.cancel()
                [input_error] = await asyncio.gather(saver, return_exceptions=True)
                self._report(spool, is_stream=is_stream, is_saved=input_error is None)
            if input_error is not None:
                raise input_error

    async def _save(self, spool: Spool, batches: AsyncIterator[list[bytes]], *, is_stream: bool) -> None:
        limit = _facade.MAX_MESSAGE_BYTES
        try:
            async for batch in batches:
                if not is_stream:
                    self._end_input()  # a single message waits for free space only while the backlog moves
                if valid := list(takewhile(lambda payload: len(payload) <= limit, batch)):
                    await self._append(spool, valid, is_stream=is_stream)
                if len(valid) < len(batch):
                    raise TooLargeError(f"a message is at most {limit} bytes: split it, or send it with --file")
                await asyncio.sleep(0)  # reading a regular file never yields to the sender
        finally:
            self._end_input()
            self._last_id = 0  # lets the sender end even if the spool cannot be read
            self._last_id = spool.last_id()
            self._appended.set()

    async def _append(self, spool: Spool, batch: list[bytes], *, is_stream: bool) -> None:
        if not spool.append(batch):
            if is_stream and not self._was_full:
                print_note(f"the spool {spool.path} is full: reading pauses until messages have been sent")
            self._was_full = True
            while not spool.append(batch):  # noqa: ASYNC110 - another process may make the space
                await asyncio.sleep(POLL_INTERVAL)
        self._saved_count += len(batch)
        self._appended.set()

    def _end_input(self) -> None:
        self._is_reading = False
        self._progress_at = time.monotonic()

    def _is_out_of_patience(self) -> bool:
        return not self._is_reading and time.monotonic() - self._progress_at >= self._patience

    async def _wait_for_turn(self, spool: Spool) -> bool:
        """Wait until this run has something to send and is the sender. Return False if the run should end instead."""
        while True:
            first_id = spool.first_id()
            if self._last_id is not None and (first_id is None or first_id > self._last_id):
                return False
            if self._is_out_of_patience():
                return False
            if first_id is None:
                self._was_full = False
            elif spool.try_become_sender():
                return True
            self._appended.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_INTERVAL):
                    await self._appended.wait()

    async def _send(self, spool: Spool) -> None:
        delays = backoff_delays(cap=MAX_RECONNECT_DELAY)
        while await self._wait_for_turn(spool):
            started_at = time.monotonic()
            try:
                # Only the client's own timeout ends a connection attempt, because that timeout allows for a slow line.
                async with self._cli.connect(send_timeout=SEND_TIMEOUT) as client:
                    spool.bind("bus_id", client.id)
                    room = await self._open_room(client, self._choose_room(spool))
                    spool.bind("room_id", room.id)
                    # Connecting is no stall, and logging in to NATS will take about as many round trips again.
                    self._progress_at += 2 * (time.monotonic() - started_at)
                    while await self._wait_for_turn(spool):
                        await self._send_batch(spool, client, room)
                    return
            except UnavailableError as error:
                self._note_stall(error.message)
                resume_at = time.monotonic() + max(next(delays), error.retry_after or 0)
                while time.monotonic() < resume_at and not self._is_out_of_patience():  # noqa: ASYNC110 - patience varies
                    await asyncio.sleep(POLL_INTERVAL)

    def _choose_room(self, spool: Spool) -> str:
        """Prefer the recorded id to the name, because an admin can add this user to another room with that name."""
        if self._room.startswith("@"):  # nobody can take this name, and the other user may have left the recorded room
            return self._room
        return spool.read_binding("room_id") or self._room

    async def _send_batch(self, spool: Spool, client: "Client", room: "Room") -> None:
        """Send some of the oldest messages, and delete those that are stored."""
        batch = spool.read_batch()
        if not batch:  # the previous sender finished just before it released the lock
            return
        if not self.sent_count:  # on a full disk, every run would otherwise send this batch again
            spool.require_deletable(batch[-1][0])
        futures = [room.send_nowait(payload) for _, payload in batch]
        receipts: list[Receipt] = []
        collector = asyncio.create_task(_collect_receipts(futures, receipts), name="collect receipts")
        try:
            await asyncio.wait([collector], timeout=POLL_INTERVAL)
            # The library goes on after a frame whose outcome it cannot find out, so later messages would overtake that
            # frame's. Such a frame has been unacknowledged for minutes, and by then nothing is queued behind it.
            _withdraw_queued(futures, keep=len(receipts) + 1)
            await self._wait_while_progressing(collector, client)
        finally:
            _withdraw_queued(futures, keep=len(receipts))
            await cancel_tasks(collector)
            with suppress(UnibusError, TimeoutError):
                async with asyncio.timeout(0):  # collect the other failures, so that only one is reported
                    await room.flush()
            if receipts:
                self.sent_count += len(receipts)
                self.last_receipt = receipts[-1]
                spool.delete_through(batch[len(receipts) - 1][0])
                self._progress_at = time.monotonic()
                self._note_stall("")

    async def _wait_while_progressing(self, collector: "asyncio.Task[None]", client: "Client") -> None:
        started_at = time.monotonic()
        while not collector.done():
            if _facade.is_link_slow(client):  # giving up on a large message would block the spool for good
                self._progress_at = time.monotonic()
            elif time.monotonic() - started_at > STALL_NOTICE_SECONDS:
                self._note_stall(client.connection_error or "no acknowledgement yet")
            if self._is_out_of_patience():
                return
            await asyncio.wait([collector], timeout=POLL_INTERVAL)
        await collector

    def _note_stall(self, reason: str) -> None:
        """Print a note when sending stalls, and when it resumes, which an empty `reason` means."""
        if reason and not self._stall_reason:
            print_note(f"not stored yet: {sanitize(reason)}")
        elif self._stall_reason and not reason:
            print_note("messages are being stored again")
        self._stall_reason = reason

    def _report(self, spool: Spool, *, is_stream: bool, is_saved: bool) -> None:
        if is_stream and not is_saved:
            print_note(f"standard input was saved up to line {self._saved_count}, and no further")
        elif not is_saved:
            print_note("the new message was not saved")
        self.waiting_count = spool.count()
        if self.waiting_count:
            print_note(f"messages waiting in {spool.path}: {self.waiting_count}")


async def _collect_receipts(futures: "Sequence[PublishFuture]", receipts: "list[Receipt]") -> None:
    for future in futures:
        receipts.append(await future)  # the caller needs the receipts from before an error


def _withdraw_queued(futures: "list[PublishFuture]", *, keep: int) -> None:
    """Withdraw and remove the trailing messages that are not published, except for the first `keep` messages."""
    while len(futures) > keep and futures[-1].withdraw():
        futures.pop()
