"""Encrypts what one identity sends to one room, with the current rights, key and heads, and a new nonce each time.

Must never use a key that a former member has, nor use a counter of a session twice. So it seals in one event loop only:
two threads could take the same counter, and a fork, as `multiprocessing` makes, goes on with all that there were.
"""

import asyncio
import secrets
import time
from collections.abc import Sequence
from typing import Protocol

from unibus.client._context import ClientContext
from unibus.client._logs.room_log import RoomLog
from unibus.crypto.frames import MAX_COUNTER, MAX_FRAME, MESSAGES, SESSION_BYTES, Content, Purpose, seal_frame
from unibus.crypto.heads import Head
from unibus.crypto.roomkey import pair_key
from unibus.errors import ForbiddenError, InvalidInputError


def unix_ms() -> int:
    """The time now, in Unix milliseconds."""
    return int(time.time() * 1000)


class Seal(Protocol):
    """Makes one frame of `messages`, under what was current when this was made.

    If `reader` is given, the public sealing key of a member, nobody else can read it.

    `sent_at` is the timestamp shown to readers, in Unix milliseconds. It defaults to now.
    """

    def __call__(
        self,
        messages: Sequence[bytes],
        purpose: Purpose = MESSAGES,
        *,
        reader: bytes | None = None,
        sent_at: int | None = None,
    ) -> bytes: ...


class Session:
    """What one sender has sealed under one key of one epoch; see `crypto.frames`.

    `most_bytes` is how much that may be at most. A sender that starts anew begins another session, so a budget that was
    half used is never taken up again.
    """

    def __init__(self, epoch: int, most_bytes: int) -> None:
        self.epoch = epoch
        self.id = secrets.token_bytes(16)
        self.counter = self.bytes = 0
        self._most_bytes = most_bytes

    @property
    def spent(self) -> bool:
        """Whether its key must not be used again: another frame might exceed what is safe."""
        return self.counter >= MAX_COUNTER or self.bytes + MAX_FRAME > self._most_bytes


class Sealer:
    """Seals for one room."""

    def __init__(self, context: ClientContext, room: RoomLog, *, session_bytes: int = SESSION_BYTES) -> None:
        self._session_bytes = session_bytes
        self._loop = asyncio.get_running_loop()
        self._context = context
        self._room = room
        self._session: Session | None = None
        self._heads: tuple[Head, Head] | None = None
        self._seal: Seal | None = None
        self._stale_generation = 0
        self._synced_generation = 0

    def mark_stale(self) -> None:
        """Require a refresh of the logs, started after this call, before anything more is sealed."""
        self._stale_generation += 1

    async def ready(self, doubt: bool) -> Seal:
        """What seals frames now, after asking for news if there is `doubt`. Raises Forbidden, NotFoundError, UnknownUserError."""
        context, room = self._context, self._room
        directory, contradiction = context.directory, context.replica.contradiction
        doubt = doubt or context.replica.lied(room.id)
        # What this client knows may be old: ask before refusing, and before trying for ever.
        refresh = doubt or bool(contradiction(room.state)) or not room.state.may_write(context.user, directory)
        while True:
            generation = self._stale_generation
            if refresh or generation > self._synced_generation:
                await room.catch_up()
                refresh = False
                self._synced_generation = max(self._synced_generation, generation)
                continue
            if not room.state.may_write(context.user, directory):
                why = "it is archived" if room.state.archived else "you are a reader"
                raise ForbiddenError(f"the room {room.name!r} takes no messages from you: {why}")
            heads = (room.state.head, directory.head)
            going = self._session is not None and not self._session.spent
            if self._seal is not None and self._heads == heads and going and not contradiction(room.state):
                return self._seal
            if room.state.rotation_due(directory):
                await room.rotate(due=True)
                continue
            key = await room.current_key()
            # While the key was on its way somebody may have left or lost a right: what was judged must still be so.
            if (room.state.head, directory.head) == heads and generation == self._stale_generation:
                return self._renew(key, heads)

    def abandon(self) -> None:
        """Begin another session before anything more is sealed: a frame of this one was not stored in its place."""
        self._session = self._seal = None

    def _renew(self, key: bytes, heads: tuple[Head, Head]) -> Seal:
        state, identity = self._room.state, self._context.identity
        session = self._session
        if session is None or session.epoch != state.epoch.number or session.spent:
            session = self._session = Session(state.epoch.number, self._session_bytes)
        ref = state.epoch_ref(session.epoch)

        def seal(
            messages: Sequence[bytes],
            purpose: Purpose = MESSAGES,
            *,
            reader: bytes | None = None,
            sent_at: int | None = None,
        ) -> bytes:
            if not _runs(self._loop):
                raise InvalidInputError(
                    "a bus is used in the thread and process that it was made in: connect in others, too"
                )
            content = Content(unix_ms() if sent_at is None else sent_at, *heads, tuple(messages))
            under = key if reader is None else pair_key(key, identity, reader)
            frame = seal_frame(identity.signing, under, ref, session.id, session.counter, content, purpose)
            session.counter += 1
            session.bytes += len(frame)
            return frame

        self._heads, self._seal = heads, seal
        return seal


def _runs(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether this is called from `loop`, in the process that began it."""
    try:
        return asyncio.get_running_loop() is loop
    except RuntimeError:  # as in a fork that goes on with it
        return False
