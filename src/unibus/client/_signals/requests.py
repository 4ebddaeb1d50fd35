"""Questions between two members: those that were asked here and wait for an answer, and those that came in.

An answer counts only if it comes from the member who was asked, with the random id that was encrypted in the question.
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
    """One verified question: `sender` is a member's public nkey, `handle` their name, `data` what they ask."""

    room: str
    sender: str
    handle: str
    data: bytes
    sent_at: datetime
    _id: bytes = field(repr=False)
    _send: Send = field(repr=False)

    @property
    def text(self) -> str:
        """`data` as UTF-8 text; what is not UTF-8 is replaced."""
        return self.data.decode(errors="replace")

    async def respond(self, data: str | bytes) -> None:
        """Answer; who asked takes the first one that comes in time. While the bus is away it is lost, as signals are.

        Raises InvalidInputError, TooLargeError, Forbidden.
        """
        await self._send(self.sender, Directed(ANSWER, self._id, check_size(to_bytes(data))))

    async def decline(self, reason: str = "") -> None:
        """Say that there will be no answer. Raises as `respond`."""
        await self._send(self.sender, Directed(DECLINED, self._id, check_size(to_bytes(reason))))


@dataclass(frozen=True, slots=True, eq=False)
class Asked:
    """One question on its way to `target`, called `handle`. The bus names it by `token` and never sees the `id`."""

    target: str
    handle: str
    answer: "asyncio.Future[bytes]"
    id: bytes = field(default_factory=lambda: secrets.token_bytes(ID_BYTES))
    token: str = field(default_factory=lambda: b64u(secrets.token_bytes(16)))


class Book:
    """The questions that wait for their answers."""

    def __init__(self) -> None:
        self._waiting: dict[bytes, Asked] = {}

    @contextmanager
    def asking(self, target: str, handle: str) -> Generator[Asked, None, None]:
        """A question that is waited for until the end of the block."""
        asked = Asked(target, handle, asyncio.get_running_loop().create_future())
        self._waiting[asked.id] = asked
        try:
            yield asked
        finally:
            del self._waiting[asked.id]
            if not asked.answer.cancel() and not asked.answer.cancelled():
                asked.answer.exception()  # also where it came too late for anybody to hear it

    def answered(self, sender: str, said: Directed) -> None:
        """Take an answer. One that nobody waits for, any more, is passed over. Raises FrameInvalidError for another's."""
        asked = self._waiting.get(said.id)
        if asked is None:
            return
        if asked.target != sender:
            raise FrameInvalidError(f"an answer to a question that {asked.handle} was asked, from somebody else")
        if said.kind == ANSWER:
            settle(asked.answer, said.data)
        else:
            reason = said.data.decode(errors="replace")
            settle(asked.answer, RequestDeclinedError(f"{asked.handle} declines: {reason}" if reason else ""))

    def absent(self, token: str) -> None:
        """The bus found nobody who hears the question called `token`."""
        for asked in self._waiting.values():
            if asked.token == token:
                settle(asked.answer, NoRespondersError(f"{asked.handle} is not listening in this room now"))

    def fail(self, error: UnibusError) -> None:
        """No answer can come any more."""
        for asked in self._waiting.values():
            settle(asked.answer, error)
