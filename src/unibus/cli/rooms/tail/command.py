"""`unibus tail`: read and follow the messages of rooms."""

import asyncio
import os
import stat
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, aclosing, suppress
from datetime import UTC, datetime
from functools import partial
lazy import socket

import click

import unibus
from unibus._errors import StorageUnavailableError, describe_os_error
from unibus._util.durations import parse_time
from unibus._util.tasks import cancel_tasks, for_each, wait_first
from unibus._util.usage import NameList
from unibus.cli.context import CliContext, pass_cli, run, run_until_stdout_closes, run_with_cleanup
from unibus.cli.output import (
    examples,
    print_note,
    sanitize,
    with_global_options,
)
from unibus.cli.rooms.tail.printer import Printer, report_rejected
from unibus.cli.rooms.tail.program import MAX_MESSAGES, Program
from unibus.cli.rooms.tail.selection import RoomSelection
from unibus.errors import (
    BusRestoredError,
    InvalidInputError,
    UnibusError,
)
lazy from unibus import Client, Message, RejectedFrame, Room, Signal
lazy from unibus.client.messages import StartPosition
lazy from unibus.client.room import ignore_requests, sync_before_cursor

DEFAULT_LAST = 10
_LATEST_TIMEOUT = 30.0  # seconds for each request, which may wait behind other users' requests
_PROGRAM = "unibus.tail.program"  # in click's `Context.meta`


class _TailCommand(click.Command):
    """With --exec, the arguments after `--` are a program instead of further rooms."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if "--" in args and "--exec" in args[: (end := args.index("--"))]:
            ctx.meta[_PROGRAM] = args[end + 1 :]
            args = args[:end]
        return super().parse_args(ctx, args)


@click.command(
    "tail",
    cls=_TailCommand,
    epilog=examples(
        "unibus tail ops",
        "unibus tail ops -n 20 --no-follow",
        "unibus tail ops alerts --since 1h",
        "unibus tail --all",
        "unibus tail fleet --latest",
        "unibus tail readings --raw | jq .celsius",
        "unibus tail ops --durable archiver >> ops.log",
        "unibus --json tail ops --durable loader --exec -- ./load.sh",
        "unibus --json tail ops --since 17.0 --limit 100",
    ),
)
@click.argument("room", cls=NameList, nargs=-1)
@click.option("--all", "all_rooms", is_flag=True, help="Read every room that you are in when the command starts.")
@click.option("-n", "--last", type=click.IntRange(min=0), metavar="N", help="Begin with the last N messages.")
@click.option(
    "--since",
    help="Where to begin: start, now, an age (30m, 1h, 7d), a local date or time (2026-01-31, 2026-01-31T09:00), "
    "or after a position (17.0).",
)
@click.option(
    "--durable",
    metavar="NAME",
    help="Resume where the last tail with this name stopped. The first run begins at --since.",
)
@click.option(
    "--exec",
    "execute",
    is_flag=True,
    help="With --durable, run the program after -- for each batch of messages, with the batch as its standard input.",
)
@click.option(
    "--at-most-once",
    is_flag=True,
    help="Allow --durable to write to a pipe. If the pipe's reader dies, its unfinished messages are skipped.",
)
@click.option(
    "--limit", type=click.IntRange(min=1), metavar="N", help="Exit after printing N messages. For the last N, use -n."
)
@click.option("--no-follow", is_flag=True, help="Exit after the last stored message.")
@click.option("--positions", is_flag=True, help="Begin each line with the position, for `unibus delete` and --since.")
@click.option("--signals", is_flag=True, help="Show signals (see `unibus signal`) instead of stored messages.")
@click.option(
    "--latest", is_flag=True, help="Print each member's most recent message, list the members without one, and exit."
)
@click.option(
    "--raw",
    is_flag=True,
    help="Write only each payload and a newline, to a pipe or file. A payload can itself contain newlines.",
)
@pass_cli
def command(
    cli: CliContext,
    room: tuple[str, ...],
    *,
    all_rooms: bool,
    last: int | None,
    since: str | None,
    durable: str | None,
    execute: bool,
    at_most_once: bool,
    limit: int | None,
    no_follow: bool,
    positions: bool,
    signals: bool,
    latest: bool,
    raw: bool,
) -> None:
    """Verify and print the messages of ROOM as they arrive, until Ctrl-C.

    On a terminal, or with --no-follow, the output begins with the last 10 messages. Otherwise, and with --limit, only
    new messages are printed. Without --no-follow, the command waits while the bus is unreachable.

    A terminal shows the time, priority and sender on the left, and what the sender wrote on the right. Set NO_COLOR to
    turn off colours. A pipe gets one line per message.

    A message is marked if the device that sent it has been revoked since, because a thief may have written it. With
    --raw, that warning goes to standard error.

    With --durable, a message counts as processed once it is written to a file, a terminal or systemd's journal. A pipe
    cannot confirm processing, so it needs --at-most-once.

    To give every message to a program, end the command with `--exec -- PROGRAM [ARGUMENT]...`. The program runs once
    for each batch of up to 10,000 messages, which it reads in the format of a pipe, from an unnamed temporary file.
    Status 0 moves the cursor past the batch. Any other status ends the command with status 1, and the next run gets
    those messages again.

    With several rooms or --all, each message names its room, and the options apply to each room separately. Messages
    are in order within a room, but not across rooms. If a room cannot be read, the other rooms continue, and the exit
    status is not 0.
    """
    _check_options(last, since, durable, limit, no_follow=no_follow, signals=signals, latest=latest)
    program = _select_program(durable, execute=execute, at_most_once=at_most_once)
    output = sys.stdout if program is None else program.input
    _check_raw(raw=raw, as_json=cli.json, positions=positions, is_terminal=output.isatty())
    selection = _select_rooms(room, limit, all_rooms=all_rooms)
    is_default = (last, since, durable, limit) == (None,) * 4
    if is_default and (no_follow or sys.stdout.isatty()):
        last = DEFAULT_LAST
    printer = Printer(
        selection,
        output,
        as_json=cli.json,
        with_position=positions and not signals,
        raw=raw,
        is_durable=durable is not None and program is None,
    )
    if latest:
        cli.wait_for_bus(_LATEST_TIMEOUT)
        run(_read_rooms(cli, selection, printer, None, lambda _, __, room: printer.print_latest(room), follow=False))
        return

    if program is not None:
        feed = partial(_feed_program, program, printer, selection, durable, limit, follow=not no_follow)
        run_with_cleanup(_read_rooms(cli, selection, printer, since, feed, follow=not no_follow))
        return

    async def print_room(client: Client, start: StartPosition, target: Room) -> None:
        prefix = selection.prefix(target)
        printed_count = 0
        printer.note_new_hosts(target)
        on_rejected = partial(report_rejected, prefix)
        on_rollback = None if no_follow else _report_rollback
        stream: AsyncGenerator[Message | Signal]
        if signals:
            ignore_requests(target)
            stream = target.signals(on_rejected=on_rejected, on_rollback=on_rollback)
        elif last:
            stream = _read_from_last(target, last, prefix, follow=not no_follow)
        else:
            sync_before_cursor(target, _sync_output)
            stream = target.messages(
                start,
                follow=not no_follow,
                durable=durable,
                limit=limit,
                on_rejected=on_rejected,
                on_rollback=on_rollback,
            )
        async with aclosing(stream) as messages:
            async for message in messages:
                await printer.print(client, target, message)
                printed_count += 1
                # A durable cursor records a message only when the iterator resumes, so it must not be abandoned.
                if printed_count == limit and durable is None:
                    return
        if is_default and printed_count == last and not sys.stdout.isatty():
            print_note(f"{prefix}these are only the last {last} messages; for any earlier ones, use --since start")

    read = partial(_read_rooms, cli, selection, printer, since, print_room, follow=not no_follow)
    run(run_until_stdout_closes(read))


async def _feed_program(
    program: Program,
    printer: Printer,
    selection: RoomSelection,
    durable: str | None,
    limit: int | None,
    client: Client,
    start: StartPosition,
    room: Room,
    *,
    follow: bool,
) -> None:
    printer.note_new_hosts(room)
    sync_before_cursor(room, _sync_output)  # the program shares this command's standard output
    batches = room.batches(
        start,
        follow=follow,
        durable=durable,
        max_messages=MAX_MESSAGES,
        limit=limit,
        on_rejected=partial(report_rejected, selection.prefix(room)),
        on_rollback=_report_rollback if follow else None,
    )
    async with aclosing(batches):
        async for batch in batches:
            await program.process(batch, partial(printer.print, client, room))


def _select_program(durable: str | None, *, execute: bool, at_most_once: bool) -> Program | None:
    """Return the program of --exec. Without that option, check that standard output suits --durable."""
    if not execute:
        _check_durable(durable, at_most_once=at_most_once)
        return None
    arguments = click.get_current_context().meta.get(_PROGRAM)
    if not arguments:
        raise click.UsageError("--exec needs a program at the end of the command, as in --exec -- ./load.sh")
    if durable is None:
        raise click.UsageError("--exec needs --durable NAME, under which the program's progress is saved")
    if at_most_once:
        raise click.UsageError("--exec skips no message, so omit --at-most-once")
    return Program(arguments)


def _check_options(
    last: int | None,
    since: str | None,
    durable: str | None,
    limit: int | None,
    *,
    no_follow: bool,
    signals: bool,
    latest: bool,
) -> None:
    options = {"-n": last, "--since": since, "--durable": durable}
    starts = [name for name, value in options.items() if value is not None]
    if latest and (starts or limit or signals):
        raise click.UsageError("--latest cannot be combined with -n, --since, --durable, --limit or --signals")
    if signals and (starts or no_follow):
        raise click.UsageError(f"signals are not stored, so {'--no-follow' if no_follow else starts[0]} does not apply")
    if last is not None and len(starts) > 1:
        raise click.UsageError(f"-n cannot be combined with {starts[1]}")
    if limit and no_follow and not starts:
        raise click.UsageError(f"use -n {limit} for the last messages, or --since start --limit {limit} for the first")


def _check_durable(durable: str | None, *, at_most_once: bool) -> None:
    if durable is None:
        if at_most_once:
            raise click.UsageError("--at-most-once needs --durable")
        return
    if sys.__stdout__ is None:  # `sys.stdout` then writes to /dev/null
        raise click.UsageError("standard output is closed, so --durable would skip messages that nobody has seen")
    if _is_output_piped() and not at_most_once:
        raise click.UsageError(
            "--durable would skip messages if the program that reads this pipe died. Give every message to a program "
            "with --exec -- PROGRAM, append to a file with >>, or accept the loss with --at-most-once. In a container "
            "and over SSH, standard output is a pipe too"
        )


def _is_output_piped() -> bool:
    """Return whether standard output is a pipe, or a pair of sockets, which Node.js and ksh use as a pipe."""
    mode = os.fstat(sys.stdout.fileno()).st_mode
    if not stat.S_ISSOCK(mode):
        return stat.S_ISFIFO(mode)
    with socket.socket(fileno=os.dup(sys.stdout.fileno())) as output:
        return not output.getpeername()  # the journal's socket has a path


def _sync_output() -> None:
    """Sync standard output if it is a file, or a power cut could keep the cursor and lose the lines before it."""
    try:
        if stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode):
            os.fsync(sys.stdout.fileno())
    except OSError as error:
        reason = describe_os_error(error)
        raise StorageUnavailableError(f"cannot sync standard output, so the cursor was not saved: {reason}") from error


def _check_raw(*, raw: bool, as_json: bool, positions: bool, is_terminal: bool) -> None:
    if raw and (as_json or positions):
        raise click.UsageError(f"--raw cannot be combined with {'--json' if as_json else '--positions'}")
    if raw and is_terminal:
        raise click.UsageError("--raw needs a pipe or a file, because a payload could control the terminal")


def _select_rooms(rooms: Sequence[str], limit: int | None, *, all_rooms: bool) -> RoomSelection:
    if bool(rooms) == all_rooms:
        raise click.UsageError("--all cannot be combined with a room" if rooms else "name a ROOM, or use --all")
    selection = RoomSelection(rooms)
    if selection.is_several and limit:
        raise click.UsageError("--limit needs a single room; for the last messages of each, use -n")
    return selection


async def _read_rooms(
    cli: CliContext,
    selection: RoomSelection,
    printer: Printer,
    since: str | None,
    print_room: Callable[[Client, StartPosition, Room], Awaitable[None]],
    *,
    follow: bool,
) -> None:
    """Connect, and run `print_room` for each room: all at once if following, and otherwise in turn."""
    started = datetime.now(UTC)
    attempts = 0
    start = "now" if since is None else parse_since(since, started)
    if selection.is_several and isinstance(start, unibus.Position):
        raise click.UsageError("a position belongs to one room: give --since a time, or use --durable")

    async def connect() -> Client:
        nonlocal attempts
        attempts += 1
        await stack.aclose()  # the previous attempt's client
        client = await stack.enter_async_context(cli.connect())
        await selection.open(client)
        return client

    async def read(room: Room) -> None:
        with selection.isolate(selection.names[room]):
            await print_room(client, start, room)

    async with AsyncExitStack() as stack:
        if follow:
            client = await unibus.retry_outages(connect)
        else:
            client = await connect()
        if attempts > 1 and start == "now":  # others may have reached the bus first
            start = started
        stack.push_async_callback(cancel_tasks, asyncio.create_task(printer.watch_changes()))
        stack.callback(sys.stdout.flush)
        reading = for_each(read, selection.names, len(selection.names) if follow else 1)
        await wait_first(reading, printer.flush_when_idle())
    if selection.failed:
        raise UnibusError(f"could not read {', '.join(sorted(selection.failed))}: see the reasons above")


def parse_since(text: str, now: datetime) -> StartPosition:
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


async def _read_from_last(room: Room, last: int, prefix: str, *, follow: bool) -> AsyncGenerator[Message]:
    reported_through = 0

    def report(rejection: RejectedFrame) -> None:
        nonlocal reported_through
        reported_through = rejection.sequence
        report_rejected(prefix, rejection)

    def report_new(rejection: RejectedFrame) -> None:
        if rejection.sequence > reported_through or isinstance(rejection.error, BusRestoredError):
            report_rejected(prefix, rejection)

    fetch = partial(room.history, last, on_rejected=report)
    page = await (unibus.retry_outages(fetch) if follow else fetch())
    for message in page:
        yield message
    if follow:
        start: StartPosition = page[-1] if page else "start"
        async with aclosing(room.messages(start, on_rejected=report_new, on_rollback=_report_rollback)) as messages:
            async for message in messages:
                yield message


def _report_rollback(error: UnibusError) -> None:
    print_note(with_global_options(f"{sanitize(error.message)}; waiting until the rollback is accepted"))
