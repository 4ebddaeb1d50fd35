"""Questions and their closing replies, and the members of the header block that they are stored in.

Any member can store anything there, so bad contents make a message a plain one. See Questions in the protocol.
"""

import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Annotated, Literal, Self

from pydantic import ConfigDict, Field, ValidationError

from unibus._util.characters import MAX_QUESTION_CHARS, trim
from unibus.errors import InvalidInputError
from unibus.model.bodies import StrictModel, UserId
from unibus.model.headers import MESSAGE_ID, TextWithMembers

DEFAULT_CHOICES = ("approve", "deny")
DEFAULT_TIMEOUT = 3600.0  # seconds
MAX_TIMEOUT = timedelta(days=7)
MAX_CHOICES = 6
MAX_CHOICE_CHARS = 32
# With its last line, a question is then short enough that no release of the web interface collapses it.
MAX_TEXT_CHARS = MAX_QUESTION_CHARS
MAX_TEXT_LINES = 22


def normalize_reply(text: str) -> str:
    """Return the form in which typed replies are compared: phones capitalize, and people end sentences."""
    text = trim(text)
    return trim(text[:-1] if text.endswith((".", "!")) else text).lower()


def _starts_with_words(text: str, words: str) -> bool:
    """Return whether `text` is `words`, followed by something that is neither a letter nor a number."""
    if text == words or not text.startswith(words):
        return False
    return unicodedata.category(text[len(words)])[0] not in "LN"


def list_alternatives(words: Sequence[str]) -> str:
    """Return "a", "a or b", "a, b or c" and so on."""
    return " or ".join(filter(None, (", ".join(words[:-1]), words[-1])))


class _Member(StrictModel):
    model_config = ConfigDict(extra="ignore")

    choices: list[str]
    approvers: Annotated[list[UserId], Field(min_length=1)]
    deadline: int  # Unix seconds


@dataclass(frozen=True, slots=True)
class Question:
    """What `Room.ask` sent. Read it from `Message.question`.

    Attributes:
        text: What is decided, without the last line that says how to reply. Show all of it, as plain text.
        choices: The possible answers, of which only the first approves. Empty if any text is an answer.
        approvers: The ids of the users who may answer.
        deadline: When it expires, by the asker's clock.
    """

    text: str
    choices: tuple[str, ...]
    approvers: tuple[str, ...]
    deadline: datetime

    def __post_init__(self) -> None:
        if not trim(self.text):
            raise InvalidInputError("the question is empty: say what is to be decided")
        chars = len(self.text)
        if chars > MAX_TEXT_CHARS or self.text.count("\n") >= MAX_TEXT_LINES:
            raise InvalidInputError(
                f"a question must be readable as a whole, in {MAX_TEXT_CHARS} characters and {MAX_TEXT_LINES} lines, "
                f"but this one has {chars} and {len(self.text.splitlines())}: shorten it"
            )
        labels = {normalize_reply(label) for label in self.choices if len(label) <= MAX_CHOICE_CHARS} - {""}
        if len(labels) != len(self.choices) or len(labels) == 1 or len(labels) > MAX_CHOICES:
            raise InvalidInputError(
                f"invalid choices {list(self.choices)!r:.200}: "
                f"give 2 to {MAX_CHOICES} different labels of at most {MAX_CHOICE_CHARS} characters"
            )

    def match(self, reply: str) -> str | None:
        """Interpret the text of a reply.

        Args:
            reply: The text. Case, surrounding space and one final `.` or `!` are ignored.

        Returns:
            The choice that it equals, or else the refusing choice that it begins with, as in "deny, use staging".
            The text itself if there are no choices. None if it is no answer.
        """
        if not self.choices:
            return trim(reply) or None
        typed = normalize_reply(reply)
        labels = {normalize_reply(label): label for label in self.choices}
        if typed in labels:
            return labels[typed]
        refusals = [form for form in list(labels)[1:] if _starts_with_words(typed, form)]
        return labels[max(refusals, key=len)] if refusals else None

    def _is_refusal(self, reply: str) -> bool:
        return self.match(reply) in self.choices[1:]

    def _encode(self) -> TextWithMembers:
        deadline = int(self.deadline.timestamp())
        member = {"choices": list(self.choices), "approvers": list(self.approvers), "deadline": deadline}
        return TextWithMembers(self.text + _last_line(self.choices), question=member)

    @classmethod
    def _decode(cls, text: str, member: object, sent_at: datetime) -> Self | None:
        try:
            fields = _Member.model_validate(member)
            # A minute more, because the asker computes the deadline before it signs the message.
            if not 0 <= fields.deadline <= sent_at.timestamp() + MAX_TIMEOUT.total_seconds() + 60:
                return None
            text = text.removesuffix(_last_line(fields.choices))
            deadline = datetime.fromtimestamp(fields.deadline, UTC)
            return cls(text, tuple(fields.choices), tuple(fields.approvers), deadline)
        except (ValueError, InvalidInputError):  # also pydantic's errors, and a deadline after the year 9999
            return None


def _last_line(choices: Sequence[str]) -> str:
    """Return the line with which a client that shows only text can take part."""
    answers = list_alternatives(choices) if choices else "your answer"
    return f"\n\nReply to this message with {answers}."


class Closing(StrictModel):
    """The asker's last reply to its question. `answer` is the id of the reply that it accepted."""

    model_config = ConfigDict(extra="ignore")

    status: Literal["answered", "expired", "withdrawn"]
    answer: Annotated[str, Field(pattern=MESSAGE_ID)] | None = None

    @classmethod
    def decode(cls, member: object) -> Self | None:
        """Parse the member `closing`, or return None if it is absent or invalid."""
        try:
            return None if member is None else cls.model_validate(member)
        except ValidationError:
            return None
