"""Marks a bot's messages with their chain and depth, and cuts chains off, so that bots cannot flood each other."""

from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from hashlib import sha256

from unibus.client.messages import BotMark, Message
from unibus.model.numbering import MAX_NUMBER

DEFAULT_MAX_DEPTH = 5
MAX_REMEMBERED = 10_000  # pairs of a chain and a sender
_RESULT_DEPTH = 2  # a person asks, a bot hands out tasks, and other bots send the results


class BotChains:
    """Decides which messages one bot should leave unanswered, for a program that does not use `Bot`. Provisional.

    A chain is a run of bot messages that answer one another, and ends at `max_depth`. Branching is limited too: beyond
    depth 2, a message is cut off if the bot has already answered the same sender `max_depth / 2` times (rounded up) in
    that chain. Messages without the bot mark are never cut off.

    Args:
        max_depth: The `Message.bot_depth` at which a chain ends.
    """

    def __init__(self, max_depth: int = DEFAULT_MAX_DEPTH) -> None:
        self._max_depth = max_depth
        self._max_answers = (max_depth + 1) // 2  # enough for two bots to take turns up to `max_depth`
        # The ids of the answered messages, by chain and sender. A sender can forge the chain but not their own id, so a
        # forged chain uses up only that sender's allowance of answers.
        self._answered = OrderedDict[tuple[str, str], set[str]]()

    def explain_cutoff(self, message: Message) -> str | None:
        """Check whether the bot may react to a message.

        Args:
            message: A message that the bot has received.

        Returns:
            The reason to skip the message, or None if the bot may react.
        """
        depth = message.bot_depth
        answered = self._answered.get((message.bot_chain, message.sender_id), ())
        if message.bot and depth >= self._max_depth:
            return f"cut off a chain of {depth} bot messages; the limit is {self._max_depth}"
        if depth > _RESULT_DEPTH and len(answered) >= self._max_answers and message.id not in answered:
            return f"cut off a chain of bot messages: already answered {len(answered)} from {message.handle} in it"
        return None

    def handling(self, message: Message) -> AbstractContextManager[None]:
        """Count whatever a `with` block and its tasks send as an answer to a message, in any room.

        Args:
            message: The message that the block reacts to. Only a client with `bot=True` marks and counts answers.

        Returns:
            The context manager.
        """
        return handling(message, self._record_answer)

    def _record_answer(self, message: Message) -> None:
        if message.bot:
            answered = self._answered.setdefault((message.bot_chain, message.sender_id), set())
            if len(answered) < self._max_answers:
                answered.add(message.id)
            if len(self._answered) > MAX_REMEMBERED:
                self._answered.popitem(last=False)


@dataclass(slots=True)
class _Cause:
    message: Message
    on_answer: Callable[[Message], None]
    answers: int = 0


_cause = ContextVar[_Cause | None]("cause", default=None)


@contextmanager
def handling(message: Message, on_answer: Callable[[Message], None] = lambda _: None) -> Iterator[None]:
    """Mark whatever the block and its tasks send as a reply to `message`, in any room and even without `reply_to`."""
    token = _cause.set(_Cause(message, on_answer))
    try:
        yield
    finally:
        _cause.reset(token)


def next_mark(reply_to: object) -> BotMark:
    """Return the mark of a message that a bot sends now, and count it as an answer."""
    parent = reply_to if isinstance(reply_to, Message) else None
    number = 0
    if (cause := _cause.get()) is not None:
        cause.on_answer(cause.message)
        number = cause.answers
        cause.answers += 1
        if parent is None or parent.bot_depth <= cause.message.bot_depth:
            parent = cause.message
    if parent is None:
        return BotMark(1, None)
    depth = min(parent.bot_depth + 1, MAX_NUMBER)
    chain = parent.bot_chain
    # Each answer after the first starts its own chain. All bots derive the same chain ids, so the number of chains
    # stays bounded.
    if number:
        chain = sha256(f"{chain} {depth} {number}".encode()).hexdigest()[:32]
    return BotMark(depth, chain)
