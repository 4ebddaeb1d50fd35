"""Desktop notifications."""

from typing import Literal

from unibus import Message
from unibus.apps.notification import read_link
from unibus.apps.ui.views import View
from unibus.apps.ui.views.messages import summarize

Kind = Literal["urgent", "mention", "high", "normal", "low"]
IMPORTANT: frozenset[Kind] = frozenset({"urgent", "mention"})
MAX_LINES = 4  # about as many as a desktop shows


class LineView(View):
    """One message in a notification. `text` has no line breaks, so it cannot pose as another sender's line."""

    handle: str
    text: str
    link: str | None


class NotificationView(View):
    """`count` messages of one kind, up to `position`. `lines` are the latest of them, newest first."""

    kind: Kind
    count: int
    position: str
    lines: list[LineView]


def notification_view(kind: Kind, messages: list[Message]) -> NotificationView:
    """Merge messages, given oldest first."""
    lines = [
        LineView(
            handle=message.handle, text=" ".join(summarize(message).split()), link=read_link(message.headers) or None
        )
        for message in reversed(messages[-MAX_LINES:])
    ]
    return NotificationView(kind=kind, count=len(messages), position=str(messages[-1].position), lines=lines)
