"""`unibus queue`: submit and manage the jobs of a queue."""

import os
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import click

import unibus
from unibus._util.durations import format_duration, parse_duration
from unibus._util.text import shorten
from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import (
    examples,
    format_json,
    format_table,
    print_error,
    print_json,
    print_line,
    print_note,
    sanitize,
    text_or_base64,
)
from unibus.cli.text_arguments import VERBATIM, TextCommand
from unibus.errors import InvalidInputError, JobError, NotFoundError, ReplyTimeoutError, UnlistedWorkersError
lazy from unibus import Client, Message, PublishFuture, Receipt, Room
lazy from unibus.apps.queue_watch import QueueWatcher
lazy from unibus.cli.rooms.send import diagnose_stall, report_unread_input, send_all, upload_file
lazy from unibus.cli.standard_input import read_lines, read_whole
lazy from unibus.client._attention.alerts import stored_at
lazy from unibus.client._queues.job import delay_options, format_job_id, format_progress, label_state, parse_job_id
lazy from unibus.client._queues.overview import DEFAULT_LATE, QueueOverview, QueueSummary
lazy from unibus.client._queues.queue import DeclaredWorkers, find_declaration, is_cancelled
lazy from unibus.client._queues.rows import MAX_QUEUES
lazy from unibus.client.room import address_to_queue, open_queue_overview
lazy from unibus.queues import Job, Queue

STATES = ("waiting", "running", "failed")
_LISTED_STATES = (*STATES, "delayed")
MAX_SHOWN = 20  # per state
FAILED_STATUS = 3
TIMEOUT_STATUS = 124  # as in timeout(1)
_COLUMNS = ("POSITION", "STATE", "AGE", "ATTEMPTS", "FROM", "MESSAGE", "DETAIL")
_TEXT_WIDTH = 30
_WORKERS_WIDTH = 60

_queue_option = click.option("--queue", required=True, metavar="NAME", help="The queue's name.")
_workers_option = click.option(
    "--worker",
    "workers",
    multiple=True,
    metavar="HANDLE",
    help="A user who runs the queue's workers. Other users' claims on jobs are ignored. Repeatable. Defaults to the "
    "users whom a room owner has declared with `unibus queue workers`, or else to you.",
)


def queue_options[F: Callable[..., None]](function: F) -> F:
    """Add the options that identify a queue."""
    return _queue_option(_workers_option(function))


@click.group("queue")
def command() -> None:
    """Submit, list, watch, retry and cancel jobs. `unibus work` runs them."""


@command.command(
    cls=TextCommand,
    epilog=examples(
        "unibus queue submit jobs --queue upper hello",
        "unibus queue submit photos --queue sizes --file cat.jpg --timeout 60",
        "unibus queue submit jobs --queue upper --no-wait hello",
        "unibus queue submit jobs --queue mail --no-wait --delay 1d reminder",
        "unibus queue submit jobs --queue mail --no-wait --lines < addresses.txt",
    ),
)
@click.argument("room")
@click.argument("text", nargs=-1, type=VERBATIM)
@queue_options
@click.option("--file", type=Path, metavar="PATH", help="Upload this file and attach it. TEXT is then optional.")
@click.option("--timeout", type=click.FloatRange(min=0), help="Seconds to wait. By default there is no limit.")
@click.option("--no-wait", is_flag=True, help="Do not wait. Print the job's id, which `unibus queue show` takes.")
@click.option("--lines", is_flag=True, help="With --no-wait: make each line of standard input a job.")
@click.option("--delay", metavar="DURATION", help="Start the job no sooner than after this long, such as 30m or 7d.")
@click.option("--at", metavar="TIME", help="Start the job no sooner than this ISO 8601 time, by default a local time.")
@click.option("--idempotency-key", metavar="KEY", help="Store the job only once if this is repeated within an hour.")
@pass_cli
def submit(
    cli: CliContext,
    room: str,
    text: tuple[str, ...],
    *,
    queue: str,
    workers: tuple[str, ...],
    file: Path | None,
    timeout: float | None,
    no_wait: bool,
    lines: bool,
    delay: str | None,
    at: str | None,
    idempotency_key: str | None,
) -> None:
    """Send TEXT, or else all of standard input, as a job. Wait until the job ends, and print the worker's reply.

    The exit status is 0 if the job is done, 3 if it failed or was dropped, and 124 after --timeout, which leaves the
    job in the queue.

    With --lines, line N of the output is the id for line N of the input, and is printed as soon as that job is stored.
    Each job's --delay counts from when its line is read. The first failure stops the command, which names that line.

    Only this queue runs the job. `unibus send` does not wait, but its message is a job for every queue of ROOM.
    """
    if no_wait and timeout is not None:
        raise click.UsageError("pass either --no-wait or --timeout")
    if delay is not None and at is not None:
        raise click.UsageError("pass either --delay or --at")
    seconds = None if delay is None else parse_duration(delay)
    due_at = None if at is None else _parse_due_time(at)
    if lines:
        if not no_wait or text or file or idempotency_key is not None:
            raise click.UsageError("--lines needs --no-wait, and cannot have TEXT, --file or --idempotency-key")
        _submit_lines(cli, room, queue, workers, seconds, due_at)
        return

    async def submit_job(target: Room) -> Message | str | None:
        group = target.queue(queue, workers=workers)
        data = os.fsencode(" ".join(text)) if text or file else await read_whole()
        attachment = await upload_file(cli, target, file) if file else None
        send = group.enqueue if no_wait else partial(group.submit, timeout=timeout)
        return await send(data, delay=seconds, at=due_at, idempotency_key=idempotency_key, attachment=attachment)

    try:
        result = cli.run_in_room(room, submit_job)
    except (JobError, ReplyTimeoutError) as error:
        print_error(error.code, error.message)
        raise click.exceptions.Exit(FAILED_STATUS if isinstance(error, JobError) else TIMEOUT_STATUS) from error
    if isinstance(result, str):
        print_line(_format_submitted(cli, result))
    elif cli.json:
        print_json({"reply": _describe_reply(result)})
    elif result is not None:
        _print_reply(result)


def _submit_lines(
    cli: CliContext, room: str, queue: str, workers: tuple[str, ...], delay: int | None, due_at: datetime | None
) -> None:
    def print_ids(receipts: list[Receipt]) -> None:
        ids = (format_job_id(receipt.sequence, receipt.id) for receipt in receipts)
        print_line("\n".join(_format_submitted(cli, job_id) for job_id in ids))

    async def submit_lines(client: Client) -> None:
        target = await client.room(room)
        sender = address_to_queue(target, target.queue(queue, workers=workers).name)

        def publish(line: bytes) -> PublishFuture:
            options = delay_options(delay, due_at, time.time(), target.retention.max_age)
            return sender.send_nowait(line, **options)

        await send_all(sender, _read_jobs(), publish, partial(diagnose_stall, cli, client), print_ids)

    with report_unread_input():
        cli.run_with_client(submit_lines, cleanup=True)


async def _read_jobs() -> AsyncIterator[bytes]:
    """Yield the lines of standard input. Note only the first blank line, because a caller may never read the notes."""
    number = 0
    has_noted = False
    async for line in read_lines(is_text=False):
        number += 1
        if not (has_noted or line.strip()):
            print_note(f"line {number} is blank: each blank line becomes a job too")
            has_noted = True
        yield line


def _format_submitted(cli: CliContext, job_id: str) -> str:
    return format_json({"job_id": job_id}) if cli.json else job_id


def _parse_due_time(text: str) -> datetime:
    if "-" in text:  # otherwise a mistyped number could pass as a date
        with suppress(ValueError, OverflowError):
            return datetime.fromisoformat(text).astimezone()
    raise InvalidInputError(
        f"invalid time {text!r}: give a time within a year, in the form 2030-01-31T09:00 or 2030-01-31T09:00+01:00"
    )


def _print_reply(reply: Message) -> None:
    if sys.stdout.isatty():
        print_line("\n".join(map(sanitize, reply.text.expandtabs().split("\n"))))
    else:
        # Restore the newline that `unibus work` removed.
        click.echo(reply.data, nl="text" in text_or_base64(reply.data))


@command.command("list", epilog=examples("unibus queue list jobs", "unibus queue list builds --worker builder"))
@click.argument("room")
@_workers_option
@pass_cli
def list_queues(cli: CliContext, room: str, workers: tuple[str, ...]) -> None:
    """List the queues in ROOM.

    Each queue appears as its own workers see it. DELAYED jobs are not due yet. OLDEST is the age of the oldest waiting
    or running job. A queue with submitted jobs but no worker appears too, because its name may be mistyped. Until
    the room's first worker starts, the row * counts the plain messages, which are jobs for every queue.

    Any member can add a row. With --worker, the queues that those users have worked on are counted from only their
    claims, as `unibus queue show` does.
    """

    async def read_queues(client: Client) -> QueueOverview:
        overview = open_queue_overview(await client.room(room), trusted=workers)
        await overview.refresh()
        return overview

    overview = cli.run_with_client(read_queues)
    summaries, omitted = overview.summarize()
    if messages := overview.summarize_messages():
        summaries.append(messages)
    by_name: dict[str, list[QueueSummary]] = {name: [] for name in overview.roster.handles}
    for summary in summaries:
        by_name.setdefault(summary.queue, []).append(summary)
    values = []
    rows: list[tuple[str, ...]] = []
    for name in sorted(by_name):
        trusted = overview.summarize_trusted(name)
        handles = sorted(overview.roster.handles.get(name, ()))
        counts = _count_by_state(trusted) if trusted else dict.fromkeys(_LISTED_STATES)
        views = [{"workers": view.workers, **_count_by_state(view), "oldest_age": view.age} for view in by_name[name]]
        values.append({"queue": name, "workers": handles, **counts, "rows": views})
        rows += map(_format_queue, [trusted] if workers and trusted else by_name[name])
    cli.print_table(values, ("QUEUE", "WORKERS", *map(str.upper, _LISTED_STATES), "OLDEST"), rows)
    if messages or not by_name:
        print_note(f"no worker has started in {room}: each message there waits as a job for the first worker")
    for handle in sorted(omitted):
        print_note(f"{handle} has more than {MAX_QUEUES} queues, and the others have no row")


def _count_by_state(summary: QueueSummary) -> dict[str, int]:
    return summary.counts | {"delayed": len(summary.delayed)}


def _format_workers(summary: QueueSummary) -> str:
    workers = shorten(", ".join(summary.workers), _WORKERS_WIDTH) or "(none)"
    return f"{workers} (removed)" if summary.is_abandoned else workers


def _format_queue(summary: QueueSummary) -> tuple[str, ...]:
    workers = _format_workers(summary)
    age = "-" if summary.age is None else format_duration(summary.age)
    return summary.queue, workers, *map(str, _count_by_state(summary).values()), age


@command.command(
    epilog=examples(
        "unibus queue watch jobs --alerts alerts", "unibus queue watch builds --alerts alerts --queue ci --late 2h"
    )
)
@click.argument("room")
@click.option("--alerts", required=True, metavar="ROOM", help="The room for the alerts. It must be another room.")
@click.option("--alerts-profile", metavar="NAME", help="The profile of another bus, which has the alerts' room.")
@click.option("--queue", "queues", multiple=True, metavar="NAME", help="Watch only this queue. Repeatable.")
@click.option("--late", metavar="DURATION", help="The age at which an unfinished job is late.  [default: 15m]")
@pass_cli
def watch(
    cli: CliContext, room: str, *, alerts: str, alerts_profile: str | None, queues: tuple[str, ...], late: str | None
) -> None:
    """Page when jobs in ROOM fail or are late.

    Keeps one alert open while jobs have failed, and an urgent one while a job is late. Dead workers, a hung handler, a
    backlog and a mistyped queue all make jobs late. The alerts quote no job's payload or error.

    The command runs until it is stopped, and waits while the bus is unreachable. It pings a check in the alerts' room,
    so its own death pages too.
    """
    seconds = DEFAULT_LATE if late is None else parse_duration(late)

    async def watch_queues() -> None:
        async with cli.connect(bot=True) as client, AsyncExitStack() as stack:
            watched = await client.room(room)
            name = watched.name
            alerts_client = client
            if alerts_profile is not None:
                name = f"{watched.name}@{client.id[:8]}"  # other buses can have a room of the same name
                profile = unibus.profiles.load_profile(alerts_profile)  # the environment describes the watched bus
                alerts_client = await stack.enter_async_context(unibus.connect(profile=profile, bot=True))
            alerts_room = await alerts_client.room(alerts)
            watcher = QueueWatcher(
                client.id, watched, alerts_room, sender=alerts_client.user_id, name=name, queues=queues, late=seconds
            )
            print_note(f"watching the queues of {room}, with alerts in {alerts}")
            await watcher.run()

    run(unibus.retry_outages(watch_queues))


@command.command(
    epilog=examples(
        "unibus queue show jobs --queue upper", "unibus --json queue show builds --queue ci --worker builder"
    )
)
@click.argument("room")
@click.argument("job_id", required=False, metavar="[ID]")
@queue_options
@pass_cli
def show(cli: CliContext, room: str, job_id: str | None, queue: str, workers: tuple[str, ...]) -> None:
    """List the unfinished jobs in ROOM, or show one job.

    Shows the first 20 waiting, running, failed and delayed jobs each, or all jobs with --json. If only other users
    run the queue and you pass no --worker, shows the jobs of each row of `unibus queue list`.

    With an ID from `unibus queue submit --no-wait`, shows that job even if it is done, and then its reply. Any
    member can add a row, so this needs declared workers, or the --worker whom you trust.
    """
    if job_id is not None:
        _print_job(cli, cli.run_in_room(room, lambda target: target.queue(queue, workers=workers).job(job_id)))
        return

    async def list_jobs(target: Room) -> None:
        try:
            await _print_jobs(cli, _list_jobs(target, target.queue(queue, workers=workers)), {})
        except UnlistedWorkersError:
            if workers or not await _print_rows(cli, target, queue):
                raise

    cli.run_in_room(room, list_jobs)


async def _print_rows(cli: CliContext, room: Room, queue: str) -> bool:
    """Print a queue's jobs as each list of workers sees them, and return whether there is any such list."""
    overview = open_queue_overview(room, queues=[queue])
    await overview.refresh()
    summaries, _ = overview.summarize()

    async def list_jobs(summary: QueueSummary) -> AsyncIterator[Job]:
        for job in await overview.fetch_jobs(summary):
            yield job

    for summary in summaries:
        if not cli.json:
            print_line(f"workers: {_format_workers(summary)}")
        await _print_jobs(cli, list_jobs(summary), {"workers": summary.workers})
    return bool(summaries)


async def _print_jobs(cli: CliContext, jobs: AsyncIterator[Job], label: dict[str, object]) -> None:
    """Print a table and the totals, or with --json each job together with `label`."""
    counts = Counter[str]()
    rows = []
    async for job in jobs:
        state = label_state(job)
        counts[state] += 1
        if cli.json:
            print_json(_describe(job) | label)
        elif counts[state] <= MAX_SHOWN:
            rows.append(_format_row(job))
    if not cli.json:
        for line in format_table(_COLUMNS, rows) if rows else ():
            print_line(line)
        print_line(
            ", ".join(f"{counts[state]:,} {state}" for state in (_LISTED_STATES if counts["delayed"] else STATES))
        )


def _print_job(cli: CliContext, job: Job) -> None:
    cli.print_table([_describe(job) | {"reply": _describe_reply(job.reply)}], _COLUMNS, [_format_row(job)])
    if job.reply is not None and not cli.json:
        _print_reply(job.reply)


@command.command(
    epilog=examples("unibus queue retry jobs --queue upper 17.0", "unibus queue retry jobs --queue upper --all")
)
@click.argument("room")
@click.argument("positions", nargs=-1, metavar="[POSITION]...")
@queue_options
@click.option("--all", "everything", is_flag=True, help="Retry every failed job.")
@pass_cli
def retry(
    cli: CliContext, room: str, positions: tuple[str, ...], *, queue: str, workers: tuple[str, ...], everything: bool
) -> None:
    """Give failed jobs a new set of attempts.

    The queue's workers and room owners can retry a job. The job's sender can too, unless the job was rejected without
    an attempt.

    You can pass an id from `unibus queue submit --no-wait` instead of a POSITION.
    """
    if bool(positions) == everything:
        raise click.UsageError("pass either the positions of failed jobs or --all")

    async def retry_jobs(target: Room) -> list[Job]:
        jobs = await _find_jobs(target, queue, workers, positions, "failed")
        retried = await target.queue(queue, workers=workers).retry(*jobs)
        if left := len(jobs) - len(retried):
            print_note(f"not retried: {left:,}; run this again as a worker's user once the other jobs have finished")
        return retried

    jobs = cli.run_in_room(room, retry_jobs)
    summary = f"retrying {_count_jobs(len(jobs))}"
    cli.print_result({"room": room, "queue": queue, "retried": [job.message.id for job in jobs]}, summary)


@command.command(epilog=examples("unibus queue cancel jobs --queue upper 21.0 22.0"))
@click.argument("room")
@click.argument("positions", nargs=-1, required=True, metavar="POSITION...")
@queue_options
@pass_cli
def cancel(cli: CliContext, room: str, positions: tuple[str, ...], queue: str, workers: tuple[str, ...]) -> None:
    """Delete jobs, and stop those that are running.

    The jobs' attachments are deleted too. A job can be cancelled by its sender or by a room owner.

    You can pass an id from `unibus queue submit --no-wait` instead of a POSITION. With ids, the command is safe to
    repeat.
    """

    async def cancel_jobs(target: Room) -> list[str]:
        group = target.queue(queue, workers=workers)
        earlier = {text for text in positions if "-" in text and await is_cancelled(group, text)}
        remaining = tuple(text for text in positions if text not in earlier)
        jobs = await _find_jobs(target, queue, workers, remaining, "unfinished") if remaining else []
        await group.cancel(*jobs)
        return [parse_job_id(job_id).id for job_id in sorted(earlier)] + [job.message.id for job in jobs]

    ids = cli.run_in_room(room, cancel_jobs)
    cli.print_result({"room": room, "queue": queue, "cancelled": ids}, f"cancelled {_count_jobs(len(ids))}")


@command.command(
    epilog=examples("unibus queue purge jobs --queue upper", "unibus queue purge jobs --queue upper --failed")
)
@click.argument("room")
@queue_options
@click.option("--failed", is_flag=True, help="Drop the failed jobs instead.")
@click.option("--delayed", is_flag=True, help="Also drop the jobs that are not due yet.")
@pass_cli
def purge(cli: CliContext, room: str, *, queue: str, workers: tuple[str, ...], failed: bool, delayed: bool) -> None:
    """Drop all waiting jobs that are due.

    The jobs' messages stay in ROOM. Only the queue's workers and room owners can drop jobs.
    """
    count = cli.run_in_room(
        room, lambda target: target.queue(queue, workers=workers).purge(failed=failed, delayed=delayed)
    )
    cli.print_result({"room": room, "queue": queue, "purged": count}, f"purged {_count_jobs(count)}")


@command.command(
    "workers",
    epilog=examples("unibus queue workers jobs --queue upper ann ben", "unibus queue workers jobs --queue upper"),
)
@click.argument("room")
@click.argument("handles", nargs=-1, metavar="[HANDLE]...")
@_queue_option
@click.option("--forget", multiple=True, metavar="HANDLE", help="Distrust a former worker, whose jobs may run again.")
@click.option("--ordered/--unordered", default=None, help="Whether all workers must have --ordered.")
@pass_cli
def declare_workers(
    cli: CliContext, room: str, handles: tuple[str, ...], *, queue: str, forget: tuple[str, ...], ordered: bool | None
) -> None:
    """Declare which users run a queue, or show them.

    After a room owner has declared the workers, no command needs --worker. A worker can change the list too, but then
    only the users who already trust that worker follow.

    The workers of any other user finish their jobs and stop. Those users become former workers, whose results still
    count, so no job runs again.
    """

    async def declare(target: Room) -> DeclaredWorkers | None:
        group = target.queue(queue)
        if handles or forget or ordered is not None:
            await group.set_workers(*handles, forget=forget, ordered=ordered)
        return find_declaration(group)

    if (found := cli.run_in_room(room, declare)) is None:
        raise NotFoundError(f"nobody has declared the workers of queue {queue} in {room}: check its name, or name them")
    signer, listed, is_trusted = found
    workers = sorted(listed.workers)
    former = sorted(listed.former)
    summary = (
        f"queue {queue} is run{' in order' if listed.ordered else ''} by {', '.join(workers)}, as {signer} has declared"
    )
    if ordered is False:
        summary += "; its jobs may run in any order"
    if former:
        summary += f"; the results of {', '.join(former)} still count, unless you pass --forget"
    result = {"room": room, "queue": queue, "workers": workers, "former": former, "declared_by": signer}
    cli.print_result(result | {"ordered": listed.ordered, "trusted": is_trusted}, summary)
    options = " ".join(f"--worker {handle}" for handle in sorted(listed.trusted))
    if not is_trusted:
        print_note(f"until a room owner declares this list, your commands need {options}")
    elif handles and len(listed.trusted) > 1:
        print_note(f"workers that have --worker, or an --allow without {signer}, now need {options}")


async def _list_jobs(room: Room, queue: Queue) -> AsyncIterator[Job]:
    """Yield a queue's unfinished jobs, even if it has never had a worker, so that they can be seen and cancelled."""
    try:
        async for job in queue.jobs():
            yield job
    except UnlistedWorkersError:
        raise
    except NotFoundError:
        overview = open_queue_overview(room, queues=[queue.name])
        await overview.refresh()
        summaries, _ = overview.summarize()
        if not summaries or summaries[0].workers:
            raise
        print_note(f"queue {queue.name} has no worker: check its name, or start one")
        for job in await overview.fetch_jobs(summaries[0]):
            yield job


async def _find_jobs(
    room: Room, queue: str, workers: tuple[str, ...], positions: tuple[str, ...], state: str
) -> list[Job]:
    """Return a queue's jobs in `state`, which is "failed" or "unfinished".

    If there are `positions`, return only those jobs. A job's id can stand in for its position.
    """
    group = room.queue(queue, workers=workers)
    wanted = {text if "-" in text else str(unibus.Position.parse(text)) for text in positions}  # only ids have a "-"
    jobs = [
        job
        async for job in _list_jobs(room, group)
        if state in {job.state, "unfinished"} and (not wanted or wanted & _names_of(job))
    ]
    if unknown := wanted.difference(*map(_names_of, jobs)):
        show = f"unibus queue show {room.id} --queue {queue}" + "".join(f" --worker {name}" for name in workers)
        raise NotFoundError(f"queue {queue} has no {state} job at {min(unknown)}: see `{show}`")
    return jobs


def _names_of(job: Job) -> set[str]:
    return {str(job.message.position), job.id}


def _count_jobs(count: int) -> str:
    return "1 job" if count == 1 else f"{count:,} jobs"


def _age_of(job: Job) -> float:
    stored = stored_at(job.message)
    return max(0.0, (datetime.now(UTC) - max(stored, job.due_at or stored)).total_seconds())


def _describe(job: Job) -> dict[str, object]:
    message = job.message
    return {
        "id": message.id,
        "job_id": job.id,
        "position": str(message.position),
        "state": job.state,
        "age": _age_of(job),
        "due_at": job.due_at and job.due_at.isoformat(),
        "attempts": job.attempts,
        "worker": job.worker,
        "error": job.error,
        "progress": job.progress,
        "handle": message.handle,
        **text_or_base64(message.data),
    }


def _describe_reply(reply: Message | None) -> dict[str, object] | None:
    return None if reply is None else {"id": reply.id, "handle": reply.handle, **text_or_base64(reply.data)}


def _format_row(job: Job) -> tuple[str, ...]:
    message = job.message
    text = job.message.text
    text = text if len(text) <= _TEXT_WIDTH else f"{text[: _TEXT_WIDTH - 3]}..."
    attempts = "-" if job.state == "done" else str(job.attempts)
    detail = f"on {job.worker}" if job.worker else job.error or ""
    if progress := format_progress(job):
        detail += f", progress: {progress}"
    state = label_state(job)
    age = format_duration(_age_of(job))
    if job.due_at and state == "delayed":
        age = "-"
        detail = f"due {job.due_at.astimezone():%Y-%m-%d %H:%M:%S}"
    return str(message.position), state, age, attempts, message.handle, text, detail
