"""Request/reply between two members.

A reply is accepted only from the request's recipient, and only with the random id that was encrypted in the request.
"""

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Generator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime

from unibus.client._signals.rules import ANSWER, DECLINED, ID_BYTES, Directed, check_size
from unibus.client.messages import to_bytes
from unibus.crypto.encoding import b64u
from unibus.errors import FrameInvalidError, NoRespondersError, RequestDeclinedError, UnibusError
from unibus.tasks import settle

Send = Callable[[str, Directed], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Request:
    """A verified request from another member, as yielded by `Room.requests`.

    Attributes:
        room: The room id.
        sender: The sender's public nkey.
        handle: The sender's handle.
        data: The payload.
        sent_at: When it was sent, by the sender's clock.
    """

    room: str
    sender: str
    handle: str
    data: bytes
    sent_at: datetime
    _id: bytes = field(repr=False)
    _send: Send = field(repr=False)

    @property
    def text(self) -> str:
        """The payload decoded as UTF-8, with invalid bytes replaced."""
        return self.data.decode(errors="replace")

    async def respond(self, data: str | bytes) -> None:
        """Send a reply. The requester uses the first one. If the bus is unavailable, the reply is dropped.

        Args:
            data: Payload, at most 64 KiB. Text is encoded as UTF-8.

        Raises:
            InvalidInputError: `data` is neither text nor bytes.
            TooLargeError: `data` is too large.
            ForbiddenError: This identity no longer has write access.
        """
        await self._send(self.sender, Directed(ANSWER, self._id, check_size(to_bytes(data))))

    async def decline(self, reason: str = "") -> None:
        """Decline the request, so that the requester gets a `RequestDeclinedError`.

        Args:
            reason: Text for the requester's error message, at most 64 KiB.

        Raises:
            TooLargeError: `reason` is too large.
            ForbiddenError: This identity no longer has write access.
        """
        await self._send(self.sender, Directed(DECLINED, self._id, check_size(to_bytes(reason))))


@dataclass(frozen=True, slots=True, eq=False)
class Asked:
    """An outgoing request. The broker sees its `token` in the reply subject, but never its `id`."""

    target: str
    handle: str
    answer: "asyncio.Future[bytes]"
    id: bytes = field(default_factory=lambda: secrets.token_bytes(ID_BYTES))
    token: str = field(default_factory=lambda: b64u(secrets.token_bytes(16)))


class Book:
    """Matches replies to pending requests."""

    def __init__(self) -> None:
        self._waiting: dict[bytes, Asked] = {}

    @contextmanager
    def asking(self, target: str, handle: str) -> Generator[Asked, None, None]:
        """Register a request for the duration of the block."""
        asked = Asked(target, handle, asyncio.get_running_loop().create_future())
        self._waiting[asked.id] = asked
        try:
            yield asked
        finally:
            del self._waiting[asked.id]
            if not asked.answer.cancel() and not asked.answer.cancelled():
                asked.answer.exception()  # mark a late error as retrieved

    def answered(self, sender: str, said: Directed) -> None:
        """Resolve the request that a reply belongs to. Unknown and late replies are ignored.

        Raises:
            FrameInvalidError: The reply is not from the request's recipient.
        """
        asked = self._waiting.get(said.id)
        if asked is None:
            return
        if asked.target != sender:
            raise FrameInvalidError(f"another member replied to a request that was sent to {asked.handle}")
        if said.kind == ANSWER:
            settle(asked.answer, said.data)
        else:
            reason = said.data.decode(errors="replace")
            settle(
                asked.answer, RequestDeclinedError(f"{asked.handle} declined the request: {reason}" if reason else "")
            )

    def absent(self, token: str) -> None:
        """Fail the request for which the broker reported no responders."""
        for asked in self._waiting.values():
            if asked.token == token:
                settle(asked.answer, NoRespondersError(f"{asked.handle} is not listening in this room now"))

    def fail(self, error: UnibusError) -> None:
        """Fail all pending requests."""
        for asked in self._waiting.values():
            settle(asked.answer, error)
