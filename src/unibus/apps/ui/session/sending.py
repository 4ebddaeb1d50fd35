"""Sends a message that was written in a page."""

from collections.abc import Awaitable, Callable
from functools import partial

from pydantic import BaseModel

from unibus import Client, Message, Position
from unibus.apps._rendering.body import choose_content_type, may_be_code
from unibus.apps.ui.session.timeline import RoomTimeline
from unibus.apps.ui.wording import TOO_LONG
from unibus.errors import NotFoundError, TooLargeError

type Renderer = Callable[[Callable[[], str | None]], Awaitable[str | None]]


class UnsendableError(Exception):
    """The interface refuses a message. The text is meant for the page, whoever its user is."""


class Reference(BaseModel, extra="allow"):
    """A message, and a position at or shortly after it."""

    id: str
    near: str


class OutgoingMessage(BaseModel, extra="forbid"):
    """A message as a page submits it.

    Attributes:
        id: The idempotency key.
        blob: The id of an uploaded file.
        attempted: The message was submitted before, possibly to an earlier launch.
        shown: The page has shown all of the question that this replies to, with its buttons.
    """

    id: str
    text: str = ""
    markdown: bool = False
    reply_to: Reference | None = None
    blob: str | None = None
    attempted: bool = False
    shown: bool = False


async def send_message(client: Client, feed: RoomTimeline, message: OutgoingMessage, render: Renderer) -> Position:
    """Send a message once, however often it is submitted. `render` runs a slow function outside the event loop."""
    if feed.room.is_direct:
        await client.room(feed.room.id)  # after an outage, this fetches what has changed
    if feed.is_abandoned:
        raise UnsendableError(f"{feed.room.name.removeprefix('@')} is no longer in this conversation")
    reply_to: Message | str | None = None
    if target := message.reply_to:
        try:
            reply_to = await feed.history.find(target.id, Position.parse(target.near))
        except NotFoundError:
            reply_to = target.id  # the reply is still sent, without a hint
    if isinstance(reply_to, Message) and _approves(message.text, reply_to) and not message.shown:
        raise UnsendableError("this reply would approve a question: read all of it, and then use its button")
    choose = partial(choose_content_type, message.text, markdown=message.markdown)
    if may_be_code(message.text):
        content_type = await render(choose)
    else:  # without waiting for what others render
        content_type = choose()
    try:
        return await feed.sender.send(
            message.id, message.text, reply_to, message.blob, content_type=content_type, attempted=message.attempted
        )
    except TooLargeError as error:
        raise UnsendableError(TOO_LONG) from error


def _approves(text: str, message: Message) -> bool:
    question = message.question
    return question is not None and question.match(text) in question.choices[:1]
