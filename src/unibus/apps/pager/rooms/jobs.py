"""Recognizes submitted jobs and their results, which are meant for programs and so notify nobody."""

from unibus import Message
from unibus.apps.pager.rooms.kinds import mentions_user
from unibus.client.messages import SUBMITTED_HEADER, submitted_to

MAX_REMEMBERED = 1000
JOB_SOURCE = "job"  # of a reply that a job's command sends by itself


class SubmittedJobs:
    """Remembers a room's latest submitted jobs, because only a handler's return value says that it answers one."""

    def __init__(self) -> None:
        self._ids: dict[str, None] = {}  # oldest first

    def add(self, message: Message) -> None:
        """Take any message of the room."""
        if submitted_to(message) is None:
            return
        self._ids[message.id] = None
        if len(self._ids) > MAX_REMEMBERED:
            del self._ids[next(iter(self._ids))]

    def is_quiet(self, message: Message, handle: str) -> bool:
        """Return whether a message is a submitted job or its result, but no alert, question or mention of `handle`."""
        if submitted_to(message) is None and not self._is_result(message):
            return False
        return message.alert is None and message.question is None and not mentions_user(message, handle)

    def _is_result(self, message: Message) -> bool:
        if message.reply_to is None or not (message.bot or message.source == JOB_SOURCE):
            return False
        return message.reply_to in self._ids or SUBMITTED_HEADER in message.headers
