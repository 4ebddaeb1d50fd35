"""The public `Room` class: messages, signals, members and files."""

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence
from contextlib import AbstractContextManager, aclosing, nullcontext, suppress
from datetime import UTC, datetime
from functools import cached_property, partial
from pathlib import Path
from typing import BinaryIO, Unpack, cast

from pydantic import ValidationError

from unibus._util.iterators import fail_after_cancel
from unibus.client._awaiting import must_await
from unibus.client._bots.chains import next_mark
from unibus.client._bots.handlers import extend_timeout
from unibus.client._context import ClientContext
from unibus.client._logs.naming import find_user
from unibus.client._logs.topic import check_topic
from unibus.client._room_session import RoomSession
from unibus.client._sending.batching import PublishFuture, check_size
from unibus.client._sending.idempotency import IdempotentSender, check_key
from unibus.client._sending.outbox import Outbox
from unibus.client._state.cursors import DurableCursor, SavedCursor
from unibus.client.messages import (
    START,
    Attachable,
    Bookmark,
    Message,
    Payload,
    Position,
    Receipt,
    RejectedFrame,
    SendOptions,
    SignalPayload,
    StartPosition,
    check_option_names,
    durable_bookmark_after,
    encode_message,
    frame_of,
    from_unix_ms,
    log_rejection,
    parse_start,
    to_bytes,
    to_position,
)
from unibus.client.values import Retention, TransferProgress, ignore_progress
from unibus.crypto.nkeys import DeviceId
from unibus.errors import InvalidInputError, NotFoundError, RollbackError, UnibusError, VerificationError
from unibus.model.alerts import Alert
from unibus.model.bodies import History, RoomArchive, RoomLeave, RoomRetention, RoomRole, RoomSetRole
from unibus.model.directory.state import list_origins
from unibus.model.paging import check_period
from unibus.model.questions import DEFAULT_CHOICES, DEFAULT_TIMEOUT, BlockKind, Question, compose_text
from unibus.model.room.rules import check_may_delete
lazy from unibus.client._attention import loading
lazy from unibus.client._attention.asker import CLOSE_TIMEOUT, Asker, Decision, build_question
lazy from unibus.client._attention.items import OpenItems
lazy from unibus.client._blobs.blobs import RoomBlobs
lazy from unibus.client._blobs.manifests import Blob
lazy from unibus.client._deletion import build_deletion, count_remaining, delete_attachments
lazy from unibus.client._logs.history import RoomChange, fetch_changes
lazy from unibus.client._queues.log import QueueLog
lazy from unibus.client._queues.overview import QueueOverview
lazy from unibus.client._queues.queue import Queue
lazy from unibus.client._reading.cursor import RewindRange
lazy from unibus.client._reading.grouping import group_frames
lazy from unibus.client._reading.history import measure_messages_per_frame, read_page
lazy from unibus.client._reading.lag import Lag, measure_lag
lazy from unibus.client._reading.latest import LatestReader
lazy from unibus.client._reading.losses import LossReporter
lazy from unibus.client._reading.own_messages import OwnMessageFollower
lazy from unibus.client._reading.reader import RoomReader
lazy from unibus.client._signals.requests import Request
lazy from unibus.client._signals.rules import Signal


class Room:
    """An end-to-end encrypted room. Get one from `Client.room` or `Client.create_room`.

    In addition to the errors described for `Client`, methods raise `NotFoundError` once this identity is no longer a
    member.

    Attributes:
        id: The room's permanent id.
    """

    def __init__(
        self, context: ClientContext, session: RoomSession, *, bot: bool = False, to_queue: str | None = None
    ) -> None:
        self.id: str = session.log.id
        self._bot = bot
        self._to_queue = to_queue
        self._context = context
        self._session = session
        self._log = session.log
        self._outbox = session.outbox
        self._sync_output: Callable[[], None] | None = None
        self._messages_per_frame = 1.0  # in the last page of `history`

    @cached_property
    def _blobs(self) -> RoomBlobs:
        return RoomBlobs(self._context, self._log)

    def __repr__(self) -> str:
        return f"<Room {self.name!r}, {self.id}>"

    @property
    def name(self) -> str:
        """The room's permanent name. A direct room is called `@` and the other user's handle."""
        return self._log.name

    @property
    def is_direct(self) -> bool:
        """Whether this is a direct room, which only its two users can ever be in."""
        return self._log.state.is_direct

    @property
    def archived(self) -> bool:
        """Whether the room is permanently read-only. It is still listed, and keeps its name until you leave it."""
        return bool(self._log.state.archived)

    @property
    def role(self) -> RoomRole | None:
        """This identity's role, or None once it is no longer a member."""
        return self._log.state.role(self._context.user, self._context.directory)

    @property
    def writable(self) -> bool:
        """Whether this identity may send: its role is "owner" or "member", and the room is not archived."""
        return self.may_write(self._context.user)

    @property
    def history_policy(self) -> History:
        """Whether new members can read earlier messages ("shared") or not ("since-join"). It is permanent."""
        return self._log.state.history

    @property
    def epoch(self) -> int:
        """The number of the room's current key, from 1. Provisional."""
        return self._log.state.epoch.number

    @property
    def change_count(self) -> int:
        """The latest `RoomChange.sequence` that this client has verified. Provisional."""
        return self._log.state.head.sequence

    @property
    def retention(self) -> Retention:
        """The limits from `set_retention`."""
        limits = self._log.state.retention
        return Retention(limits.seconds, limits.bytes)

    @property
    def members(self) -> dict[str, RoomRole]:
        """The roles of the current members, by handle."""
        directory = self._context.directory
        return {directory.handle_of(user): role for user, role in self._log.state.members(directory).items()}

    @property
    def invited(self) -> dict[str, RoomRole]:
        """The roles offered to the users who have not answered their invitation yet, by handle."""
        directory = self._context.directory
        invitations = self._log.state.open_invitations(directory).items()
        return {directory.handle_of(user): item.role for user, item in invitations if directory.is_active(user)}

    @property
    def revoked_members(self) -> dict[str, datetime]:
        """Revocation times by handle, for members revoked from the bus but not removed from the room. Provisional."""
        directory = self._context.directory
        roles = self._log.state.roles
        revoked = directory.revoked.items()
        return {directory.handle_of(user): from_unix_ms(at * 1000) for user, at in revoked if user in roles}

    @property
    def hosts(self) -> dict[str, tuple[str, ...]]:
        """The `User.hosts` of each hosted member or invitee, by handle. The hosts can read this room. Provisional."""
        directory = self._context.directory
        users = sorted(self._log.state.participants(directory), key=directory.handle_of)
        hosts = {}
        for user in users:
            if origins := list_origins(directory.hosts_of(user)):
                hosts[directory.handle_of(user)] = origins
        return hosts

    @property
    def former_hosts(self) -> dict[str, tuple[str, ...]]:
        """Like `hosts`, for users who have left the room or a host. Such a host keeps the earlier keys. Provisional."""
        directory = self._context.directory
        current = self.hosts
        hosts = {}
        for user, origins in self._log.state.past_hosts(directory).items():
            handle = directory.handle_of(user)
            if former := tuple(origin for origin in origins if origin not in current.get(handle, ())):
                hosts[handle] = former
        return hosts

    def may_read(self, user_id: str) -> bool:
        """Return whether the user with this id is in `members`, as of the last sync or announcement. Provisional."""
        return self._log.state.role(user_id, self._context.directory) is not None

    def may_write(self, user_id: str) -> bool:
        """Return whether the user with this id may send, as of the last sync or announcement. Provisional."""
        return self._log.state.may_write(user_id, self._context.directory)

    def history_allows(self, user_id: str, message: Message) -> bool:
        """Return whether `history_policy` lets a member read a message of this room. Provisional.

        A program that passes messages on to a user must check both this and `may_read`.
        """
        state = self._log.state
        return state.history == "shared" or state.has_key(user_id, frame_of(message).envelope.epoch)

    async def send(
        self, data: Payload, *, idempotency_key: str | None = None, **options: Unpack[SendOptions]
    ) -> Receipt:
        """Send a message and wait until it is stored.

            await room.send("backup done")
            await room.send({"free_gb": 61})
            await room.send(unibus.Alert("Disk is full", title="db-1", priority=5))

        Cancelling the call withdraws the message if it is still queued.

        Args:
            data: The payload. Text is encoded as UTF-8; a dict, a list or a pydantic model as `application/json`.
                An `Alert` is sent as its text with headers, which `options` can add to or override.
            idempotency_key: 1 to 64 ASCII characters without spaces. If this user stored a message with the same key in
                this room within the last hour, its receipt is returned and nothing is sent, whatever the payload. To
                see the keys of other processes, the client first reads the room's new messages, going back at most an
                hour. Two processes that send at the same moment may both store their message. At most 50,000 keys are
                remembered.
            **options: Headers, which are encrypted with the payload, such as `reply_to` and `attachment`. `SendOptions`
                describes them all.

        Returns:
            The message's position, with its id as `id`.

        Raises:
            ForbiddenError: This identity is only a reader, or the room is archived.
            InvalidInputError: The payload cannot be serialized, or a header is invalid.
            TooLargeError: The payload does not fit in a frame; use `put_blob`.
            QuotaExceededError: This identity has used up its share of storage.
            UnavailableError: The message was not acknowledged in time. It may still have been stored; with
                an `idempotency_key`, it is safe to send it again.
        """
        await self._outbox.wait_writable()
        if idempotency_key is not None:
            return await self._send_once(idempotency_key, data, options)
        future = self.send_nowait(data, **options)
        try:
            return await future
        finally:
            future.withdraw()

    async def _send_once(self, key: str, data: Payload, options: SendOptions) -> Receipt:
        """Send a message, or return the receipt of the stored message that has the idempotency key `key`."""
        check_key(key)
        sender = self.idempotent_sender()
        if receipt := await sender.find_stored(key):
            return receipt
        await sender.load(catch_up=True)
        return await sender.send(key, data, **options)

    def send_nowait(self, data: Payload, **options: Unpack[SendOptions]) -> PublishFuture:
        """Queue a message without waiting. Queued messages are batched into frames.

        Await `wait_writable` regularly in a long loop. `flush` waits for the messages, and so does closing the client.

        Args:
            data: The payload, as for `send`.
            **options: Headers, as for `send`.

        Returns:
            An awaitable with the same result and errors as `send`. Awaiting it is optional.

        Raises:
            TooLargeError: The payload does not fit in a frame.
            UnavailableError: The client is closed.
        """
        if not (options or self._bot or self._to_queue):  # the fast paths of bulk sending
            if type(data) is bytes:
                return self._outbox.enqueue(data)
            if type(data) is str:
                return self._outbox.enqueue(to_bytes(data))
        return self._enqueue(data, options)

    def idempotent_sender(self) -> IdempotentSender:
        """Return the steps behind `idempotency_key`, for a program that must act between them. Provisional."""
        return IdempotentSender(self, self._context.user, self._session.get_sent_keys(self._to_queue), self._enqueue)

    def _enqueue(self, data: Payload, options: SendOptions, key: str | None = None) -> PublishFuture:
        return self._outbox.enqueue(self._encode(data, options, key))

    def _encode(self, data: Payload, options: SendOptions, key: str | None = None) -> bytes:
        check_option_names(options)
        mark = next_mark(options.get("reply_to")) if self._bot else None
        expect = options.get("expect")
        if expect is None and isinstance(data, Alert):
            expect = data.expect
        if expect is not None:
            check_period(expect, self.retention.max_age)
        return encode_message(data, mark, key, self._to_queue, **options)

    async def wait_writable(self) -> None:
        """Wait until the send queue has free space.

        Raises:
            UnibusError: An earlier message failed; see `flush`.
        """
        if self._outbox.is_full:  # bulk senders call this for each message, and the wait checks the event loop first
            await self._outbox.wait_writable()
        self._outbox.raise_pending_error()

    async def flush(self) -> None:
        """Wait until all queued messages are stored or have failed.

        Raises:
            UnibusError: The first failure since the last call, among the messages that were not being awaited.
        """
        await self._outbox.flush()

    @fail_after_cancel
    async def messages(
        self,
        since: StartPosition = "now",
        *,
        follow: bool = True,
        durable: str | None = None,
        limit: int | None = None,
        on_rejected: Callable[[RejectedFrame], None] | None = None,
        on_rollback: Callable[[VerificationError], None] | None = None,
    ) -> AsyncGenerator[Message]:
        """Read messages in order, each exactly once, resuming automatically after reconnects.

            async for message in room.messages("start", durable="archiver"):
                print(message.handle, message.text)

        Args:
            since: "start", "now", the message or position (or its string form) to read after, or a time, which is
                compared with when the node stored each message. A message, unlike a position, stays valid if the
                node is restored from a disk snapshot.
            follow: Keep waiting for new messages. If false, stop at the current end, as reported by the node.
            durable: The name of a cursor that is saved beside the state file. Reading resumes there, and `since`
                applies only to its first use. A message counts as processed when the next one is requested, so after
                a crash, an exception or a `break`, the latest messages are delivered again. To process several
                messages together, use `batches`.
            limit: Stop after this many messages. Unlike `break`, `limit` counts the last message as processed.
            on_rejected: Called for each invalid frame and each gap. With `durable` or after a position, it is also
                called if the room's age or size limit may have removed unread messages. The default logs a warning.
            on_rollback: Called with the error if the node's logs were rolled back. Reading then waits for
                `unibus rollback accept`. By default the error is raised.

        Yields:
            Decrypted and verified messages.

        Raises:
            NotFoundError: This identity was removed from the room.
            UnknownUserError: This identity was revoked.
            VerificationError: The node's logs are invalid.
            KeyStoreError: The state file or the cursor cannot be written.
            CursorInUseError: Another reader is using the cursor `durable`.
            UnavailableError: `follow` is false, and an outage has lasted for the client's `timeout`.
        """
        _check_count("limit", limit)
        start = parse_start(since)
        cursor = self._create_cursor(durable)
        async with (
            cursor or nullcontext(),
            aclosing(self._read(start, cursor, on_rejected, on_rollback, follow=follow)) as frames,
        ):
            async for messages in frames:
                for message in messages:
                    yield message
                    if cursor is not None:
                        await cursor.advance(durable_bookmark_after(message))
                    if limit is not None and (limit := limit - 1) == 0:
                        return

    @fail_after_cancel
    async def batches(
        self,
        since: StartPosition = "now",
        *,
        follow: bool = True,
        durable: str | None = None,
        max_messages: int = 1000,
        limit: int | None = None,
        on_rejected: Callable[[RejectedFrame], None] | None = None,
        on_rollback: Callable[[VerificationError], None] | None = None,
    ) -> AsyncGenerator[list[Message]]:
        """Read messages in order, in lists that suit one transaction or one request.

            async for batch in room.batches("start", durable="archiver"):
                await save([message.data for message in batch])

        A batch has the messages that have arrived, and never waits for more. So batches are large in a backlog, and
        small in a quiet room. The errors are the same as for `messages`.

        Args:
            since: Where to begin, as for `messages`.
            follow: Keep waiting for new messages. If false, stop at the current end.
            durable: The name of a cursor, as for `messages`. A batch counts as processed when the next one is
                requested, so after a crash, an exception or a `break`, its messages are delivered again.
            max_messages: The most messages in a batch. A batch also ends once its messages reach 4 MiB.
            limit: Stop after this many messages in all, and count the last batch as processed.
            on_rejected: Called for each invalid frame and each gap, as for `messages`.
            on_rollback: Called if the node's logs were rolled back, as for `messages`.

        Yields:
            Lists of decrypted and verified messages. No list is empty.
        """
        _check_count("max_messages", max_messages)
        _check_count("limit", limit)
        start = parse_start(since)
        cursor = self._create_cursor(durable)
        groups = self._read(start, cursor, on_rejected, on_rollback, follow=follow, max_messages=max_messages)
        async with cursor or nullcontext(), aclosing(groups):
            async for messages in groups:
                batch = list(messages)[:limit]
                if not batch:
                    continue
                end = durable_bookmark_after(batch[-1])  # the caller may change the list
                if limit is not None:
                    limit -= len(batch)
                yield batch
                if cursor is not None:
                    await cursor.advance(end)
                if limit == 0:
                    return

    def _create_cursor(self, name: str | None) -> DurableCursor | None:
        state_path = self._context.flusher.trust_store.path
        return None if name is None else DurableCursor(state_path, self.id, name, self._sync_output)

    async def _read(
        self,
        start: Bookmark | datetime | None,
        cursor: DurableCursor | None,
        on_rejected: Callable[[RejectedFrame], None] | None,
        on_rollback: Callable[[VerificationError], None] | None,
        *,
        follow: bool,
        max_messages: int | None = None,
    ) -> AsyncGenerator[Iterable[Message]]:
        """Yield each frame's messages, or groups of up to `max_messages`. A rollback of the logs needs a new reader."""
        if cursor is not None and cursor.bookmark is not None:
            start = cursor.bookmark
        on_rejected = on_rejected or log_rejection
        is_resuming = isinstance(start, Bookmark) and start.position != START
        loss_reporter = None if cursor is None else LossReporter(self.id, cursor, on_rejected)
        while True:
            with self._open_reader(on_rejected, start, follow=follow) as reader:
                reader.loss_reporter = loss_reporter
                reader.reports_expiry = is_resuming and cursor is None
                batches = reader.batches() if max_messages is None else group_frames(reader, max_messages)
                try:
                    async with aclosing(batches):
                        async for batch in batches:
                            if cursor is not None and batch.start is not None:
                                await cursor.reset(batch.start.bookmark)
                            yield batch.messages
                except VerificationError as error:
                    await self._wait_out_rollback(error, on_rollback)
                else:
                    return
            start = reader.bookmark or start

    async def history(
        self,
        limit: int = 50,
        before: Position | str | None = None,
        *,
        on_rejected: Callable[[RejectedFrame], None] | None = None,
        max_bytes: int = 0,
    ) -> list[Message]:
        """Fetch the latest messages, with the same verification and errors as `messages` with `follow=False`.

        Args:
            limit: How many messages to return.
            before: Return only messages before this position. Pass a page's first position to get the previous page.
            on_rejected: Called for each invalid frame and each gap. The default logs a warning.
            max_bytes: If positive, the page is also full once its messages take about this much memory. Provisional.

        Returns:
            The messages, oldest first. Fewer than `limit` means that the node has no earlier messages.
            The exception is a room that a member has flooded with hidden messages. `on_rejected` then gets a
            `LimitReachedError` that names the member. If there are earlier messages, the short page is not empty, so
            you can continue the search with `before`.
        """
        position = None if before is None else to_position(before)
        report = on_rejected or log_rejection
        page = await read_page(self.id, self._open_reader, limit, position, report, max_bytes, self._messages_per_frame)
        self._messages_per_frame = measure_messages_per_frame(page)
        return page

    async def latest(
        self,
        *,
        on_rejected: Callable[[RejectedFrame], None] | None = None,
        on_unknown: Callable[[str], None] | None = None,
    ) -> dict[str, Message]:
        """Fetch each current member's most recent message, however old it is. Provisional.

        A member is left out if their last frame has expired or predates your access. For a queue's worker, the room is
        read backwards from the worker's last event. The call does not affect other readers or durable cursors.

        Args:
            on_rejected: Called for each invalid frame. The default logs a warning.
            on_unknown: Called with the handle of each worker who is left out because that search has given up after
                100,000 messages. The worker may have an older message. The default logs a warning.

        Returns:
            The messages by handle, oldest first. Compare the keys with `members` to find the members without a message.
        """
        read_history = partial(self.history, on_rejected=on_rejected, max_bytes=8 * 2**20)
        reader = LatestReader(self._context, self.id, self, read_history, on_rejected or log_rejection, on_unknown)
        return await reader.read()

    async def frame_messages(self, position: Position | str) -> list[Message]:
        """Fetch the messages that are stored in one frame, because they were sent together.

        Args:
            position: The position of any message in the frame.

        Returns:
            The frame's messages that are not deleted, in order.
        """
        sequence = to_position(position).sequence
        with self._open_reader(log_rejection, RewindRange(sequence, 1, 1, sequence)) as reader:
            async with aclosing(reader.batches()) as batches:
                return [item async for _, items in batches for item in items if item.position.sequence == sequence]

    async def delete_message(self, message: Message, *, whole_frame: bool = False) -> int:
        """Delete a message for everyone. The call is safe to repeat.

        The attachment is deleted too, if the message's sender uploaded it.

        Earlier backups and the copies that members already have remain.

        Args:
            message: A message of this room.
            whole_frame: Also delete the other messages of its frame; see `frame_messages`.

        Returns:
            How many messages of the frame remain. The node erases the ciphertext only when no message remains.

        Raises:
            ForbiddenError: This identity is neither the sender nor a room owner.
            InvalidInputError: The message is from another room.
        """
        if message.room_id != self.id:
            raise InvalidInputError(f"message {message.id} is not from room {self.name!r}")
        await self._context.replica.catch_up(self.id, self._context.replica.recent)
        check_may_delete(self._log.state, self._context.user, message.sender_id)
        others = await self.frame_messages(message.position) if whole_frame else []
        frame = frame_of(message).id
        await delete_attachments(self._blobs, [message, *(item for item in others if frame_of(item).id == frame)])
        await self._delete_record(message, whole_frame=whole_frame)
        return count_remaining(self._log.state.deletions, message)

    async def _delete_repeat(self, receipt: Receipt) -> None:
        """Delete a job that has lost a race for its key. Its attachment stays, because the other job may share it."""
        for message in await self.frame_messages(receipt):
            if message.id == receipt.id:
                await self._delete_record(message, whole_frame=False)

    async def _delete_record(self, message: Message, *, whole_frame: bool) -> None:
        await self._log.append(lambda: build_deletion(self._log.state.deletions, message, whole_frame=whole_frame))

    def _is_deleted(self, sender_id: str, message_id: str) -> bool:
        return self._log.state.deletions.hides(sender_id, message_id)

    def _is_revoked(self, device: DeviceId) -> bool:
        return device in self._context.directory.revoked_devices

    def _open_reader(
        self,
        on_rejected: Callable[[RejectedFrame], None],
        start: Bookmark | datetime | RewindRange | None,
        *,
        follow: bool = False,
        own_frames: bool = False,
    ) -> AbstractContextManager[RoomReader]:
        reader = RoomReader(
            self._context,
            self.id,
            on_rejected,
            start,
            follow=follow,
            source=self,
            queue_events=self._to_queue is not None,  # the search for an idempotency key must find delayed jobs
            own_frames=own_frames,
        )
        return self._session.reading(reader)

    def _follow_own(self, since: Message | datetime, on_message: Callable[[Message], None]) -> OwnMessageFollower:
        reading = self._open_reader(lambda _: None, parse_start(since), follow=True, own_frames=True)
        return OwnMessageFollower(self._context.user, reading, on_message)

    @must_await
    async def ask(
        self,
        text: str,
        approvers: Sequence[str] = (),
        *,
        code: str | None = None,
        diff: str | None = None,
        choices: Sequence[str] = DEFAULT_CHOICES,
        timeout: float = DEFAULT_TIMEOUT,
        allow_self: bool = False,
    ) -> Decision:
        """Ask people, and wait for a signed answer, also through outages. Cancelling withdraws the question.

        Any refusal that arrives before the question is closed overrides an approval. Inside a handler, `timeout` is
        added to the `handler_timeout`.

        Args:
            text: What is to be decided, in at most 1,700 characters and 22 lines. Invisible characters are escaped.
            approvers: The handles of the users who may answer. In a direct room, the default is the other user.
            code: A command or other code to show below `text`. Together, `text` and `code` may have 20,000 characters
                and 500 lines.
            diff: In place of `code`, a change whose lines begin with `+`, `-` or a space.
            choices: Two to six labels of at most 32 characters. Only the first approves.
            timeout: Seconds to wait, at most seven days.
            allow_self: Accept this identity's own user in `approvers`. Any program with that identity can then answer.

        Returns:
            The decision, which is true only for the first choice.

        Raises:
            InvalidInputError: An argument is invalid, or an approver cannot write in the room.
            NotFoundError: An approver is not in the room.
            UnibusError: The question could not be sent; see `send`.
            TypeError: The call was used as a condition without `await`.
        """
        text, block = compose_text(text, code, diff)
        question = await self._build_question(text, block, approvers, choices, timeout, allow_self=allow_self)
        extend_timeout(timeout)
        await self._outbox.wait_writable()
        sending = self.send_nowait(question._encode())  # noqa: SLF001 - not public
        try:
            receipt = await sending
        except BaseException:
            if not sending.withdraw():  # the question may be stored, and nobody should answer in vain
                with suppress(UnibusError, TimeoutError):
                    receipt = await asyncio.wait_for(sending, CLOSE_TIMEOUT)
                    await self._asker(receipt.id).withdraw(question)
            raise
        return await self._asker(receipt.id).wait(receipt, question)

    @must_await
    async def ask_text(
        self, text: str, approvers: Sequence[str] = (), *, timeout: float = DEFAULT_TIMEOUT, allow_self: bool = False
    ) -> str | None:
        """Ask for an answer in free text, which does not count as an approval.

        The arguments and errors are the same as for `ask`.

        Returns:
            The first answer, or None if there was none.
        """
        return (await self.ask(text, approvers, choices=(), timeout=timeout, allow_self=allow_self)).answer

    async def send_question(
        self,
        text: str,
        approvers: Sequence[str] = (),
        *,
        code: str | None = None,
        diff: str | None = None,
        choices: Sequence[str] = DEFAULT_CHOICES,
        timeout: float = DEFAULT_TIMEOUT,
        source: str | None = None,
        idempotency_key: str | None = None,
    ) -> Receipt:
        """Send a question like `ask`, but return without waiting for the answer. Provisional.

        The arguments and errors are the same as for `ask` and `send`. Without `choices`, any text is an answer.

        Returns:
            The receipt. Pass its `id` to `wait_for_decision`.
        """
        text, block = compose_text(text, code, diff)
        question = await self._build_question(text, block, approvers, choices, timeout, allow_self=False)
        encoded = question._encode()  # noqa: SLF001 - not public
        return await self.send(encoded, source=source, idempotency_key=idempotency_key)

    @must_await
    async def wait_for_decision(
        self, question_id: str, *, source: str | None = None, check: Callable[[Message, Question], None] | None = None
    ) -> Decision:
        """Wait for the answer to a question from `send_question`. Provisional.

        Any process of this user can wait. Cancelling leaves the question open.

        A refusal counts even after the deadline. Any other answer counts only if a call accepts it before the deadline.
        Later calls return the same decision, unless the answer no longer counts, as when its device was revoked. An
        approval expires a minute after the deadline.

        Args:
            question_id: The id from `send_question`. The question must be at most eight days old.
            source: The `source` that the question was sent with.
            check: Called with the message and its question before any answer is accepted. Raise an exception if the
                question is not the one that you expect.

        Returns:
            The decision. Check that its `question` is the one that you mean.

        Raises:
            NotFoundError: This user and source asked no such question, or it was deleted.
            UnavailableError: The room cannot be read to find the question. Later outages are waited out.
        """
        return await self._asker(question_id, source).resume(check)

    async def open_items(self, since: datetime | str | None = None) -> OpenItems:
        """Read the room's questions, alerts and checks, with the errors of `history`. Provisional.

        Args:
            since: A time, or the result of `OpenItems.save`, from which to read everything. By default the search looks
                back seven days, and a year for checks. That search reads the newest messages first, and stops after
                20,000 messages.

        Returns:
            The state of these items after the room's last message. Pass later messages to `OpenItems.add`, and call
            `OpenItems.advance` at its `due_at`.
        """
        started_at = datetime.now(UTC)
        if isinstance(since, str):
            items = await loading.restore(self, since)
        elif since is None:
            items = await loading.look_back(self)
        else:
            items = await loading.read_since(self, since)
        items.advance(started_at)
        return items

    async def _build_question(
        self,
        text: str,
        block: BlockKind | None,
        approvers: Sequence[str],
        choices: Sequence[str],
        timeout: float,
        *,
        allow_self: bool,
    ) -> Question:
        context = self._context
        await context.replica.catch_up(self.id, context.replica.recent)
        asker = context.user
        room = self._log.state
        directory = context.directory
        return build_question(text, block, approvers, choices, timeout, asker, room, directory, allow_self=allow_self)

    def _asker(self, question_id: str, source: str | None = None) -> Asker:
        return Asker(self._context, Room(self._context, self._session, bot=True), question_id, source)

    def queue(self, name: str, *, workers: Sequence[str] = ()) -> Queue:
        """Open a queue group, whose workers share this room's messages.

            async def shout(message):
                return message.text.upper()


            await room.queue("upper").work(shout)

        `Queue.work` runs jobs until it is stopped. `Queue.submit` sends a job, and returns the worker's reply.

        Args:
            name: The queue's name. A job from `Queue.submit` or `Queue.enqueue` runs only in its own queue, while a
                message from `send` is a job for every queue of the room.
            workers: The handles of all users who run the queue's workers. Other users' claims on jobs are ignored. The
                default is this user, or the list that a room owner has declared with `Queue.set_workers`.

        Returns:
            The queue. Its first worker creates it.

        Raises:
            InvalidInputError: The name is invalid, or a worker is not a user.
        """
        # Workers reply with the bot mark. An unmarked reply could pass as a person's, and would start an endless
        # exchange with a bot that reacts to every message.
        marked = Room(self._context, self._session, bot=True)
        addressed = address_to_queue(self, name)
        return Queue(self._context, self._session, marked, addressed, marked.idempotent_sender(), name, workers)

    async def queues(self) -> dict[str, list[str]]:
        """Find the room's queue groups by reading the whole room.

        Returns:
            For each queue's name, the handles that have worked on the queue. Anyone who can write to the room can
            appear there, so do not trust the list.
        """
        return await QueueLog(self._context, self._session, self, "", set()).find_queues()

    async def signal(self, data: SignalPayload) -> None:
        """Send an ephemeral message, such as a typing indicator, to the members who are listening.

        Args:
            data: Payload, at most 64 KiB, encoded as for `send`. It is neither stored nor acknowledged.

        Raises:
            ForbiddenError: This identity is only a reader, or the room is archived.
            TooLargeError: The payload is too large.
            UnavailableError: The signal could not be sent in time.
        """
        await self._session.signals.signal(to_bytes(data))

    @fail_after_cancel
    async def signals(
        self,
        *,
        on_rejected: Callable[[RejectedFrame], None] | None = None,
        on_rollback: Callable[[VerificationError], None] | None = None,
    ) -> AsyncGenerator[Signal]:
        """Receive other members' signals. If the consumer falls behind, the oldest signals are dropped.

        Args:
            on_rejected: Called for each invalid signal. The default logs a warning.
            on_rollback: As for `messages`.

        Yields:
            Decrypted and verified signals.

        Raises:
            ForbiddenError: The room is archived.
            LimitReachedError: The client is listening in too many rooms.
        """
        while True:
            try:
                with self._session.signals.signal_queue(on_rejected or log_rejection) as queue:
                    await self._session.signals.listen(write=False)
                    while True:
                        yield await queue.get()
            except VerificationError as error:
                await self._wait_out_rollback(error, on_rollback)

    async def _wait_out_rollback(
        self, error: VerificationError, on_rollback: Callable[[VerificationError], None] | None
    ) -> None:
        if on_rollback is None or not isinstance(error, RollbackError):
            raise error
        on_rollback(error)
        await self._context.replica.wait_out_rollback(self.id)

    async def request(self, handle: str, data: SignalPayload, *, timeout: float = 2.0) -> bytes:
        """Send a request to one member and wait for the reply.

        Other members can decrypt neither the request nor the reply.

        Args:
            handle: The member who should reply.
            data: Payload, at most 64 KiB, encoded as for `send`. It is not stored.
            timeout: Seconds to wait.

        Returns:
            The reply's payload, decrypted and verified. Parse JSON with `json.loads` or `model_validate_json`.

        Raises:
            ReplyTimeoutError: No reply arrived in time. If nothing was sent, this is also an `UnavailableError`.
            NoRespondersError: The member is not listening.
            RequestDeclinedError: The member declined, or does not handle requests.
            NotFoundError: The room has no such member.
            ForbiddenError: Either side lacks write access.
            TooLargeError: The payload is too large.
            UnavailableError: The request could not be sent.
        """
        return await self._session.signals.request(
            partial(self._resolve_member, handle), handle, to_bytes(data), timeout
        )

    async def _resolve_member(self, handle: str) -> str:
        # While disconnected, a change of members may have been missed, so use the local logs only if connected.
        if self._context.connections.acquire_nowait(self.id) is not None:
            with suppress(NotFoundError):
                return find_user(self._context.directory, handle, among=self._log.state.roles).user
        await self._context.replica.catch_up(self.id, self._context.replica.recent)
        return find_user(self._context.directory, handle, among=self._log.state.roles).user

    @fail_after_cancel
    async def requests(self, *, on_rejected: Callable[[RejectedFrame], None] | None = None) -> AsyncGenerator[Request]:
        """Receive requests to this identity. If the consumer falls behind, the oldest requests are dropped.

        Args:
            on_rejected: Called for each invalid request. The default logs a warning.

        Yields:
            Verified requests. Call `reply` or `decline` on each.

        Raises:
            ForbiddenError: This identity is only a reader, or the room is archived.
            LimitReachedError: The client is listening in too many rooms.
        """
        with self._session.signals.request_queue(on_rejected or log_rejection) as queue:
            await self._session.signals.listen(write=True)
            while True:
                yield await queue.get()

    async def listen(self) -> None:
        """Wait until running `signals` and `requests` iterators are subscribed, so they miss nothing sent later.

        Raises:
            ForbiddenError: The room is archived.
            LimitReachedError: The client is listening in too many rooms.
        """
        await self._session.signals.listen(write=self._session.signals.handles_requests)

    @property
    def signals_dropped(self) -> int:
        """The number of signals and requests dropped because the consumer fell behind."""
        return self._session.signals.dropped

    async def changes(self, after: int = 0) -> list[RoomChange]:
        """Fetch the changes to members and settings so far. A former member can still call this.

        Args:
            after: Return only the changes after this `RoomChange.sequence`.

        Returns:
            The verified changes, oldest first.
        """
        return await fetch_changes(self._context.api, self._log.state, self._context.directory, after)

    async def add(self, handle: str, role: RoomRole = "member") -> None:
        """Add a user to the room. Requires the owner role.

        Unless this identity is an admin, the user is only invited, and becomes a member with `Client.accept`.

        Args:
            handle: The user to add.
            role: "owner", "member" or "reader".

        Raises:
            NotFoundError: There is no such active user.
            ForbiddenError: This identity is not a room owner.
            ConstraintError: The user is already a member or invited, or the room is full.
            LimitReachedError: The user has too many unanswered invitations from this identity.
        """
        await self._log.add(lambda: find_user(self._context.directory, handle).user, role)

    async def remove(self, handle: str) -> None:
        """Remove a member, disconnect them from the room and rotate its key. Requires the owner role.

        Args:
            handle: The member or invitee to remove. Removing yourself is the same as `leave`.

        Raises:
            NotFoundError: The room has no such member.
            ForbiddenError: This identity is not a room owner.
        """
        await self._log.remove(lambda: self._find_participant(handle))

    async def rotate(self) -> None:
        """Start a new epoch, with a new key for the current members.

        Raises:
            ForbiddenError: This identity may not rotate the room's key.
        """
        await self._log.rotate()

    async def leave(self, successor: str | None = None) -> None:
        """Leave the room.

        Args:
            successor: The handle of the member who becomes room owner. The last room owner must name a successor, or
                archive the room instead.

        Raises:
            ConstraintError: The room would be left without an owner.
        """
        await self._log.append(
            lambda: RoomLeave(successor=None if successor is None else self._find_participant(successor))
        )

    async def set_role(self, handle: str, role: RoomRole) -> None:
        """Change a member's role, with immediate effect. Requires the owner role.

        Args:
            handle: The member.
            role: "owner", "member" or "reader".

        Raises:
            NotFoundError: The room has no such member.
            ForbiddenError: This identity is not a room owner.
            ConstraintError: The change is not allowed, such as demoting the last owner.
        """
        await self._log.append(lambda: RoomSetRole(user=self._find_participant(handle), role=role))

    def _find_participant(self, handle: str) -> str:
        directory = self._context.directory
        return find_user(directory, handle, among=self._log.state.participants(directory)).user

    async def topic(self) -> str:
        """Decrypt the topic.

        Returns:
            One line of printable text. It is empty if there is no topic, or it was not encrypted for this identity.

        Raises:
            VerificationError: The node withholds the room key, or the key is invalid.
        """
        return await self._log.topic()

    async def set_topic(self, text: str) -> None:
        """Set the topic, which the node cannot read. Requires the owner role.

        Args:
            text: One line of at most 256 printable characters. An empty string clears the topic. Earlier topics stay
                in the room's log.

        Raises:
            ForbiddenError: This identity is not a room owner.
            InvalidInputError: The text is too long or not printable.
        """
        check_topic(text)
        await self._log.set_topic(text)

    async def set_retention(self, *, max_age: int | None, max_bytes: int | None) -> None:
        """Limit how much history the node keeps. Requires the owner role.

        Args:
            max_age: Maximum age of a message or file in seconds, or None for no limit.
            max_bytes: Maximum total size of the messages, not counting files, or None for no limit.

        Raises:
            ForbiddenError: This identity is not a room owner.
            InvalidInputError: A limit is out of range.
        """
        try:
            limits = RoomRetention(seconds=max_age, bytes=max_bytes)
        except ValidationError as error:
            raise InvalidInputError(
                "retention is out of range: the age must be 1 minute to 136 years, and the size 64K to 1024T"
            ) from error
        await self._log.append(lambda: limits)

    async def archive(self) -> None:
        """Make the room permanently read-only. Room owners can still remove members. Requires the owner role.

        Raises:
            ForbiddenError: This identity is not a room owner.
        """
        await self._log.append(RoomArchive)

    async def put_blob(
        self,
        source: Path | str | BinaryIO,
        name: str,
        *,
        media_type: str | None = None,
        resume: Path | str | None = None,
        progress: TransferProgress = ignore_progress,
    ) -> Blob:
        """Encrypt and upload a file.

        Args:
            source: A path, or a binary stream that is read to its end.
            name: The file name that members see, without slashes.
            media_type: A media type such as "image/png".
            resume: A private directory for the state of unfinished uploads, including their keys. With this directory,
                uploading the same path again resumes where it stopped.
            progress: Called with the bytes uploaded and the total.

        Returns:
            The file's metadata, which `send` accepts as `attachment`.

        Raises:
            ForbiddenError: This identity has no write access.
            InvalidInputError: An argument is invalid, or the file is unreadable or changed during the upload.
            TooLargeError: The file exceeds the node's size limit.
            QuotaExceededError: The storage quota is used up.
            UnavailableError: The node cannot store the file now.
        """
        return await self._blobs.put(source, name, media_type=media_type, resume=resume, progress=progress)

    async def get_blob(
        self, blob: Attachable | str, path: Path | str | BinaryIO, *, progress: TransferProgress = ignore_progress
    ) -> Blob:
        """Download and decrypt a file. An interrupted download resumes on the next call.

        Args:
            blob: The blob, its id, or a message's `attachment`.
            path: The file to create, or a binary stream to write to. A file appears only after the whole blob is
                verified. Discard a stream's content if the call raises an exception.
            progress: Called with the bytes downloaded and the total.

        Returns:
            The blob's metadata.

        Raises:
            NotFoundError: The room has no such blob.
            InvalidInputError: `path` exists or cannot be written.
            VerificationError: The blob failed verification.
        """
        return await self._blobs.get(blob, path, progress)

    async def blobs(self, *, on_rejected: Callable[[RejectedFrame], None] | None = None) -> list[Blob]:
        """List the room's files.

        Args:
            on_rejected: Called for each blob whose manifest is invalid or needs a newer unibus. The default
                logs a warning.

        Returns:
            The blobs that this identity can decrypt, sorted by name.
        """
        return await self._blobs.list(on_rejected or log_rejection)

    async def blob(self, blob: Attachable | str) -> Blob:
        """Fetch a file's metadata.

        Args:
            blob: The blob id, or a message's `attachment`.

        Returns:
            The verified metadata.

        Raises:
            NotFoundError: The room has no such blob, or it has expired.
            VerificationError: The blob's manifest failed verification.
        """
        return await self._blobs.find(blob)

    async def delete_blob(self, blob: Attachable | str) -> None:
        """Delete a file. Deleting another member's file requires the owner role.

        Args:
            blob: The blob, its id, or a message's `attachment`.

        Raises:
            NotFoundError: The room has no such blob.
            ForbiddenError: This identity may not delete the file.
        """
        await self._blobs.delete(blob)


def _check_count(name: str, value: int | None) -> None:
    if value is not None and value < 1:
        raise InvalidInputError(f"{name} must be at least 1, got {value}")


def check_deletable(room: Room, message: Message) -> None:
    """Raise `ForbiddenError` unless this identity may delete the message."""
    check_may_delete(room._log.state, room._context.user, message.sender_id)  # noqa: SLF001 - not public API


def encode_for(room: Room, data: Payload, options: SendOptions) -> bytes:
    """Validate and serialize the arguments of `room.send_nowait`. Any thread can call this."""
    is_plain = not (options or room._bot or room._to_queue) and type(data) in {bytes, str}  # noqa: SLF001 - same module
    message = to_bytes(cast("bytes | str", data)) if is_plain else room._encode(data, options)  # noqa: SLF001 - same module
    check_size(message)
    return message


def has_deletions(room: Room) -> bool:
    """Return whether any of the room's messages is deleted, which is faster than checking one message."""
    return room._log.state.deletions.count > 0  # noqa: SLF001 - a method would be public API


def outbox_of(room: Room) -> Outbox:
    """Return the room's send queue, for messages that are serialized already."""
    return room._outbox  # noqa: SLF001 - a method would be public API


def explain_send_delay(room: Room) -> str | None:
    """Return the error that holds the room's queued messages back, if one is known."""
    error = room._session.outbox.transient_error  # noqa: SLF001 - a method would be public API
    return None if error is None else error.message


def ignore_requests(room: Room) -> None:
    """Keep `room.signals` from declining requests, which another process with this identity may answer."""
    room._session.signals.declines_requests = False  # noqa: SLF001 - not public API


def sync_before_cursor(room: Room, sync_output: Callable[[], None]) -> None:
    """Call `sync_output` in a thread before each save of a durable cursor. Its `UnibusError` prevents the save."""
    room._sync_output = sync_output  # noqa: SLF001 - not public API


async def fetch_lag(room: Room, cursor: SavedCursor) -> Lag:
    """Find a durable reader's first unread message, without disturbing the reader, and return the reader's lag."""
    reader = RoomReader(room._context, room.id, lambda _: None, cursor.bookmark, follow=False, peek=True)  # noqa: SLF001 - not public API
    first_unread_at = None
    async with aclosing(reader.batches()) as batches:
        async for batch in batches:
            if message := next(iter(batch.messages), None):
                first_unread_at = frame_of(message).checkpoint.stored_at / 1_000_000
                break
    return measure_lag(first_unread_at, cursor.kept_up_at, room.retention.max_age, time.time())


def is_deleted(room: Room, sender_id: str, message_id: str) -> bool:
    """Return `Message.deleted`, for a reader that does not keep the messages."""
    return room._is_deleted(sender_id, message_id)  # noqa: SLF001 - not public API


def joined_at(room: Room) -> int:
    """Return when this identity last became a member, in Unix seconds by the clock of that record's signer."""
    return room._log.state.added_at[room._context.user]  # noqa: SLF001 - not public API


def address_to_queue(room: Room, name: str) -> Room:
    """Return a view of the room in which each message that is sent is a job for this queue only."""
    return Room(room._context, room._session, bot=room._bot, to_queue=name)  # noqa: SLF001 - not public API


def open_queue_overview(
    room: Room, *, queues: Sequence[str] = (), trusted: Sequence[str] | None = None, max_frames: int | None = None
) -> QueueOverview:
    """Return a reader of all the room's queues. Raise `InvalidInputError` for an invalid name or an unknown user."""
    for name in queues or ["any"]:
        room.queue(name, workers=trusted or ())
    context = room._context  # noqa: SLF001 - not public API
    session = room._session  # noqa: SLF001 - not public API
    return QueueOverview(context, session, room, queues=queues, trusted=trusted, max_frames=max_frames)


async def sync_logs(room: Room, since: float) -> None:
    """Sync the directory and the room's log, unless a sync began after `since` (`time.monotonic`)."""
    await room._context.replica.catch_up(room.id, since)  # noqa: SLF001 - not public API


async def verify_room_key(room: Room) -> None:
    """Raise `SealedKeyInvalidError` if this identity was given an invalid current key. The error names the sealer."""
    await room._log.get_current_key()  # noqa: SLF001 - not public API


async def follow_messages(
    room: Room, since: StartPosition, on_rejected: Callable[[RejectedFrame], None], on_refused: Callable[[], None]
) -> AsyncGenerator[Message]:
    """Like `Room.messages`, but call `on_refused` whenever the node tells the reader to try again."""
    with room._open_reader(on_rejected, parse_start(since), follow=True) as reader:  # noqa: SLF001 - not public API
        reader.on_refused = on_refused
        async with aclosing(reader.batches()) as batches:
            async for batch in batches:
                for message in batch.messages:
                    yield message
