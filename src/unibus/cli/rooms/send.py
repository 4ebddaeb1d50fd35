"""`unibus send`: send arguments, standard input or a file as messages."""

import asyncio
import contextlib
import os
import re
import select
import sys
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Literal
lazy import mimetypes

import click

from unibus import Alert
from unibus._util.decoding import decode_escaped
from unibus._util.files import shell_quote
from unibus._util.platforms import LINUX, WINDOWS
from unibus._util.tasks import cancel_tasks
from unibus.cli.context import REQUEST_TIMEOUT, CliContext, OutputPath, pass_cli, run_with_cleanup
from unibus.cli.output import (
    examples,
    format_json,
    note_hosts,
    print_line,
    print_note,
    sanitize,
    with_global_options,
)
from unibus.cli.rooms.send_tally import SendTally
from unibus.cli.standard_input import read_line_batches, read_lines, read_whole
from unibus.cli.text_arguments import CONTENT, TextCommand, encode_arguments
from unibus.errors import UnavailableError, UnibusError
from unibus.errors._redaction import redact
from unibus.model import alerts
lazy from unibus import Blob, Client, PublishFuture, Receipt, Room, SendOptions
lazy from unibus._util.durations import parse_duration
lazy from unibus.cli.progress import progress_bar
lazy from unibus.cli.rooms.job_process import is_inside_job
lazy from unibus.cli.rooms.pending import check_reply
lazy from unibus.cli.rooms.send_spooled import SpooledSend
lazy from unibus.client._http.health import fetch_health
lazy from unibus.client._sending.batching import is_acknowledged
lazy from unibus.client.client import connect_early, is_link_slow
lazy from unibus.model.headers import MESSAGE_ID

MAX_PENDING = 50_000  # unacknowledged messages at which reading pauses
STALL_CHECK_INTERVAL = 2.0  # a message that is pending for a whole interval is reported as stalled


@click.command(
    "send",
    cls=TextCommand,
    epilog=examples(
        'unibus send ops "the door is open"',
        "unibus send @bob hi",
        'unibus send ops -- "$TEXT"',
        "tail -f app.log | unibus send ops",
        "journalctl -f | unibus send logs --spool logs.spool",
        "./events | unibus --json send ops --confirm",
        "df -h | unibus send ops --whole",
        'unibus send ops --file report.pdf "the report"',
        'unibus send ops --retry 5m --title "Backup failed" --priority high --tag db1 "no space"',
        'unibus send ops --markdown --link https://ci.example/42 "**main** is red"',
        'unibus send ops --firing backup "no space"',
        "unibus send ops --resolved backup --expect 26h",
    ),
)
@click.argument("room")
@click.argument("text", type=CONTENT, nargs=-1)
@click.option("--whole", is_flag=True, help="Send all of standard input as one message.")
@click.option("--confirm", is_flag=True, help="Print each line's result as soon as it is stored, instead of a total.")
@click.option(
    "--file", type=click.UNPROCESSED, metavar="PATH", help="Upload this file and attach it. TEXT is then optional."
)
@click.option("--reply-to", metavar="ID", help="Reply to the message with this id, which `unibus --json tail` shows.")
@click.option("--title", type=CONTENT, help="Send an alert with this title.")
@click.option("--priority", metavar="PRIORITY", multiple=True, help="1 to 5, min, low, default, high or urgent.")
@click.option("--tag", "tags", type=CONTENT, metavar="TAG", multiple=True, help="A tag for the alert. Repeatable.")
@click.option("--link", type=CONTENT, metavar="URL", help="The http or https address that a click on the alert opens.")
@click.option(
    "--firing",
    type=CONTENT,
    metavar="NAME",
    help="Open or update the alert with this name. The alert stays open until it is resolved.",
)
@click.option(
    "--resolved",
    type=CONTENT,
    metavar="NAME",
    help="Quietly close the alert with this name. Standard input is read only with --whole.",
)
@click.option(
    "--expect",
    metavar="DURATION",
    help="With --resolved: open the alert unless the command runs again within DURATION.",
)
@click.option("--markdown", is_flag=True, help="Have the text shown as Markdown. For standard input, add --whole.")
@click.option(
    "--retry", metavar="DURATION", help="If the bus is unavailable, keep trying for this long, such as 30s or 5m."
)
@click.option(
    "--spool",
    type=OutputPath(),
    metavar="FILE",
    help="Save each message in this file until the bus has stored it. Not for alerts, files, replies or Markdown.",
)
@pass_cli
def command(
    cli: CliContext,
    room: str,
    text: tuple[str, ...],
    *,
    whole: bool,
    confirm: bool,
    file: str | None,
    reply_to: str | None,
    title: str | None,
    priority: tuple[str, ...],
    tags: tuple[str, ...],
    link: str | None,
    firing: str | None,
    resolved: str | None,
    expect: str | None,
    markdown: bool,
    retry: str | None,
    spool: Path | None,
) -> None:
    """Send TEXT to ROOM. Without TEXT, send each line of standard input.

    If standard input is /dev/null, or the empty input that cron gives a job, an alert is sent with only its title. Any
    other empty pipe sends nothing.

    Text is converted to UTF-8, and lines may end in CRLF. With --whole, a pipe or file is sent unchanged, unless it is
    an alert or Markdown.

    @HANDLE is your direct room with that user, which is created if necessary.

    Exits when all messages are stored, or at the first message that is
    not stored. Lines whose outcome is unknown are reported by number, and make the command fail at the end.
    If a signal stops the command, it reports the lines of standard input that may not be stored.

    With --confirm, line N of the output confirms line N of the input, so a program can keep one process open for all
    of its messages. A line whose outcome is unknown then stops the command too.

    With --spool, messages survive an outage, and arrive at least once, in order. While its input is open, the command
    keeps saving and retrying, unless the bus refuses this key or room, or the spool cannot be written. An oversized
    line or a damaged message is skipped, and makes the command fail at the end. After the end of its input, the
    command gives up if it makes no progress for a few seconds, or for the time of --retry. The next run sends the
    backlog first. Exit status 0 then means that everything is saved or stored. With --json, input_saved says whether
    the input is saved, even if the command fails. A message that has waited over a minute keeps the time at which it
    was saved. In a queue's room, a repeated message is a repeated job.
    """
    read_start = _start_timer()
    if whole and text:
        raise click.UsageError("--whole reads standard input, so it cannot be combined with TEXT")
    if confirm and spool is not None:
        raise click.UsageError("--confirm cannot be combined with --spool, which may leave lines to a later run")
    if spool is not None:
        values = (file, reply_to, title, link, firing, resolved, expect)
        if priority or tags or markdown or any(value is not None for value in values):
            raise click.UsageError(
                "--spool cannot be combined with an alert's options, --file, --reply-to or --markdown"
            )
        _send_spooled(cli, room, spool, text, whole=whole, retry=retry)
        return
    _check_reply_id(room, reply_to)
    if "" in {firing, resolved} or (firing and resolved):
        raise click.UsageError("give either --firing or --resolved, with a name that is not empty")
    period = None if expect is None else _parse_period(expect, resolved)
    tags = tuple(",".join(tags).split(","))  # one --tag can hold several
    alert = Alert("", title=title or "", tags=tags, sequence_id=firing or resolved or "")
    headers, notes = _alert_headers(alert, priority, link, quiet=bool(resolved))
    if not (text or whole or file):
        text = (f"{resolved}: next expected within {expect}",) if period else _default_text(title, firing, resolved)
    options: SendOptions = {
        "headers": headers,
        "status": _alert_status(firing, resolved),
        "expect": period,
        "content_type": "text/markdown" if markdown else None,
        "reply_to": reply_to,
    }
    count, receipt = _send_directly(
        cli, room, text, options, notes, whole=whole, confirm=confirm, file=file, retry=retry, read_start=read_start
    )
    if not count and (title or firing):
        print_note('the input was empty, so no alert was sent: to send it without text, add "" as TEXT')
    if not confirm:
        print_line(_format_result(cli, room, count, receipt))


def _check_reply_id(room: str, reply_to: str | None) -> None:
    if reply_to is not None and not re.fullmatch(MESSAGE_ID, reply_to):
        tail = with_global_options(f"unibus tail {shell_quote(room)} --no-follow --json")
        raise click.UsageError(f"--reply-to needs a message id, not {reply_to!r}; `{tail}` shows ids")


def _send_directly(
    cli: CliContext,
    room: str,
    text: tuple[str, ...],
    options: SendOptions,
    notes: list[str],
    *,
    whole: bool,
    confirm: bool,
    file: str | None,
    retry: str | None,
    read_start: Callable[[], datetime],
) -> tuple[int, Receipt | None]:
    """Send without a spool. Return the number of stored messages, and the receipt of the last one."""
    is_stream = not (text or whole or file)
    reply_to = options["reply_to"]
    is_job_reply = isinstance(reply_to, str) and is_inside_job(reply_to)
    if is_job_reply and not options["status"]:  # a source would split an alert's series
        options["source"] = "job"  # or it would count as a person's, if the job is a question or an alert
    if retry is not None:
        cli.wait_for_bus(parse_duration(retry))

    async def send(client: Client) -> tuple[int, Receipt | None]:
        if text and file is None:
            connect_early(client, room)
        target = await open_room(client, room)
        if whole:
            is_text = bool(options["headers"] or options["content_type"])
            messages = _single_message(await read_whole(is_text=is_text))
        elif text or file is not None:
            messages = _single_message(encode_arguments(text))
        else:
            messages = read_lines()
        if notes:
            messages = _append_notes(messages, notes)
        options["attachment"] = None if file is None else await upload_file(cli, target, Path(file))
        if options["status"] and not is_stream:  # a stream's lines can be much later than the command
            options["started_at"] = read_start()
        publish = partial(target.send_nowait, **options) if any(options.values()) else target.send_nowait
        on_stored = partial(_print_confirmations, cli, room) if confirm else None
        count, receipt = await send_all(target, messages, publish, partial(diagnose_stall, cli, client), on_stored)
        if receipt and count == 1 and reply_to and not is_job_reply:  # jobs must stay cheap
            await check_reply(target, receipt, client.admin.directory.users)
        return count, receipt

    with (
        _suggest_retry() if retry is None else contextlib.nullcontext(),
        report_unread_input() if is_stream else contextlib.nullcontext(),
    ):
        return cli.run_with_client(send, cleanup=is_stream)


def _send_spooled(
    cli: CliContext, room: str, path: Path, text: tuple[str, ...], *, whole: bool, retry: str | None
) -> None:
    async def read_single() -> AsyncIterator[list[bytes]]:
        yield [await read_whole() if whole else encode_arguments(text)]

    is_stream = not (text or whole)
    batches = read_line_batches() if is_stream else read_single()
    patience = None if retry is None else parse_duration(retry)
    send = SpooledSend(cli, _note_readers)
    has_succeeded = False
    try:
        run_with_cleanup(send.run(room, path, batches, patience=patience, is_stream=is_stream))
        has_succeeded = True
    finally:
        # Even after a failure, a script must learn whether it has to supply this input again.
        if (totals := send.totals) and (has_succeeded or cli.json):
            details = {"waiting": totals.waiting, "input_saved": send.is_input_saved}
            print_line(_format_result(cli, room, totals.sent, totals.last_receipt, details))


def _print_confirmations(cli: CliContext, room: str, receipts: list[Receipt]) -> None:
    print_line("\n".join(_format_result(cli, room, 1, receipt) for receipt in receipts))


def _format_result(
    cli: CliContext, room: str, count: int, last: Receipt | None, spool_details: Mapping[str, object] | None = None
) -> str:
    if cli.json:
        result = {"room": room, "sent": count, "position": last and str(last), "id": last and last.id}
        return format_json({**result, **(spool_details or {})})
    if count == 1:
        return f"sent {last}"
    if count:
        return f"sent {count} messages, the last at {last}"
    return "nothing to send" if spool_details is None else "this run sent no messages"


@contextlib.contextmanager
def _suggest_retry() -> Iterator[None]:
    try:
        yield
    except UnavailableError as error:
        raise type(error)(f"{error.message}; to wait out an outage, add --retry 5m") from error


@contextlib.contextmanager
def report_unread_input() -> Iterator[None]:
    """If a signal stops the command, say so if input was waiting. The program that wrote that input cannot tell."""
    try:
        yield
    except KeyboardInterrupt, click.exceptions.Exit:
        is_readable = not (WINDOWS or os.isatty(0)) and select.select([0], [], [], 0)[0]
        if is_readable and os.read(0, 1):
            print_note("interrupted before the end of standard input: the remaining lines were not sent")
        raise


def _start_timer() -> Callable[[], datetime]:
    """Return a function that gives the time of this call, even if the clock was ahead and has been corrected since."""
    started_at = time.time()
    monotonic_start = time.monotonic()

    def read_start() -> datetime:
        elapsed = time.monotonic() - monotonic_start  # without any time in suspend, hence the minimum
        return datetime.fromtimestamp(min(started_at, time.time() - elapsed), UTC)

    return read_start


async def open_room(client: Client, name: str) -> Room:
    """Open a room to write in. A direct room is created if necessary."""
    room = await (client.direct(name[1:]) if name.startswith("@") else client.room(name))
    _note_readers(room)
    return room


def _note_readers(room: Room) -> None:
    if room.is_direct and room.invited:
        print_note(f"{', '.join(room.invited)} has not accepted your invitation yet, and can read this afterwards")
    if room.hosts and sys.stderr.isatty():  # cron would mail it after every run
        note_hosts(room)


def _parse_period(text: str, resolved: str | None) -> int:
    if not resolved:
        raise click.UsageError("--expect needs --resolved NAME, as in --resolved backup --expect 26h")
    return parse_duration(text)


def _default_text(title: str | None, firing: str | None, resolved: str | None) -> tuple[str, ...]:
    """Return the TEXT of an alert that was given none, or no arguments if standard input is to be read."""
    if resolved:
        return (f"Resolved: {resolved}",)
    if not (title or firing) or not _has_no_input():
        return ()
    return ("",) if title else (f"Firing: {firing}",)


def _alert_status(firing: str | None, resolved: str | None) -> Literal["firing", "resolved"] | None:
    if firing:
        return "firing"
    return "resolved" if resolved else None


def _alert_headers(
    alert: Alert, priorities: tuple[str, ...], link: str | None, *, quiet: bool
) -> tuple[dict[str, str], list[str]]:
    """Return the usable headers, and notes on the ignored values. The notes are added to the message's text."""
    notes: list[str] = []
    if not (alert.headers or priorities or link):
        return {}, notes
    priority = alerts.highest_priority(priorities, notes) or alert.priority
    alert = replace(alert, priority=min(priority, alerts.QUIET) if quiet else priority)
    headers = {key: decode_escaped(text) for key, text in alert.headers.items()}
    if link and (checked := alerts.check_link(link)):
        headers["click"] = checked
    elif link:
        notes.append(alerts.describe_ignored("link", re.sub(r"//[^/]*@", "//", redact(link))))  # without a password
    notes += alerts.fit_headers(headers)
    for note in notes:
        print_note(f"{sanitize(note)} (see unibus send --help)")
    return headers, notes


def _has_no_input() -> bool:
    """Return whether there is no standard input at all, as opposed to a pipe that may turn out to be empty."""
    if not sys.stdin or (not WINDOWS and os.path.samestat(os.fstat(0), Path(os.devnull).stat())):
        return True
    if LINUX:  # cron starts a session, and gives it an empty pipe unless the job's line has a %
        with contextlib.suppress(OSError):
            leader = Path(f"/proc/{os.getsid(0)}")
            parent = (leader / "stat").read_bytes().rpartition(b")")[2].split()[1].decode()
            is_cron = Path(f"/proc/{parent}/comm").read_bytes().strip() in {b"cron", b"crond"}
            if is_cron and os.path.samestat(os.fstat(0), (leader / "fd/0").stat()):
                poller = select.poll()
                poller.register(0, select.POLLIN)
                return not poller.poll()[0][1] & select.POLLIN
    return False


async def upload_file(cli: CliContext, room: Room, path: Path) -> Blob:
    """Upload a file under its own name, showing the progress."""
    media_type, encoding = mimetypes.guess_type(path)
    with progress_bar(transfer=True) as update:
        return await room.put_blob(
            path,
            path.name,
            media_type=None if encoding else media_type,
            resume=cli.uploads_path,
            progress=partial(update, path.name),
        )


async def send_all(
    room: Room,
    messages: AsyncIterator[bytes],
    publish: Callable[[bytes], PublishFuture],
    diagnose: Callable[[], Awaitable[str]],
    on_stored: Callable[[list[Receipt]], None] | None,
) -> tuple[int, Receipt | None]:
    """Send messages in order. Stop at the first that is not stored, but continue after one that is only in doubt.

    Args:
        room: The destination.
        messages: The payloads.
        publish: Queues one payload in `room`.
        diagnose: Returns the reason to print when sending stalls.
        on_stored: Confirms the messages that have just been stored, in order. Confirmations can have no gap, so a
            message that is in doubt then stops the sending too.

    Returns:
        The number of stored messages and the receipt of the last one.
    """
    tally = SendTally()
    pending: deque[PublishFuture] = deque()
    changed = asyncio.Event()  # an asyncio.Queue would double the cost per message

    async def publish_all() -> None:
        async for message in messages:
            try:  # noqa: SIM105 - `suppress` would slow down every message
                await room.wait_writable()
            except UnibusError:
                pass  # an earlier message has failed, which its own future reports
            pending.append(publish(message))
            changed.set()
            while len(pending) > MAX_PENDING:
                changed.clear()
                await changed.wait()

    monitor = asyncio.create_task(_report_stalls(pending, diagnose), name="report stalls")
    publisher = asyncio.create_task(publish_all(), name="publish messages")
    publisher.add_done_callback(lambda _: changed.set())
    try:
        await _await_outcomes(pending, publisher, changed, tally, on_stored)
    except UnibusError, OSError:
        publisher.cancel()
        await tally.take_remaining(pending)
        with contextlib.suppress(UnibusError, TimeoutError):
            async with asyncio.timeout(0):  # collect the other failures without waiting, so only one is reported
                await room.flush()
        if on_stored:
            tally.print_stop()
        else:
            tally.print_failure()
        raise
    except asyncio.CancelledError:
        if pending:
            print_note(f"interrupted: {tally.stored_count} messages are stored, and the next {len(pending)} may not be")
        raise
    finally:
        await cancel_tasks(publisher, monitor)
    return tally.stored_count, tally.last_receipt


async def _await_outcomes(
    pending: deque[PublishFuture],
    publisher: asyncio.Task[None],
    changed: asyncio.Event,
    tally: SendTally,
    on_stored: Callable[[list[Receipt]], None] | None,
) -> None:
    """Move the messages that `publisher` queues to `tally`. Raise the error of a message in doubt only at the end."""
    doubt: UnavailableError | None = None
    unconfirmed: list[Receipt] = []
    while pending or not publisher.done():
        if not pending:
            changed.clear()
            await changed.wait()
            continue
        try:
            receipt = await pending[0]
        except UnavailableError as error:
            if on_stored or not pending[0].is_in_doubt():
                raise
            doubt = error
            tally.take_doubtful(pending, has_more=not publisher.done())
        else:
            pending.popleft()
            tally.add_stored(receipt)
            if on_stored:
                unconfirmed.append(receipt)
                if not (pending and is_acknowledged(pending[0])):  # a write for each line would be slow
                    on_stored(unconfirmed)
                    tally.confirmed_count += len(unconfirmed)
                    unconfirmed = []
        changed.set()
    await publisher
    if doubt is not None:
        raise doubt


async def _report_stalls(pending: deque[PublishFuture], diagnose: Callable[[], Awaitable[str]]) -> None:
    """Print a note when sending stalls, when the reason changes and when it resumes."""
    last_reason = ""
    while True:
        first = pending[0] if pending else None
        await asyncio.sleep(STALL_CHECK_INTERVAL)
        stalled = first is not None and bool(pending) and pending[0] is first
        reason = await diagnose() if stalled else ""
        if reason != last_reason:
            print_note(f"not stored yet, retrying: {reason}" if reason else "messages are being stored again")
        last_reason = reason


async def diagnose_stall(cli: CliContext, client: Client) -> str:
    """Return the problems that the node's health endpoint reports, or else why NATS is unreachable."""
    if is_link_slow(client):
        return "the network connection seems slow"
    try:
        health = await fetch_health(cli.url, REQUEST_TIMEOUT, cli.tls, load_identity=cli.load_identity)
    except UnibusError as error:
        return sanitize(error.message)
    if client.connection_error and health.broker.ready:
        return with_global_options(f"{sanitize(client.connection_error)} (run unibus doctor)")
    return sanitize("; ".join(health.reasons)) or "no acknowledgement yet, although the node seems healthy"


def _append_notes(messages: AsyncIterator[bytes], notes: list[str]) -> AsyncIterator[bytes]:
    footer = "\n".join(notes).encode(errors="backslashreplace")
    return (b"\n".join(filter(None, (message, footer))) async for message in messages)


async def _single_message(message: bytes) -> AsyncIterator[bytes]:
    yield message
