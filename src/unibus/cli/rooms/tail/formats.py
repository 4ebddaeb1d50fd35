"""Writes one message as text or as JSON. The caller flushes the output."""

from dataclasses import asdict
from datetime import date, datetime
from functools import cache, lru_cache
from typing import TextIO, TypeGuard

import unibus
from unibus._util.text import join
from unibus.cli.output import (
    format_json,
    local_time,
    sanitize,
    text_or_base64,
)
from unibus.cli.rooms.terminal import print_columns, warn_of_non_ascii
from unibus.model.characters import reveal_question
lazy from unibus import Message, Room, Signal
lazy from unibus.client.messages import has_headers
lazy from unibus.model.sizes import format_size

_NORMAL_PRIORITY = 3


def time_to_show(message: Message | Signal) -> datetime:
    """Return when a message was written. Signals never wait in a spool."""
    return message.created_at if isinstance(message, unibus.Message) else message.sent_at


@lru_cache(maxsize=1)  # the messages of a frame have the same time
def split_local_time(time: datetime) -> tuple[date, str]:
    """Return the local date, and the formatted time of day."""
    local = local_time(time.timestamp())
    return local.date(), f"{local:%H:%M:%S}"


_format_iso = lru_cache(maxsize=1)(datetime.isoformat)


@cache
def _is_terminal(output: TextIO) -> bool:
    return output.isatty()


def print_message(
    message: Message | Signal,
    output: TextIO,
    *,
    as_json: bool,
    with_position: bool = False,
    with_date: bool = False,
    revoked: bool = False,
    room: tuple[Room, str] | None = None,
) -> None:
    """Print a message or a signal.

    `revoked` means that the sender's device is revoked now. `room` is the room and the text for its column.
    """
    if as_json:
        line = format_json(_to_json(message, revoked=revoked, room=room[0] if room else None))
        output.write(f"{line}\n")
    else:
        _print_text(
            message,
            output,
            with_position=with_position,
            with_date=with_date,
            revoked=revoked,
            room_column=room[1] if room else None,
        )
        if question := getattr(message, "question", None):
            warn_of_non_ascii(question)


def _print_text(
    message: Message | Signal,
    output: TextIO,
    *,
    with_position: bool,
    with_date: bool,
    revoked: bool,
    room_column: str | None,
) -> None:
    day, time = split_local_time(time_to_show(message))
    if with_date:
        time = f"{day} {time}"
    if with_position:
        time = f"{getattr(message, 'position', None)!s:<8}  {time}"
    if room_column is not None:
        time += f"  {room_column}"
    sender = f"{message.handle} (revoked device)" if revoked else message.handle
    priority, title, parts = _describe(message) if _has_headers(message) else (_NORMAL_PRIORITY, "", [message.text])
    if _is_terminal(output):
        print_columns(time, priority, sender, title, join(parts))
    else:
        heading = f"{title}:" if title else ""
        output.write(f"{time}  {sender}  {sanitize(join([heading, *parts], ' '))}\n")


def _has_headers(message: Message | Signal) -> TypeGuard[Message]:
    return isinstance(message, unibus.Message) and has_headers(message)


def _describe(message: Message) -> tuple[int, str, list[str]]:
    """Return a message's priority, its title, and the parts of its text."""
    alert = message.alert
    title = alert.title if alert else ""
    parts = [message.text]
    if alert and message.headers.get("click", "") not in message.text:  # the gateway puts the link in the text
        parts.append(alert.link)
    if attachment := message.attachment:
        parts.append(f"[file: {attachment.name}, {format_size(attachment.size)}]")
    if question := message.question:  # as on a card: all of the text, and nothing that could pass as a part of it
        title = ""
        parts = [question.reveal_text() + reveal_question(message.text.removeprefix(question.text))]
    elif alert and alert.status:
        title = join((f"[{alert.status}]", title), " ")
    if message.source and title:  # print the source with the sender's text, because it is only the sender's claim
        title = f"[{message.source}] {title}"
    elif message.source:
        parts[0] = f"[{message.source}] {parts[0]}"
    return alert.priority if alert else _NORMAL_PRIORITY, title, parts


def _to_json(message: Message | Signal, *, revoked: bool, room: Room | None) -> dict[str, object]:
    fields: dict[str, object] = {"room": room.name, "room_id": room.id} if room else {}
    fields["position"] = str(message.position) if isinstance(message, unibus.Message) else None
    fields["sent_at"] = _format_iso(message.sent_at)
    fields["handle"] = message.handle
    fields["sender"] = message.sender_id
    fields.update(text_or_base64(message.data))
    if isinstance(message, unibus.Message):
        fields["id"] = message.id
    if _has_headers(message):
        fields.update(_headers_to_json(message))
    if revoked:
        fields["revoked"] = True
    return fields


def _headers_to_json(message: Message) -> dict[str, object]:
    alert = message.alert
    question = message.question
    fields = {
        "created_at": message.created_at.isoformat() if message.created_at != message.sent_at else None,
        "content_type": message.content_type,
        "reply_to": message.reply_to,
        "attachment": message.attachment.model_dump() if message.attachment else None,
        "headers": message.headers,
        "bot": message.bot,
        "source": message.source,
        "status": alert.status if alert else None,
        "question": asdict(question) | {"deadline": question.deadline.isoformat()} if question else None,
    }
    return {name: value for name, value in fields.items() if value}
