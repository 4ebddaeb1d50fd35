"""A message as plain text, for notifications, quotes and searches."""

import re
from typing import NamedTuple

from unibus import Message, Question
from unibus._util.text import join, shorten
from unibus.apps._rendering.body import MAX_UNFORMATTED_CHARS, unformat
from unibus.apps._rendering.emoji import find_emoji
from unibus.model.alerts import read_link, strip_links
from unibus.model.characters import MAX_QUESTION_CHARS, excerpt, reveal, reveal_question
from unibus.model.questions import split_question

MAX_SUMMARY_CHARS = 140
MAX_HEADLINE_CHARS = 80
MAX_EMOJI = 3
MAX_LINK_CHARS = 100
# About as much as a phone shows of an expanded notification.
MAX_DETAIL_CHARS = 500
MAX_DETAIL_LINES = 8
# Of a failed job. A phone must not cut off the last line.
MAX_OUTPUT_CHARS = 300
MAX_OUTPUT_LINES = 3
SHORTENED = "Shortened. Open the question to read all of it."
_BLOCK_MARK = "▸ "  # no shell gives it a meaning, unlike > and |
_DIRECTORY_LABEL = "working directory: "  # starts the block of `unibus hook`
# How a check's alert, and the recipe for cron, follow up a job's output. Installed crontabs send only this text.
_FAILED_JOB = re.compile(
    r"(?P<output>.*)\n(?P<status>[Ee]xit status (?:-?\d+|[A-Z][A-Z\d+]+)|It reported a failure\.)"
    r"(?=\s*\Z|\n\nThe check |\n+\()",  # only our own remarks follow; in the middle of a log, a status is no result
    re.DOTALL,
)


class Preview(NamedTuple):
    """What a notification shows of one message. Invisible characters are spelled out."""

    headline: str
    details: str


class _Failure(NamedTuple):
    """A failed job's exit status, the last lines of its output, and the lines that follow the exit status."""

    status: str
    output: list[str]
    remarks: list[str]


def plain_text(message: Message, body: str | None = None) -> str:
    """Return a message's title, its text or else `body`, and its file name, for searches and summaries."""
    if question := message.question:
        return question.text
    return join((message.headers.get("title"), body or message.text, _name_file(message)), " · ")


def summarize(message: Message) -> str:
    """Return the gist of a message without its formatting, for quotes, folded cards and merged notifications."""
    if question := message.question:
        return excerpt(" ".join(_list_question_lines(question)), MAX_SUMMARY_CHARS)
    body = " ".join(_list_lines(message, output_lines=1))
    return excerpt(plain_text(message, body), MAX_SUMMARY_CHARS)


def preview(message: Message) -> Preview:
    """Return the part of an alert, a question or a source's message that its reader needs first."""
    if question := message.question:
        return _preview_question(question)
    lines = _list_lines(message, MAX_OUTPUT_LINES)
    if file_name := _name_file(message):
        lines.append(file_name)
    title = one_line(reveal(message.headers.get("title", "")))
    if title:
        lines = [line for line in lines if line != title]
    else:
        title, lines = _take_headline(lines or ["Alert"])
    alert = message.alert
    emoji = list(filter(None, map(find_emoji, alert.tags))) if alert else []
    link = shorten(read_link(message.headers), MAX_LINK_CHARS)
    headline = " ".join([*emoji[:MAX_EMOJI], excerpt(title, MAX_HEADLINE_CHARS)])
    return Preview(headline, join((reveal(_clip(lines)), link)))


def excerpt_failure(message: Message) -> str | None:
    """Return a failed job's exit status and then the end of its output, or None for any other message."""
    failure = _read_failure(message, MAX_OUTPUT_LINES)
    return join((failure.status, *failure.output, *failure.remarks)) if failure else None


def _read_failure(message: Message, output_lines: int) -> _Failure | None:
    if message.source is None and message.alert is None:
        return None
    text = strip_links(message.text, message.headers)
    match = _FAILED_JOB.match(unformat(text[-MAX_UNFORMATTED_CHARS:], None))
    if match is None:
        return None
    lines = _split_lines(match["output"])
    end = "\n".join(lines[-output_lines:])[-MAX_OUTPUT_CHARS:]
    is_cut = len(text) > MAX_UNFORMATTED_CHARS or end != "\n".join(lines)
    remarks = _split_lines(match.string[match.end() :])
    return _Failure(match["status"].replace("exit", "Exit"), _split_lines(f"…{end}" if is_cut else end), remarks)


def one_line(text: str) -> str:
    """Remove line breaks, with which a text could pose as another sender's line."""
    return " ".join(text.split())


def _name_file(message: Message) -> str | None:
    """The gateway uses a file's name as the text of a message that has none."""
    file = message.attachment
    return file.name if file and file.name != message.text else None


def _list_lines(message: Message, output_lines: int) -> list[str]:
    """A failed job's last line leads, because that is usually the error, and a phone may show only one line."""
    failure = _read_failure(message, output_lines)
    if failure is None or not failure.output:
        return _split_lines(unformat(strip_links(message.text, message.headers), message.content_type))
    *earlier, last = failure.output
    lines = [f"{failure.status.removesuffix('.')}: {last}"]
    if earlier:
        lines += ["Earlier output:", *earlier]
    return lines + failure.remarks


def _split_lines(text: str) -> list[str]:
    """Return the lines that are not blank. A progress bar ends each of its states with a carriage return."""
    return [line.strip() for line in re.split(r"[\r\n]", text) if line.strip()]


def _take_headline(lines: list[str]) -> tuple[str, list[str]]:
    """Return the first line as a headline, and the lines that the headline does not show in full."""
    headline = shorten(lines[0], MAX_HEADLINE_CHARS)
    return headline, lines[1:] if headline == lines[0] else lines


def _clip(lines: list[str]) -> str:
    ellipsis = "…" if len(lines) > MAX_DETAIL_LINES else ""
    return shorten("\n".join(lines[:MAX_DETAIL_LINES]) + ellipsis, MAX_DETAIL_CHARS)


def _preview_question(question: Question) -> Preview:
    """A shortened question says so before its text, because a phone may hide the end of a notification."""
    headline, lines = _take_headline(_list_question_lines(question))
    details = _clip(lines)
    is_complete = details == "\n".join(lines) and len(question.text) <= MAX_QUESTION_CHARS
    return Preview(headline, details if is_complete else join((SHORTENED, details)))


def _list_question_lines(question: Question) -> list[str]:
    """Return a question's first line, the start of its block, and then the context of both.

    Each line of the block is marked, so that two commands never read as one, and no command passes for context.
    """
    heading, block = split_question(question)
    first, *context = _split_lines(reveal_question(heading)) or ["Question"]
    start = "\n".join(block)[:MAX_QUESTION_CHARS].replace("\r", "⟨U+000D⟩")  # to a shell, that is a letter
    content = reveal_question(start)
    if content.startswith(_DIRECTORY_LABEL):
        directory, _, content = content.partition("\n")
        context.append(directory)
    marked = [_BLOCK_MARK + line for line in content.lstrip("\n").splitlines()]
    return [first, *marked, *context]
