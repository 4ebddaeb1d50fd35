"""Counts the bot messages in a chain of replies, so that bots cannot answer each other forever."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from unibus.client.messages import Message
from unibus.model.numbering import MAX_NUMBER

MAX_BOT_DEPTH = 5
"""A message with this `Message.bot_depth` ends its chain: by default, bots do not react to it."""

_handled_depth = ContextVar("handled_depth", default=0)


@contextmanager
def handling(message: Message) -> Iterator[None]:
    """Count whatever the block and its tasks send as a reply to `message`, in any room and even without `reply_to`."""
    token = _handled_depth.set(message.bot_depth)
    try:
        yield
    finally:
        _handled_depth.reset(token)


def next_depth(reply_to: object) -> int:
    """Return the `bot_depth` of a message that a bot sends now."""
    depth = max(_handled_depth.get(), reply_to.bot_depth if isinstance(reply_to, Message) else 0)
    return min(depth + 1, MAX_NUMBER)
