"""A room, for applications: send and read messages, store files, manage members."""

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO

from pydantic import ValidationError

from unibus.client._blobs.blobs import RoomBlobs, silent
from unibus.client._blobs.manifests import Blob
from unibus.client._blobs.upload import Progress
from unibus.client._context import ClientContext
from unibus.client._logs.naming import find_user, pin_user
from unibus.client._reading.reader import Reader
from unibus.client._room_session import RoomSession
from unibus.client._sending.batching import PublishFuture
from unibus.client._signals.requests import Request
from unibus.client._signals.rules import EphemeralMessage
from unibus.client.messages import START, Message, Position, RejectedFrame, log_refusal, parse_position, to_bytes
from unibus.errors import InvalidInputError, NotFoundError, UnknownUserError
from unibus.model.bodies import RoomArchive, RoomLeave, RoomRename, RoomRetention, RoomRole, RoomSetRole
from unibus.model.names import check_room_name
from unibus.model.room import Room as RoomState

Since = Position | str
"""Where reading begins: "start", "now", or a position."""


class Room:
    """A room on a bus. Made by `Bus.room` and `Bus.create_room`; everything it shows is verified.

    `id` stays the same whatever the room is called.
    """

    def __init__(self, context: ClientContext, session: RoomSession) -> None:
        self.id = session.log.id
        self._context = context
        self._session = session
        self._log = session.log
        self._outbox = session.outbox
        self._signals = session.signals
        self._blobs = RoomBlobs(context, session.log)

    def __repr__(self) -> str:
        return f"<Room {self.name!r}, {self.id}>"

    @property
    def state(self) -> RoomState:
        """The state after the room's log, up to the last announcement that was followed; `archived` is part of it."""
        return self._log.state

    @property
    def name(self) -> str:
        return self.state.name

    @property
    def members(self) -> dict[str, RoomRole]:
        """Who is in the room now, by handle."""
        directory = self._context.directory
        return {directory.handle_of(user): role for user, role in self.state.members(directory).items()}

    async def send(self, data: str | bytes) -> Position:
        """Send one message; returns its position once the bus has stored it.

        Raises Forbidden, NotFoundError when this identity may not write here (any more), TooLargeError, QuotaExceededError when it has
        stored more than the bus has room left, BrokerUnavailableError when the bus did not take it within the timeout.
        """
        await self._outbox.room_to_post()
        return await self.send_nowait(data)

    def send_nowait(self, data: str | bytes) -> PublishFuture:
        """Queue one message without waiting. Await the result for its position, or for the error.

        Messages that are queued while others are being sent share a frame. In a long loop, await `wait_writable` from
        time to time.
        """
        return self._outbox.post(to_bytes(data))

    async def wait_writable(self) -> None:
        """Wait while the queue is full. Raises as `flush`, so that a program that posts without end hears of it."""
        await self._outbox.room_to_post()
        self._outbox.check()

    async def flush(self) -> None:
        """Wait until everything that was queued is stored or has failed.

        Raises the first error since the last call, except those that were raised where a message was awaited.
        """
        await self._outbox.drain()

    async def messages(
        self, since: Since = "now", *, follow: bool = True, on_rejected: Callable[[RejectedFrame], None] | None = None
    ) -> AsyncGenerator[Message, None]:
        """Messages after `since`, without end: each once, in the bus's order, whatever happens in between.

        `since` is "start", "now", or a position, also as the text that it is shown as.

        Without `follow` it ends after those that are stored by now; where that is, the server says.

        `on_rejected` hears of frames that do not verify; by default they go to the log as warnings. Raises NotFoundError
        when this identity is removed, UnknownUserError when it is revoked, Untrusted errors when the server's logs do not hold,
        KeyStoreError when the `state` file cannot be written.
        """
        if since == "now":
            start = None
        elif since == "start":
            start = START
        else:
            start = since if isinstance(since, Position) else parse_position(since)
        reader = Reader(self._context, self.id, on_rejected or log_refusal, start, follow=follow)
        self._session.readers.add(reader)
        try:
            async with aclosing(reader.messages()) as frames:
                async for messages in frames:
                    for message in messages:
                        yield message
        except (NotFoundError, UnknownUserError) as error:
            self._session.end(error)
            raise
        finally:
            self._session.readers.discard(reader)

    async def signal(self, data: str | bytes) -> None:
        """Send what is not stored to the members who listen now, such as that one is typing. At most 64 KiB.

        Nothing says whether it arrived. Raises Forbidden, NotFoundError when this identity may not write here, TooLargeError,
        BrokerUnavailableError.
        """
        await self._signals.signal(to_bytes(data))

    async def signals(
        self, *, on_rejected: Callable[[RejectedFrame], None] | None = None
    ) -> AsyncGenerator[EphemeralMessage, None]:
        """The other members' signals from now on, without end. Who takes them too slowly gets the newest.

        `on_rejected` hears of those that do not verify, by default the log does. Raises as `messages`, and Forbidden
        when the room is archived.
        """
        with self._signals.hearing(on_rejected or log_refusal) as heard:
            await self._signals.listen(write=False)
            while True:
                yield await heard.get()

    async def request(self, handle: str, data: str | bytes, *, timeout: float = 2.0) -> bytes:
        """The answer of the member called `handle`, who alone can read the question. Nothing of it is stored.

        `timeout` is in seconds. Raises Unanswered when it is over, NoRespondersError when they do not listen, Declined when
        they do not answer, NotFoundError, Forbidden when they or this identity may not write here, TooLargeError, BrokerUnavailableError.
        """
        return await self._signals.ask(partial(self._member, handle), handle, to_bytes(data), timeout)

    async def _member(self, handle: str) -> str:
        """The current member called `handle`. Raises NotFoundError."""
        if self._context.link.up(self.id) is not None:  # else nothing was heard of who is called what
            with suppress(NotFoundError):
                return find_user(self._context.directory, handle, among=self.state.roles).user
        await self._log.catch_up()
        return find_user(self._context.directory, handle, among=self.state.roles).user

    async def requests(
        self, *, on_rejected: Callable[[RejectedFrame], None] | None = None
    ) -> AsyncGenerator[Request, None]:
        """Questions to this identity from now on, without end; reply with `respond`. As `signals` otherwise."""
        with self._signals.answering(on_rejected or log_refusal) as asked:
            await self._signals.listen(write=True)
            while True:
                yield await asked.get()

    async def listen(self) -> None:
        """Return once signals come in, so that nothing sent from here on is missed. `signals` begins with it, too.

        And questions, where `requests` is being gone through.
        """
        await self._signals.listen(write=self._signals.answers)

    @property
    def signals_dropped(self) -> int:
        """How many signals and questions were lost here because they were not taken fast enough."""
        return self._signals.dropped

    async def add(self, handle: str, role: RoomRole = "member") -> None:
        """Add the user called `handle`. Raises NotFoundError, Forbidden, ConstraintError."""
        await self._log.add(pin_user(self._context.directory, handle), role)

    async def remove(self, handle: str) -> None:
        """Remove a member: cut off at once, and everything from now on is under a key that they never get.

        Oneself: as `leave`.
        """
        await self._log.remove(pin_user(self._context.directory, handle, among=self.state.roles))

    async def rotate(self) -> None:
        """Start a new epoch, with a new key for the current members."""
        await self._log.rotate()

    async def leave(self, successor: str | None = None) -> None:
        """Leave the room. Its last owner names a successor by handle, or archives the room. Raises ConstraintError."""
        heir = (
            pin_user(self._context.directory, successor, among=self.state.roles)
            if successor is not None
            else lambda: None
        )
        await self._log.append(lambda: RoomLeave(successor=heir()))

    async def set_role(self, handle: str, role: RoomRole) -> None:
        """Change a member's role; a reader's right to write ends at once. Raises Forbidden, ConstraintError."""
        user = pin_user(self._context.directory, handle, among=self.state.roles)
        await self._log.append(lambda: RoomSetRole(user=user(), role=role))

    async def rename(self, name: str, *, unique: bool = False) -> None:
        """Give the room another name. Raises Forbidden, InvalidInputError; `unique` is as in `Bus.create_room`."""
        if unique and name != self.name:
            await self._context.resolver.check_unused(name)
        renamed = RoomRename(name=check_room_name(name))
        await self._log.append(lambda: renamed)
        await self._context.resolver.pin(renamed.name, self.id)

    async def set_retention(self, *, max_age: int | None, max_bytes: int | None) -> None:
        """Keep messages for at most `max_age` seconds, and at most `max_bytes` of them; None is no limit.

        Raises Forbidden, InvalidInputError.
        """
        try:
            limits = RoomRetention(seconds=max_age, bytes=max_bytes)
        except ValidationError as error:
            raise InvalidInputError(
                "a room keeps 1 minute to 136 years of messages, and 64K to 1024T of them"
            ) from error
        await self._log.append(lambda: limits)

    async def archive(self) -> None:
        """Close the room for good: it stays readable for its members, and nothing is added. Raises Forbidden."""
        await self._log.append(RoomArchive)

    async def put_blob(
        self,
        source: Path | str | BinaryIO,
        name: str,
        *,
        media_type: str | None = None,
        resume: Path | str | None = None,
        progress: Progress = silent,
    ) -> str:
        """Store the file at a path, or all that a stream gives, encrypted; returns the blob's id.

        `name` is what members see, without slashes, and `media_type` is such as image/png.

        `resume` is a directory (0700) that keeps the key of an unfinished upload, so that storing the same file again
        goes on where it was cut. `progress` is told how many bytes are done, and of how many. Raises Forbidden,
        QuotaExceededError, TooLargeError, StorageUnavailableError, Unreachable; InvalidInputError, also when the file changes meanwhile.
        """
        return await self._blobs.put(source, name, media_type=media_type, resume=resume, progress=progress)

    async def get_blob(self, blob: Blob | str, path: Path | str, *, progress: Progress = silent) -> Blob:
        """Fetch `blob`, or the one with that id, into a new file at `path`, which is there once all of it was verified.

        Raises NotFoundError, InvalidInputError when there is something at `path`, BlobInvalidError and other Untrusted errors,
        Unreachable.
        """
        return await self._blobs.get(blob, Path(path), progress)

    async def blobs(self, *, on_rejected: Callable[[RejectedFrame], None] | None = None) -> list[Blob]:
        """The room's blobs, by name. `on_rejected` hears of those that do not verify; by default the log does."""
        return await self._blobs.list(on_rejected or log_refusal)

    async def blob(self, blob: str) -> Blob:
        """What is known of the blob with the id `blob`. Raises NotFoundError, Untrusted errors."""
        return await self._blobs.find(blob)

    async def delete_blob(self, blob: Blob | str) -> None:
        """Delete `blob`, or the one with that id: one's own, or any as an owner. Raises NotFoundError, Forbidden."""
        await self._blobs.delete(blob)
