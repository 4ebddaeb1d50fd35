"""The life of one question: it is answered, and then closed by its asker. No I/O or clocks."""

from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal

from unibus.client._attention.alerts import stored_at
from unibus.client.messages import Message, closing_of
from unibus.model.questions import Closing, Question

QuestionStatus = Literal["open", "answered", "decided", "expired", "withdrawn"]


def is_from_person(message: Message) -> bool:
    """Return whether a message is neither a bot's nor relayed by a gateway, which passes on what anyone writes."""
    return not message.bot and message.source is None


def is_late(question: Question, reply: Message) -> bool:
    """Return whether an answer was signed or stored too late to count. The asker's own clock may be slow.

    A refusal is never late, or a wrong time could void it and let another person's approval count.
    """
    answered_at = max(reply.sent_at, stored_at(reply))
    return answered_at >= question.deadline and not question._is_refusal(reply.text)  # noqa: SLF001 - not public


@dataclass(slots=True, eq=False)
class QuestionState:
    """A question and its replies so far. Get it from `OpenItems`. Provisional.

    Attributes:
        message: The message that asks.
        question: The question in that message.
        closing_id: The id of the asker's closing reply, once there is one.
    """

    message: Message
    question: Question
    _may_write: Callable[[str], bool] = field(repr=False)
    closing_id: str | None = None
    _replies: list[Message] = field(default_factory=list, repr=False)  # each device's first answer and first refusal
    _closing: Closing | None = field(default=None, repr=False)

    @property
    def answer(self) -> Message | None:
        """The reply that the asker accepted. Until the asker closes the question, the reply that would count now.

        A refusal also counts if the asker overlooked it, and closed the question as expired.
        """
        if self._closing is None:
            return self._counting_answer()
        if self._closing.status == "expired":
            return self._counting_refusal()
        accepted = self._closing.answer if self._closing.status == "answered" else None
        return next((reply for reply in self._replies if reply.id == accepted and not reply.deleted), None)

    @property
    def outcome(self) -> Message | None:
        """The reply that the asker acts on. That is `answer`, unless a refusal was stored just before the closing."""
        answer = self.answer
        refusal = self._counting_refusal()
        return refusal if answer and refusal else answer

    @property
    def answer_missing(self) -> bool:
        """Whether the asker says that it accepted an answer which was deleted, or never was in the room."""
        return self._closing is not None and self._closing.status == "answered" and self.answer is None

    @property
    def closed(self) -> bool:
        """Whether the question was closed by its asker, or deleted.

        A question that has only passed its deadline may still have an unread reply.
        """
        return self._closing is not None or self.message.deleted

    def status(self, now: datetime) -> QuestionStatus:
        """Say where the question stands.

        Args:
            now: The current time, with a time zone.

        Returns:
            "open", "answered", "decided", "expired" or "withdrawn". An "answered" question becomes "decided" when the
            asker accepts `answer`, or at the deadline if `answer` is a refusal. The status is also "withdrawn" if the
            asker claims an answer that is not in the room.
        """
        if self.message.deleted:
            return "withdrawn"
        if self._closing is not None:
            if self.answer:
                return "decided"
            return "expired" if self._closing.status == "expired" else "withdrawn"
        if now >= self.question.deadline:
            return "decided" if self._counting_refusal() else "expired"
        return "answered" if self.answer else "open"

    def _counting_answer(self) -> Message | None:
        """Return the first refusal that is still valid, or else the first such answer."""
        valid = [reply for reply in self._replies if self._is_valid(reply) and not is_late(self.question, reply)]
        refusals = [reply for reply in valid if self._is_refusal(reply)]
        return next(iter(refusals or valid), None)

    def _counting_refusal(self) -> Message | None:
        reply = self._counting_answer()
        return reply if reply and self._is_refusal(reply) else None

    def _is_valid(self, reply: Message) -> bool:
        return not reply.deleted and not reply.device_revoked and self._may_write(reply.sender_id)

    def _is_refusal(self, reply: Message) -> bool:
        return self.question._is_refusal(reply.text)  # noqa: SLF001 - not public

    def _is_from_asker(self, message: Message) -> bool:
        return (message.sender_id, message.source) == (self.message.sender_id, self.message.source)

    def _is_answer(self, message: Message) -> bool:
        is_eligible = message.sender_id in self.question.approvers and is_from_person(message)
        return is_eligible and message.reply_to == self.message.id and self.question.match(message.text) is not None

    def _add_reply(self, message: Message) -> None:
        if self._closing is not None:
            return
        if self._is_from_asker(message) and (closing := closing_of(message)):
            self._closing = closing
            self.closing_id = message.id
        elif self._is_answer(message):
            self._replies = [reply for reply in self._replies if not reply.deleted]
            earlier = [reply for reply in self._replies if reply.device_id == message.device_id]
            is_first_refusal = self._is_refusal(message) and not any(map(self._is_refusal, earlier))
            if not earlier or is_first_refusal:
                self._replies.append(message)
