"""`unibus tail`: read and follow a room's messages."""

import asyncio
import sys
from collections import deque
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, aclosing, suppress
from dataclasses import asdict
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING

import click

import unibus
from unibus import _facade
from unibus._util.files import shell_quote
from unibus._util.tasks import cancel_tasks
from unibus._util.text import join
from unibus.cli.context import CliContext, pass_cli, run, run_until_stdout_closes
from unibus.cli.output import (
    examples,
    format_time,
    local_time,
    print_json,
    print_line,
    print_note,
    sanitize,
    text_or_base64,
    with_global_options,
)
from unibus.cli.rooms.terminal import print_columns
from unibus.cli.users.invite import parse_time
from unibus.errors import BusRestoredError, InvalidInputError

if TYPE_CHECKING:
    from unibus import Client, Message, Position, RejectedFrame, Room, Signal, UnibusError
    from unibus._facade import StartPosition

DEFAULT_LAST = 10
WATCHED_MESSAGES = 10_000
"""The deletion of one of this many last printed messages is reported."""
_WATCH_INTERVAL = 0.5  # seconds


@click.command(
    "tail",
    epilog=examples(
        "unibus tail ops",
        "unibus tail ops -n 20 --no-follow",
        "unibus tail ops --since 1h",
        "unibus tail ops --durable archiver >> ops.log",
        "unibus --json tail ops --since 17.0 --limit 100",
    ),
)
@click.argument("room")
@click.option("-n", "--last", type=click.IntRange(min=0), metavar="N", help="Begin with the last N messages.")
@click.option(
    "--since",
    help="Where to begin: start, now, an age (30m, 1h, 7d), a local date or time (2026-01-31, 2026-01-31T09:00), "
    "or after a position (17.0).",
)
@click.option(
    "--durable", metavar="NAME", help="Resume where the last tail with this name stopped. The first begins at --since."
)
@click.option(
    "--limit", type=click.IntRange(min=1), metavar="N", help="Exit after printing N messages. For the last N, use -n."
)
@click.option("--no-follow", is_flag=True, help="Exit after the last stored message.")
@click.option("--positions", is_flag=True, help="Begin each line with the position, for `unibus delete` and --since.")
@click.option("--signals", is_flag=True, help="Show signals (see `unibus signal`) instead of stored messages.")
@pass_cli
def command(
    cli: CliContext,
    room: str,
    *,
    last: int | None,
    since: str | None,
    durable: str | None,
    limit: int | None,
    no_follow: bool,
    positions: bool,
    signals: bool,
) -> None:
    """Verify and print the messages of ROOM as they arrive, until Ctrl-C.

    On a terminal, or with --no-follow, it begins with the last 10 messages. Otherwise, and with --limit, it prints only
    new ones. Without --no-follow, it waits while the bus is unreachable.

    A terminal shows the time, priority and sender on the left, and what the sender wrote on the right. Set NO_COLOR to
    turn off colours. A pipe gets one line per message.

    A message is marked if the device that sent it has been revoked since, because a thief may have written it.
    """
    _check_options(last, since, durable, limit, no_follow=no_follow, signals=signals)
    if (last, since, durable, limit) == (None,) * 4 and (no_follow or sys.stdout.isatty()):
        last = DEFAULT_LAST

    async def print_messages() -> None:
        started = datetime.now(UTC)
        start = "now" if since is None else parse_since(since, started)
        printed_count, day, watcher = 0, datetime.now().astimezone().date(), _DeletionWatcher()
        async with AsyncExitStack() as stack:
            client, target, waited = await _open_room(cli, stack, room, wait=not no_follow)
            start = started if waited and start == "now" else start  # others may have reached the bus first
            stack.push_async_callback(cancel_tasks, asyncio.create_task(watcher.run(target)))
            stream: AsyncGenerator[Message | Signal, None]
            if signals:
                _facade.ignore_requests(target)
                stream = target.signals(on_rejected=_report_rejected, on_rollback=_report_rollback)
            elif last:
                stream = _read_from_last(target, last, follow=not no_follow)
            else:
                stream = target.messages(
                    start,
                    follow=not no_follow,
                    durable=durable,
                    limit=limit,
                    on_rejected=_report_rejected,
                    on_rollback=None if no_follow else _report_rollback,
                )
            async with aclosing(stream) as messages:
                async for message in messages:
                    if not cli.json and (sent_day := local_time(message.sent_at.timestamp()).date()) != day:
                        print_line(str(day := sent_day))
                    revoked = isinstance(message, unibus.Message) and message.device_revoked
                    print_message(message, as_json=cli.json, with_position=positions and not signals, revoked=revoked)
                    if not cli.json and isinstance(message, unibus.Message):
                        _explain_question(message, client, room)
                    watcher.add(message)
                    printed_count += 1
                    # A durable cursor records a message only when the iterator resumes, so it must not be abandoned.
                    if printed_count == limit and durable is None:
                        return

    run(run_until_stdout_closes(print_messages))


def _check_options(
    last: int | None, since: str | None, durable: str | None, limit: int | None, *, no_follow: bool, signals: bool
) -> None:
    options = {"-n": last, "--since": since, "--durable": durable}
    starts = [name for name, value in options.items() if value is not None]
    if signals and (starts or no_follow):
        raise click.UsageError(f"signals are not stored, so {'--no-follow' if no_follow else starts[0]} does not apply")
    if last is not None and len(starts) > 1:
        raise click.UsageError(f"-n cannot be combined with {starts[1]}")
    if limit and no_follow and not starts:
        raise click.UsageError(f"use -n {limit} for the last messages, or --since start --limit {limit} for the first")


async def _open_room(cli: CliContext, stack: AsyncExitStack, name: str, *, wait: bool) -> "tuple[Client, Room, bool]":
    """Return a client and a room, which stay connected until `stack` closes, and whether there was an outage."""
    attempts = 0

    async def attempt() -> "tuple[Client, Room]":
        nonlocal attempts
        attempts += 1
        await stack.aclose()  # the previous attempt's client
        client = await stack.enter_async_context(cli.connect())
        return client, await client.room(name)

    client, room = await (unibus.retry_outages(attempt) if wait else attempt())
    return client, room, attempts > 1


def parse_since(text: str, now: datetime) -> "StartPosition":
    """Parse the value of --since.

    Raises:
        InvalidInputError: It is not a position, an age or an ISO 8601 date.
    """
    if text in {"start", "now"}:
        return text
    with suppress(InvalidInputError):
        return unibus.Position.parse(text)
    if time := parse_time(text, now):
        return time
    raise InvalidInputError(f"invalid position or time {text!r}: use start, now, 17.0, 30m, 1h, 7d or 2026-01-31")


async def _read_from_last(room: "Room", last: int, *, follow: bool) -> "AsyncGenerator[Message, None]":
    reported_through = 0

    def report(rejection: "RejectedFrame") -> None:
        nonlocal reported_through
        reported_through = rejection.sequence
        _report_rejected(rejection)

    def report_new(rejection: "RejectedFrame") -> None:
        if rejection.sequence > reported_through or isinstance(rejection.error, BusRestoredError):
            _report_rejected(rejection)

    fetch = partial(room.history, last, on_rejected=report)
    page = await (unibus.retry_outages(fetch) if follow else fetch())
    for message in page:
        yield message
    if follow:
        start: StartPosition = page[-1] if page else "start"
        async with aclosing(room.messages(start, on_rejected=report_new, on_rollback=_report_rollback)) as messages:
            async for message in messages:
                yield message


class _DeletionWatcher:
    """Prints a notice when a printed message is deleted."""

    def __init__(self) -> None:
        self._printed: deque[tuple[str, str, Position]] = deque(maxlen=WATCHED_MESSAGES)

    def add(self, message: "Message | Signal") -> None:
        if isinstance(message, unibus.Message):
            self._printed.append((message.sender_id, message.id, message.position))

    async def run(self, room: "Room") -> None:
        """Poll the local state, which announcements keep current. `Client.events` would fetch every room's log."""
        seen = room.change_count
        while True:
            await asyncio.sleep(_WATCH_INTERVAL)
            if seen == room.change_count:
                continue
            seen, hides = room.change_count, partial(_facade.is_deleted, room)
            for sender, message_id, position in self._printed:
                if hides(sender, message_id):
                    print_note(f"message {position} was deleted")
            self._printed = deque((item for item in self._printed if not hides(*item[:2])), WATCHED_MESSAGES)


def print_message(
    message: "Message | Signal", *, as_json: bool, with_position: bool = False, revoked: bool = False
) -> None:
    """Print a message or signal. `revoked` means that the device that signed it is revoked now."""
    position, content_type, reply_to, attachment, headers, source, question = (  # signals have none of these
        getattr(message, name, None)
        for name in ("position", "content_type", "reply_to", "attachment", "headers", "source", "question")
    )
    alert: unibus.Alert | None = getattr(message, "alert", None)
    if not as_json:
        title, link, priority = (alert.title, alert.link, alert.priority) if alert else ("", "", 3)
        time = f"{position!s:<8}  " if with_position else ""
        time += f"{local_time(message.sent_at.timestamp()):%H:%M:%S}"
        sender = f"{message.handle} (revoked device)" if revoked else message.handle
        parts = [
            message.text,
            "" if (headers or {}).get("click", "") in message.text else link,  # the gateway puts it in the text
            attachment and f"[file: {attachment.name}, {_facade.format_size(attachment.size)}]",
        ]
        if alert and alert.status:
            title = join((f"[{alert.status}]", title), " ")
        if source and title:  # among the sender's words, because it is only that
            title = f"[{source}] {title}"
        elif source:
            parts[0] = f"[{source}] {message.text}"
        if sys.stdout.isatty():
            print_columns(time, priority, sender, title, join(parts))
        else:
            print_line(f"{time}  {sender}  {sanitize(join([title and f'{title}:', *parts], ' '))}")
        return
    optional = {
        "id": getattr(message, "id", None),
        "content_type": content_type,
        "reply_to": reply_to,
        "attachment": attachment and attachment.model_dump(),
        "headers": headers,
        "bot": getattr(message, "bot", None),
        "revoked": revoked,
        "source": source,
        "status": alert and alert.status,
        "question": question and asdict(question) | {"deadline": question.deadline.isoformat()},
    }
    print_json(
        {
            "position": position and str(position),
            "sent_at": message.sent_at.isoformat(),
            "handle": message.handle,
            "sender": message.sender_id,
            **text_or_base64(message.data),
            **{name: value for name, value in optional.items() if value},
        }
    )


def _explain_question(message: "Message", client: "Client", room: str) -> None:
    """Say how to answer. This goes to standard error and starts in the first column, so no sender can imitate it."""
    if (question := message.question) is None or question.deadline <= datetime.now(UTC):
        return
    until, users = format_time(question.deadline.timestamp()), client.admin.directory.users
    if client.user_id in question.approvers:
        choices = "|".join(map(sanitize, question.choices)) or "TEXT"
        command = with_global_options(f"unibus send {shell_quote(room)} --reply-to {message.id}")
        print_note(f"answer by {until} ({choices}): {command} ANSWER")
    else:
        handles = ", ".join(users[user].handle for user in question.approvers if user in users)
        print_note(f"waiting until {until} for {handles}")


def _report_rollback(error: "UnibusError") -> None:
    print_note(with_global_options(f"{sanitize(error.message)}; waiting for that"))


def _report_rejected(rejection: "RejectedFrame") -> None:
    summary = rejection.summary if rejection.sequence else "rejected a signal"
    print_note(f"{summary}: {sanitize(rejection.error.message)} ({rejection.error.code})")
